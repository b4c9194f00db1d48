"""Turns one of a consumer's inbox rows or dead letters into a line of the search result. It reads nothing."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from claim_check.inbox import Status
from claim_check_ops.operations.dlq.inbox_copies import why_no_copy
from claim_check_ops.operations.events.advice import committed_items, how_to_finish
from claim_check_ops.operations.events.dead_letters import COMPLETED
from claim_check_ops.operations.events.lookup import tenant_of
from claim_check_ops.operations.events.originals import address_of, location_with, object_of_message, object_of_row
from claim_check_ops.operations.find.results import LEFT_DLQ, FoundEvent
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

OBSOLETE: Final = "an obsolete copy is in the DLQ"
_NOT_RECEIVED_YET: Final = "the new file has not been received yet"


@dataclass(frozen=True, slots=True)
class Describer:
    """Describes the events of one consumer. ``selector`` is the option that selects it in a suggested command."""

    settings: ConsumerSettings
    selector: str

    @property
    def place(self) -> str:
        return self.settings.service or self.settings.consumer

    def command(self, *words: str) -> str:
        return suggest(*words, selector=self.selector)

    def row(self, row: InboxRow, *, has_left_dlq: bool) -> FoundEvent:
        """Describe an event by its inbox row. If its message has left the dead-letter queue, say how to rerun it."""
        decision = row.operator_decision
        is_replaced = decision is None and row.awaits_replacement
        event = FoundEvent(
            place=self.place,
            time=row.updated_at,
            first_seen_at=row.first_seen_at,
            state=decision or row.display.label,
            tenant_id=row.tenant_id or (tenant_of(row) if decision else None),
            event_type=row.event_type,
            event_id=row.message_id,
            size=row.payload_bytes,
            reason=None if decision or is_replaced or row.status is Status.PAUSED else row.display.code,
            note=_NOT_RECEIVED_YET if is_replaced else None,
            domain_ref=domain_ref_in(row.kept_message.rebuilt_body),
            sqs_message_id=row.sqs_message_id,
            row_key=row.key,
            committed_items=committed_items(row),
        )
        event = self.with_file(event, *object_of_row(row))
        if event.finished:
            return event
        name = row.message_id if row.message_id and not row.message_id.startswith("-") else row.key  # not an option
        show = self.command("inbox show", *(["--tenant", row.tenant_id] if row.tenant_id else []), name)
        if not has_left_dlq:
            return replace(event, command=show)
        if row.kept_message.is_readable:
            rerun = self.command("inbox rerun", "--tenant", row.tenant_id or "", "--id", name)
            return replace(event, note=LEFT_DLQ, command=rerun)
        note = f"{LEFT_DLQ}, and the inbox has no copy because {why_no_copy(row, self.settings)}; {how_to_finish(row)}"
        return replace(event, note=note, command=show)

    def outdated(self, message: DeadLetteredMessage, row: InboxRow, note: str, *, has_left_dlq: bool) -> FoundEvent:
        """Describe an event by its row, which is newer than this dead letter. ``note`` mentions the dead letter."""
        event = self.row(row, has_left_dlq=has_left_dlq)
        if event.finished or row.awaits_replacement:  # `dlq show` says what to do with the message
            return replace(event, note=note, dlq_message_id=message.id, command=self.command("dlq show", message.id))
        return event if has_left_dlq else replace(event, note=note)

    def failure(self, message: DeadLetteredMessage, row: InboxRow | None, note: str | None) -> FoundEvent:
        """Describe a dead letter that is a current failure. ``row`` is None unless it's about this message."""
        event = FoundEvent(
            place=self.place,
            time=max(message.dead_lettered_at, row.updated_at if row else 0.0),
            first_seen_at=row.first_seen_at if row else message.dead_lettered_at,
            state="DEAD_LETTERED",
            tenant_id=message.known_tenant,
            event_type=message.known_type,
            event_id=message.event_id,
            size=message.payload_bytes if message.envelope else None,
            reason=message.reason,
            note="other content under the same ID" if message.is_conflict else note,
            domain_ref=dict(message.envelope.domain_ref) if message.envelope else None,
            sqs_message_id=message.delivery.first_message_id,
            row_key=row.key if row else None,
            dlq_message_id=message.id,
            committed_items=committed_items(row),
            command=self.command("dlq show", message.id),
        )
        return self.with_file(event, *object_of_message(message))

    def with_file(self, event: FoundEvent, bucket: str | None, key: str | None) -> FoundEvent:
        location = location_with(self.settings, bucket, key)
        once_per_name = location is not None and location.once_per == "name"
        return replace(event, file=address_of(self.settings, bucket, key), once_per_name=once_per_name)


def why_outdated(message: DeadLetteredMessage, row: InboxRow) -> str | None:
    """Return a note if a dead letter's event has since been completed, retried by another message, or replaced."""
    is_own = message.origin == "own"
    if message.replaced and is_own:
        return f"{_NOT_RECEIVED_YET}; the old message is in the DLQ" if row.awaits_replacement else OBSOLETE
    if message.is_conflict:
        return None
    if row.is_completed:
        return OBSOLETE if is_own or message.reason == COMPLETED else None
    is_retried = (row.status is Status.RUNNING or row.awaits_retry) and row.sqs_message_id not in message.ids
    return "another copy is in the DLQ" if is_own and (is_retried or row.awaits_replacement) else None


def domain_ref_in(body: str | None) -> Mapping[str, str | int] | None:
    try:
        return dict(json.loads(body or "").get("domainRef", {}))
    except (AttributeError, TypeError, ValueError):
        return None
