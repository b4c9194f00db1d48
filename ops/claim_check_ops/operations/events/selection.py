"""The filters that an operator passes to a command. Listings, dry runs, real runs, and the console all use them."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property

from claim_check.errors import InvalidSetting
from claim_check.spec.object_keys import parse_object_key, tenant_prefix
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted
lazy from claim_check.inbox import InboxRow, Status
lazy from claim_check.outbox.rows import OutboxRow
lazy from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
lazy from claim_check_ops.operations.events.lookup import EventIds, several_tenants, tenant_of


@dataclass(frozen=True, kw_only=True)
class Selection:
    """A set of filters, all of which must match. An empty filter matches everything, and names must match exactly.

    Attributes:
        consumers: The names of consumers or outbox destinations. It applies to rows, but not to dead letters.
        ids: Event IDs, idempotency keys, or SQS message IDs. The first two are unique only within a tenant.
        sqs_ids: The SQS message IDs of messages in a dead-letter queue.
        errors: Phrases to find in the error message. They match whole words, so "line 4" doesn't match "line 42".
        causes: The IDs of the groups that `claim-check dlq list` prints.
        older_than: The minimum time since a message was dead-lettered, in seconds, or a time that it must precede.
        newer_than: The maximum time since a message was dead-lettered, in seconds, or the earliest such time.
    """

    consumers: Collection[str] = ()
    tenants: Collection[str] = ()
    ids: Collection[str] = ()
    sqs_ids: Collection[str] = ()
    types: Collection[str] = ()
    reasons: Collection[str] = ()
    errors: Collection[str] = ()
    causes: Collection[str] = ()
    older_than: float | datetime | None = None
    newer_than: float | datetime | None = None

    @cached_property
    def event_ids(self) -> EventIds:
        return EventIds(self.ids)

    def has_key(self, key: str) -> bool:
        """Return whether a row key, ``consumer#tenant#hash``, passes the ``consumers``, ``tenants``, and ``ids``."""
        consumer, _, rest = key.partition("#")
        tenant, _, hashed = rest.partition("#")
        return (
            _among(consumer, self.consumers) and _among(tenant, self.tenants) and _among(hashed, self.event_ids.hashes)
        )

    def has_object(self, key: str) -> bool:
        if self.tenants and not key.startswith(tuple(map(tenant_prefix, self.tenants))):
            return False
        parts = parse_object_key(key)
        return _among(parts.id_hash if parts else None, self.event_ids.hashes)

    def has_row(self, row: InboxRow) -> bool:
        return (
            _among(row.consumer, self.consumers)
            and not row.is_marker
            and row.status is not Status.WITHDRAWN
            and _among(tenant_of(row), self.tenants)
            and _among(row.event_type, self.types)
            and _among(row.display.code, self.reasons)
            and (not self.ids or bool(self.event_ids.of(row)))
        )

    def has_outbox_row(self, row: OutboxRow) -> bool:
        is_named = any(name in self.ids for name in (row.key, row.message_id, row.sqs_message_id))
        return self.has_kind(row.tenant_id, row.event_type) and (is_named or self.has_key(row.key))

    def has_kind(self, tenant: str, event_type: str) -> bool:
        return _among(tenant, self.tenants) and _among(event_type, self.types)

    def matches(self, message: DeadLetteredMessage, *, now: float) -> bool:
        """Return whether a dead-lettered message is selected. Pass the same ``now`` for every message of a run."""
        return (
            message.origin != "other"
            and _among(message.known_tenant, self.tenants)
            and _among(message.known_type, self.types)
            and _among(message.reason, self.reasons)
            and _among(message.id, self.sqs_ids)
            and (not self.ids or not message.ids.isdisjoint(self.ids))
            and (not self.errors or any(_has_words(message.error, part) for part in self.errors))
            and (not self.causes or message.cause in self.causes)
            and (self.older_than is None or message.arrived_at < _moment(self.older_than, now))
            and (self.newer_than is None or message.arrived_at >= _moment(self.newer_than, now))
        )

    @property
    def can_be_ambiguous(self) -> bool:
        return bool(self.ids) and not self.tenants

    def refuse_ambiguous(self, events: Iterable[tuple[str, Collection[str]]]) -> None:
        """Raise `InvalidSetting` if an ID matches several tenants. ``events`` has each event's tenant and IDs."""
        if not self.can_be_ambiguous:
            return
        tenants = defaultdict[str, set[str]](set)
        for tenant, ids in events:
            for identity in ids:
                tenants[identity].add(tenant)
        for identity in self.ids:
            if len(tenants[identity]) > 1:
                raise InvalidSetting(f"--id {identity}: {several_tenants(tenants[identity])}. Fix: add --tenant")

    def ids_not_among(self, seen: Collection[str]) -> list[str]:
        """Return the selected IDs that aren't in ``seen``, which must have every ID of each message that was found."""
        return [identity for identity in dict.fromkeys(self.ids) if identity not in seen]

    def without_match(self, others: Counter[tuple[str, str, str]], *, unseen: int = 0) -> InvalidSetting:
        """Return the error for filters that match nothing, which lists the most common kinds of message."""
        kinds = "; ".join(", ".join(kind) for kind, _ in others.most_common(10))
        more = f" About {unseen:,} more could not be received." if unseen else ""
        if self.ids:
            more += f" {if_expired()}"
        searched = counted(others.total(), "message")
        return InvalidSetting(
            f"No message matches your filters ({searched} searched).{more} Found (reason, tenant, type): {kinds}"
        )


def _moment(age_or_time: float | datetime, now: float) -> float:
    return age_or_time.timestamp() if isinstance(age_or_time, datetime) else now - age_or_time


def _among(value: str | None, wanted: Collection[str]) -> bool:
    return not wanted or value in wanted


def _has_words(text: str, part: str) -> bool:
    within_a_word = r"(?<=\w)\w"
    return re.search(rf"(?!{within_a_word}){re.escape(part)}(?!{within_a_word})", text) is not None


def if_expired() -> str:
    """Return advice for an ID that isn't in the dead-letter queue."""
    return f"If the message is still being retried, or has expired, `{suggest('find --id ID')}` shows what to do."
