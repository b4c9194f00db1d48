"""What a command was told to work on. Lists, dry runs, actions and the browser all decide by it."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cached_property
from itertools import product
from typing import TYPE_CHECKING

from claim_check.errors import InvalidSetting
from claim_check.object_keys import id_hash, parse_object_key, tenant_prefix
from claim_check.tables import inbox_key_of_hash
from claim_check.uploads.grants import IDENTITY_PREFIX

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check_ops.dlq.messages import DeadLetteredMessage


def idempotency_keys(event_id: str) -> tuple[str, str]:
    """What an event with this id has by default: if it was published, and if it was uploaded directly."""
    return event_id, f"{IDENTITY_PREFIX}{event_id}"


@dataclass(frozen=True, kw_only=True)
class Selection:
    """Criteria, all of which must be met; an empty one is met by everything. Names are compared as a whole.

    Attributes:
        consumers: Names with which the keys of rows begin: of consumers, or of the destinations of an outbox. Whose a
            dead-lettered message is follows from the queue that it came from.
        ids: Ids and idempotency keys of events, which are unique within a tenant only, or SQS's ids of messages.
        sqs_ids: SQS's ids of messages in a dead-letter queue.
        errors: Parts of the text of an error that consist of whole words: line 4 is not line 42.
        causes: Groups of `claim-check dlq list`.
        older_than: Seconds since a message was dead-lettered.
        newer_than: Likewise.
    """

    consumers: Collection[str] = ()
    tenants: Collection[str] = ()
    ids: Collection[str] = ()
    sqs_ids: Collection[str] = ()
    types: Collection[str] = ()
    reasons: Collection[str] = ()
    errors: Collection[str] = ()
    causes: Collection[str] = ()
    older_than: float | None = None
    newer_than: float | None = None

    @cached_property
    def id_hashes(self) -> frozenset[str]:
        """What stands for the ids in the keys of rows and objects."""
        return frozenset(id_hash(key) for identity in self.ids for key in idempotency_keys(identity))

    def row_keys(self) -> list[str]:
        """Keys of the rows whose idempotency keys are the ids; none without consumers, tenants and ids."""
        return [
            inbox_key_of_hash(consumer=consumer, tenant_id=tenant, id_hash=hashed)
            for consumer, tenant, hashed in product(self.consumers, self.tenants, sorted(self.id_hashes))
        ]

    def has_key(self, key: str) -> bool:
        """Whether the key of an inbox or outbox row has a selected consumer, tenant and idempotency key."""
        consumer, _, rest = key.partition("#")
        tenant, _, hashed = rest.partition("#")
        return _among(consumer, self.consumers) and _among(tenant, self.tenants) and _among(hashed, self.id_hashes)

    def has_object(self, key: str) -> bool:
        """Whether the key of an object has a selected tenant and idempotency key."""
        if self.tenants and not key.startswith(tuple(map(tenant_prefix, self.tenants))):
            return False
        parts = parse_object_key(key)
        return _among(parts.id_hash if parts else None, self.id_hashes)

    def has_row(self, row: InboxRow) -> bool:
        """Whether an inbox row is selected; its id can also be its key."""
        tenant = row.tenant_id or row.key.partition("#")[2].partition("#")[0]  # an erased row has only its key
        return (
            _among(row.consumer, self.consumers)
            and _among(tenant, self.tenants)
            and _among(row.event_type, self.types)
            and _among(row.last_code, self.reasons)
            and (not self.ids or bool(self.ids_of(row)))
        )

    def ids_of(self, row: InboxRow) -> set[str]:
        """Those of the ids that mean an inbox row."""
        found = {name for name in (row.key, row.message_id, row.sqs_message_id) if name and name in self.ids}
        hashed = row.key.rpartition("#")[2]
        if hashed in self.id_hashes:
            found |= {identity for identity in self.ids if hashed in map(id_hash, idempotency_keys(identity))}
        return found

    def matches(self, message: DeadLetteredMessage, *, now: float) -> bool:
        """Whether a dead-lettered message is selected."""
        age = now - message.dead_lettered_at
        return (
            message.origin != "other"
            and _among(message.known_tenant, self.tenants)
            and _among(message.known_type, self.types)
            and _among(message.reason, self.reasons)
            and _among(message.id, self.sqs_ids)
            and (not self.ids or not message.ids.isdisjoint(self.ids))
            and (not self.errors or any(_has_words(message.error, part) for part in self.errors))
            and (not self.causes or message.cause in self.causes)
            and (self.older_than is None or age > self.older_than)
            and (self.newer_than is None or age <= self.newer_than)
        )

    @property
    def can_be_ambiguous(self) -> bool:
        """Whether an id can mean events of tenants that were not named."""
        return bool(self.ids) and not self.tenants

    def refuse_ambiguous(self, events: Iterable[tuple[str, Collection[str]]]) -> None:
        """Check the tenant and the ids of each selected event.

        Raises:
            InvalidSetting: An id without a tenant means events of several.
        """
        tenants = defaultdict[str, set[str]](set)
        for tenant, ids in events if self.can_be_ambiguous else ():
            for identity in ids:
                tenants[identity].add(tenant)
        for identity in self.ids:
            if len(tenants[identity]) > 1:
                names = ", ".join(sorted(tenants[identity]))
                raise InvalidSetting(f"--id {identity}: several tenants have such an event: {names}. Fix: add --tenant")

    def without_match(self, others: Counter[tuple[str, str, str]], *, unseen: int = 0) -> InvalidSetting:
        """The error if it matches no message, with the kinds that there are."""
        kinds = "; ".join(", ".join(kind) for kind, _ in others.most_common(10))
        more = f" About {unseen} more could not be received." if unseen else ""
        return InvalidSetting(
            f"None of {others.total()} messages is selected.{more} Reasons, tenants and types are: {kinds}"
        )


def _among(value: str | None, wanted: Collection[str]) -> bool:
    return not wanted or value in wanted


def _has_words(text: str, part: str) -> bool:
    within_a_word = r"(?<=\w)\w"
    return re.search(rf"(?!{within_a_word}){re.escape(part)}(?!{within_a_word})", text) is not None
