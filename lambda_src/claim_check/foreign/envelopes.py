"""Builds the envelope of a foreign message, from its fields and the consumer's defaults."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final, TypedDict

from claim_check.access import foreign_locations
from claim_check.errors import InvalidEnvelope
from claim_check.foreign import spellings
from claim_check.foreign.extended_client import Received, attribute_or_default
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import from_document, payload_document
from claim_check.messages.payload_kinds import Inline, is_compressed_reference
from claim_check.settings import ForeignMessages
from claim_check.spec.object_keys import TENANT_PLACEHOLDER
from claim_check.spec.wire_format import (
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_TENANT_ID,
    COMPRESSED_ENVELOPE_VERSION,
    TEST_PREFIX,
)

JSON: Final = "application/json"
SEND_OR_DECODE: Final = "Fix: send it, or read the message with ForeignMessages(decode=…)"

QUOTED_TENANT: Final = "quotedTenantId"
"""The field for the tenant next to a `QuotedClaim`.

The consumer's default tenant takes precedence, because release 0.3 ignored this value and the tenant is part of an
event's identity.
"""


class EnvelopeFields(TypedDict, total=False):
    """What a format's reader found, under the envelope's names. Only `envelope_of` validates the sender's values."""

    messageId: object
    idempotencyKey: object
    eventType: object
    eventVersion: object
    tenantId: object
    quotedTenantId: object
    correlationId: object
    occurredAt: object
    publishedAt: object
    domainRef: object
    payloadRef: dict[str, object]
    inline: dict[str, object]


def inline_field(payload: Inline) -> dict[str, object]:
    field: dict[str, object] = payload_document(payload)["inline"]
    return field


def envelope_of(fields: Mapping[str, Any], received: Received, foreign: ForeignMessages) -> Envelope:
    """Validate envelope fields, and fill in the defaults. None counts as missing. Raises `InvalidEnvelope`."""
    document = {name: value for name, value in fields.items() if value is not None}
    document.setdefault("eventVersion", foreign.event_version)
    if is_compressed_reference(document.get("payloadRef")):
        document["v"] = COMPRESSED_ENVELOPE_VERSION
    tenant_id = _tenant_in_key(document.get("payloadRef"), foreign) or foreign.tenant_id
    if QUOTED_TENANT in fields:
        tenant_id = foreign.tenant_id or fields[QUOTED_TENANT] or tenant_id
    attributes = dict(received.attributes)
    if given_type := attributes.get(ATTRIBUTE_EVENT_TYPE):
        attributes[ATTRIBUTE_EVENT_TYPE] = replace(given_type, value=spellings.event_type(given_type.value))
    for name, default in ((ATTRIBUTE_EVENT_TYPE, foreign.event_type), (ATTRIBUTE_TENANT_ID, tenant_id)):
        if name not in document:
            document[name] = attribute_or_default(attributes, name, default)
    envelope = from_document(document, binary=True)
    if envelope.idempotency_key.startswith(TEST_PREFIX):  # the consumer would skip the handler
        raise InvalidEnvelope(f"id: begins with {TEST_PREFIX}, which is reserved. Fix: send another id")
    return envelope


def _tenant_in_key(reference: object, foreign: ForeignMessages) -> str | None:
    """Return the part of a claim's key that matches the tenant placeholder in an allowed prefix, or None."""
    key = reference.get("key") if isinstance(reference, dict) else None
    if not isinstance(reference, dict) or not isinstance(key, str):
        return None
    for bucket, prefix in foreign_locations.locations(foreign, TENANT_PLACEHOLDER):
        before, placeholder, _ = prefix.partition(TENANT_PLACEHOLDER)
        tenant_id, slash, _ = key.removeprefix(before).partition("/")
        if placeholder and slash and bucket == reference.get("bucket") and key.startswith(before):
            return tenant_id
    return None
