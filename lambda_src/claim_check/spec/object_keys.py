"""Builds and parses S3 object keys, and defines the names of object metadata and tags."""

import hashlib
import re
from dataclasses import dataclass
from typing import Final

from claim_check.spec.stored_formats import FORMER_ARCHIVE_PREFIX

NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9._-]{1,128}", re.ASCII)
"""Matches tenant IDs, event types, and consumer names. `is_name` also rejects the path segments ``.`` and ``..``."""

METADATA_TENANT_ID: Final = "tenant-id"

METADATA_EVENT_ID: Final = "event-id"

METADATA_SHA256: Final = "sha256"

METADATA_UPLOAD: Final = "upload"
"""Marks an object as a direct upload. It may still be unconfirmed, so other messages must not point to it."""

TAG_STATE: Final = "state"
"""The object tag that holds the state of a direct upload."""

TAG_UNCONFIRMED: Final = "unconfirmed"
"""The value of `TAG_STATE` until a direct upload is confirmed. A shorter lifecycle rule expires these objects."""

PAYLOAD_PREFIX: Final = "payloads/"

ID_HASH_LENGTH: Final = 32

GROUP_ID_MAX_LENGTH: Final = 128
"""The maximum length of an SQS message group ID."""


def is_name(text: str) -> bool:
    """Return whether ``text`` is a valid tenant ID, event type, or consumer name."""
    return NAME_PATTERN.fullmatch(text) is not None and text not in {".", ".."}


ARCHIVE_PREFIX: Final = "messages/"
"""The prefix of archived messages, whose keys are ``messages/<DLQ>/<time sent>-<FIFO sequence>_<SQS ID>.json``."""

ARCHIVE_PREFIXES: Final = (ARCHIVE_PREFIX, FORMER_ARCHIVE_PREFIX)
"""All prefixes that can hold archived messages."""


def id_hash(idempotency_key: str) -> str:
    """Return the hash that stands for an idempotency key in object keys and inbox rows."""
    return hashlib.sha256(idempotency_key.encode()).hexdigest()[:ID_HASH_LENGTH]


def object_key(*, tenant_id: str, event_type: str, idempotency_key: str, sha256: str, generation: int = 0) -> str:
    """Return the S3 key of an event's payload. The key is deterministic, so every retry uses the same one.

    ``generation`` has up to nine digits, and is incremented when the previous object is about to expire.
    """
    suffix = f".{generation}" if generation else ""
    return f"{tenant_prefix(tenant_id)}{event_type}/{id_hash(idempotency_key)}/{sha256}{suffix}"


def tenant_prefix(tenant_id: str) -> str:
    return f"{PAYLOAD_PREFIX}tenants/{tenant_id}/"


_KEY_PATTERN: Final = re.compile(
    re.escape(PAYLOAD_PREFIX)
    + r"tenants/(?P<tenant>[A-Za-z0-9._-]{1,128})/(?P<type>[A-Za-z0-9._-]{1,128})"
    + r"/(?P<id_hash>[0-9a-f]{32})/(?P<sha256>[0-9a-f]{64})(\.(?P<generation>[1-9][0-9]{0,8}))?",
    re.ASCII,
)


@dataclass(frozen=True, slots=True)
class KeyParts:
    tenant_id: str
    event_type: str
    id_hash: str
    sha256: str
    generation: int


def parse_object_key(key: str) -> KeyParts | None:
    """Parse a key that `object_key` built, or return None for any other key."""
    match = _KEY_PATTERN.fullmatch(key)
    if match is None or not (is_name(match["tenant"]) and is_name(match["type"])):
        return None
    return KeyParts(match["tenant"], match["type"], match["id_hash"], match["sha256"], int(match["generation"] or 0))


def ingest_group(*, bucket: str, key: str) -> str:
    """Return the FIFO message group for an object's S3 events. It's a hash, so it's valid for any key."""
    return hashlib.sha256(f"{bucket}/{key}".encode("utf-8", "surrogatepass")).hexdigest()


def key_hash(key: str) -> str:
    """Return the value to log instead of an object key: the first 16 hex digits of the key's SHA-256."""
    return hashlib.sha256(key.encode("utf-8", "surrogatepass")).hexdigest()[:16]


def message_group(tenant_id: str, group_id: str) -> str:
    """Return ``{tenant}#{group}``, so that one tenant can't block another, or its SHA-256 if it's too long."""
    group = f"{tenant_id}#{group_id}"
    return group if len(group) <= GROUP_ID_MAX_LENGTH else hashlib.sha256(group.encode()).hexdigest()


TENANT_PLACEHOLDER: Final = "{tenant}"
"""The placeholder for a message's tenant in the prefixes of ``ForeignMessages.buckets``."""


def is_foreign_prefix(prefix: str) -> bool:
    """Return whether a key prefix is valid in `ForeignMessages.buckets`.

    The prefix must have no wildcard. Each ``{tenant}`` must be followed by a slash, so that tenant ``t-1`` can't read
    the keys of tenant ``t-10``.
    """
    return "*" not in prefix and TENANT_PLACEHOLDER not in prefix.replace(f"{TENANT_PLACEHOLDER}/", "")
