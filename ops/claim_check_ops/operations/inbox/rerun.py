"""Reruns completed events. A rerun is a redrive that takes its messages from inbox rows.

A rerun has two steps. First, the event's row is changed from ``COMPLETED`` to ``FAILED``, so that the consumer will
process the event again. Then the message is sent. The first step also gives the row the code ``Rerun``. If the command
dies between the steps, the next run finds the row by that code.

Two kinds of message have no completed row to change:

- Dead-lettered messages.
- Rejected messages that an operator has skipped.

These messages are simply sent. The gate decides whether to process them, as it does for any delivery.
"""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Final, cast

from claim_check.errors import ErrorCode, LostLease
from claim_check.inbox import ERASED, RERUN, SKIPPED, InboxRow, can_be_rerun
from claim_check.inbox.message_copies import copy_in
from claim_check.inbox.rows import is_dead_letter, is_deleted, is_erased, is_rejection, was_skipped
from claim_check.messages.delivery import Delivery, is_fifo
from claim_check_ops.operations.dlq.inbox_copies import kept_delivery
from claim_check_ops.operations.dlq.planner import Planned, RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.redrive import Redrive
from claim_check_ops.operations.dlq.uploads import NEWER_UPLOAD
from claim_check_ops.operations.events.lookup import END_OF_TIME, is_given_up
from claim_check_ops.operations.events.republishing import NEW_IDENTITY, how_to_finish, how_to_republish
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from claim_check.inbox import InboxReader
    from claim_check.messages.delivery import OutgoingMessage
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.dlq.queue import Source
    from claim_check_ops.operations.dlq.report import Moved
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, PayloadCheck


_IN_PROGRESS: Final = ("InProgress", "it is being processed again")
ALREADY_COMPLETED: Final = ("AlreadyCompleted", "its event is already completed")

_FILE_IS_GONE: Final = (
    "its file was overwritten or deleted. If a newer upload corrects it and has been loaded, just check your tables "
    "for items that were applied twice"
)

_FOR_GOOD: Final = frozenset(
    {ErrorCode.MISSING_PAYLOAD, ErrorCode.CHECKSUM_MISMATCH, ErrorCode.STALE, "SizeDiffers", "ShortLived"}
)
"""Problems that only a new event can solve. ``dlq replace`` can't help, because the message isn't dead-lettered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompletedEvents:
    """A query for the inbox rows of the events to rerun.

    The query selects the events that match ``selection`` and were completed between ``after`` and ``before``, in epoch
    seconds. A skipped or dead-lettered event is selected only if ``selection`` names its ID.

    Successfully processed events are selected only if ``before`` is set. This makes the command safe to repeat. A rerun
    gives an event a completion time later than ``before``, so the same query doesn't select the event again.
    """

    selection: Selection
    after: float
    before: float | None

    def find(self, inbox: InboxReader) -> tuple[list[InboxRow], list[str], dict[str, str]]:
        """Find the inbox rows of the events to rerun, including events whose rerun was started but hasn't finished.

        Returns:
            A tuple of three values. The first is the rows, in the order in which their events were first received. The
            second is the requested event IDs that match no row. The third is a dictionary of the IDs whose events exist
            but won't be rerun, with the reason for each, such as "it was erased".

        Raises:
            InvalidSetting: An ID matches events of several tenants.
        """
        selection = self.selection
        by_key = selection.event_ids.rows_by_key(inbox, selection.consumers, selection.tenants)
        named = list(filter(selection.has_row, by_key))
        if not selection.ids or self._unknown_ids(named):
            named += filter(selection.has_row, self._scan(inbox))
        rows = {row.key: row for row in named if self._is_due(row)}.values()
        selection.refuse_ambiguous((row.tenant_id or "", selection.event_ids.of(row)) for row in rows)
        reasons = {identity: self._why_not_due(row) for row in named for identity in selection.event_ids.of(row)}
        passed_over = {identity: reasons[identity] for identity in self._unknown_ids(list(rows)) if identity in reasons}
        return sorted(rows, key=lambda row: (row.first_seen_at, row.updated_at)), self._unknown_ids(named), passed_over

    def _scan(self, inbox: InboxReader) -> Iterator[InboxRow]:
        """Scan the inbox for rows that might need a rerun. The caller filters the rows further.

        If the operator named events by ID, yield every row, whatever its state or time. A scan of only the time range
        would miss an event that has already been rerun, and its ID would be reported as unknown.
        """
        for consumer in self.selection.consumers:
            if self.selection.ids:
                yield from inbox.completed_rows(consumer, after=0, before=END_OF_TIME)
                yield from inbox.open_rows(consumer)
            else:
                yield from inbox.completed_rows(consumer, after=self.after, before=self.before or 0)
                yield from inbox.open_rows(consumer, state="FAILED")

    def _unknown_ids(self, rows: Sequence[InboxRow]) -> list[str]:
        known = {identity for row in rows for identity in self.selection.event_ids.of(row)}
        return [identity for identity in self.selection.ids if identity not in known]

    def is_in_range(self, row: InboxRow) -> bool:
        """Return whether a row's last change falls within the time range."""
        return self.after <= row.updated_at < (END_OF_TIME if self.before is None else self.before)

    def _is_due(self, row: InboxRow) -> bool:
        if is_dead_letter(row):
            return bool(self.selection.ids) and self.is_in_range(row)
        if not can_be_rerun(row) or row.last_code == ERASED or (row.last_code == SKIPPED and not self.selection.ids):
            return False
        if self.before is None:
            return row.last_code in {SKIPPED, RERUN}
        return row.state != "COMPLETED" or self.is_in_range(row)

    def _why_not_due(self, row: InboxRow) -> str:
        if is_erased(row):
            return "it was erased"
        if is_deleted(row):
            return f"an operator deleted its dead letter. To process it after all, {how_to_finish(row)}"
        if row.state == "COMPLETED" and self.before is None:
            return "it is completed. To process it again, add --before"
        if row.state == "COMPLETED" or is_dead_letter(row):
            return "its last change is outside the time range. Fix: check --since and --before"
        return (
            f"it is unfinished, so its message should be in the queue or the DLQ. Fix: see `{suggest('find --id ID')}`"
        )


class InboxSource:
    """A `Source` that reads the message copies in inbox rows."""

    name = "inbox"

    def __init__(self, rows: Sequence[InboxRow], settings: ConsumerSettings) -> None:
        """Prepare to read the SQS message that is stored in each inbox row, in the order of ``rows``."""
        self.ordered = is_fifo(settings.queue_url)
        self._left = (kept_delivery(row, settings) for row in rows)

    def take(self, count: int) -> Sequence[Delivery]:
        return list(islice(self._left, count))

    def keep(self) -> None:
        """Do nothing, because rows have no visibility timeout to extend."""

    def remove(self, taken: Sequence[Delivery]) -> set[str]:  # noqa: ARG002 - required by Source
        """Delete nothing, because a rerun keeps its rows."""
        return set()

    def give_back(self) -> set[str]:
        """Return an empty set, because inbox rows have no visibility timeout to reset, unlike SQS messages."""
        return set()


@dataclass(frozen=True, kw_only=True)
class KeptMessages(DeadLetterQueue):
    """Presents the message copies in inbox rows as if they were a dead-letter queue.

    Attributes:
        is_former: Whether the rows come from the inbox that was in use before a restore.
        replaced: See `claim_check_ops.operations.inbox.restore.former.MissingEvents`.
    """

    rows: Sequence[InboxRow] = ()
    is_former: bool = False
    replaced: Mapping[str, InboxRow] = field(default_factory=dict)

    @cached_property
    def _rows_by_sqs_id(self) -> dict[str, InboxRow]:
        return {
            copy.delivery.sqs_message_id if (copy := copy_in(row)) else row.sqs_message_id: row for row in self.rows
        }

    def row_with(self, message: DeadLetteredMessage) -> InboxRow:
        """Return the inbox row in which ``message`` was stored.

        This row can differ from ``message.row``, which is always read from the consumer's current inbox. For example,
        after a database restore, the stored messages come from the inbox that was in use before the restore.
        """
        return self._rows_by_sqs_id[message.id]

    def count(self, source: Source, limit: int | None = None) -> int:  # noqa: ARG002 - overrides a method
        """Return 0 as the message count, so that a rerun never reports unread messages.

        A redrive uses this count to detect messages that SQS didn't return. A rerun reads every inbox row in its list,
        so it can't miss a message.
        """
        return 0

    @contextmanager
    def sources(self, hidden: set[str]) -> Iterator[Sequence[Source]]:  # noqa: ARG002 - overrides a method
        """Return a context manager that provides the list of sources to read messages from.

        The base class, `DeadLetterQueue`, can have several sources. This class has only one: the inbox rows in
        ``self.rows``.
        """
        yield [InboxSource(self.rows, self.settings)]


class RerunPlanner(RedrivePlanner):
    """Decides which completed events are sent to their consumer's queue."""

    def __init__(self, events: KeptMessages) -> None:
        super().__init__(events, named_ids=[row.sqs_message_id for row in events.rows])
        self._named = get_queue(events.sqs, events.settings.queue_url)
        self._events = events

    def may_have_lost_row(self, message: DeadLetteredMessage) -> bool:  # noqa: ARG002 - overrides a method
        """Return False, because the message's inbox row can't have expired.

        This planner serves ``claim-check inbox rerun``, which has just read the message from that row. The row records
        what the handler has committed.
        """
        return False

    def _decide(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        step = self._decide_kept(message, payload)
        if step.code not in _FOR_GOOD:
            return step
        is_dead = message.row is not None and is_dead_letter(message.row)
        if step.code == ErrorCode.MISSING_PAYLOAD and message.of_files and not is_dead:
            return replace(step, text=f"{_FILE_IS_GONE}; otherwise, {self._remedy(message)}")
        problem = step.text if step.code == ErrorCode.STALE else step.text.partition("; ")[0]
        can_be_saved = step.code == "ShortLived" and is_dead
        save = "save it with `claim-check dlq export`, and " if can_be_saved else ""
        return replace(step, text=f"{problem}; {save}{self._remedy(message)}")

    def _remedy(self, message: DeadLetteredMessage) -> str:
        return how_to_republish(message.row)

    def _with_other_uploads(self, step: Planned) -> Planned:
        """Check whether a newer upload to the same S3 key should stop a file from being processed again.

        ``step`` is the planned action for the file's message. There are three cases:

        - The file's event is dead-lettered. If a newer upload supersedes the file, the action becomes ``"stay"``, so
          the message isn't sent.
        - The file's event was skipped. It's sent, with a warning if a newer upload may have corrected it.
        - The file's event was processed. ``step`` is returned unchanged, because the rerun reads the same version of
          the file that was loaded before.
        """
        kept = self._events.row_with(step.message)
        if not is_dead_letter(kept):
            if was_skipped(kept) and step.action == "send" and super()._with_other_uploads(step).code == NEWER_UPLOAD:
                text = "a newer upload has the same key. If that corrects this file, a rerun applies its rows twice"
                return replace(step, code=NEWER_UPLOAD, text=text)
            return step
        step = super()._with_other_uploads(step)
        return (
            replace(step, action="stay", text="a newer upload has taken its place") if step.action == "done" else step
        )

    def _decide_kept(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        kept = self._events.row_with(message)
        if is_rejection(kept):
            return self._decide_rejected(message, payload)
        if message.row is None or message.row.owner != kept.owner:  # another run may have reopened the row first
            return Planned(message, "stay", None, *_IN_PROGRESS)
        return self._decide_without_row(message, payload)

    def _decide_without_row(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        return replace(self._decide_as_redrive(replace(message, row=None), payload), message=message)

    def _decide_as_redrive(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        return super()._decide(message, payload)

    def _decide_rejected(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        if message.is_conflict:
            text = f"a different event has the same idempotency key; export it, and publish its content {NEW_IDENTITY}"
            return Planned(message, "stay", None, ErrorCode.CONFLICT, text)
        if message.row is not None and is_given_up(message.row):
            text = "its event was erased"
            if message.row.last_code == SKIPPED:
                text = f"its event was accepted and then skipped; rerun it with --id {shlex.quote(message.row.key)}"
            return Planned(message, "stay", None, message.row.last_code or "", text)
        if message.row is not None and message.row.state == "COMPLETED":
            return Planned(message, "stay", None, *ALREADY_COMPLETED)
        return self._decide_as_redrive(message, payload)


class Rerun(Redrive):
    """A redrive that reopens each event's row before it sends the message."""

    @property
    def _events(self) -> KeptMessages:
        return cast("KeptMessages", self._dlq)

    def _is_rerun(self, message: DeadLetteredMessage) -> bool:
        """Return whether the outgoing message needs the rerun mark.

        An inbox row stores either a full copy of its message or a shortened one. A full copy is resent as it was
        received, without the mark. A shortened copy has to be rebuilt from the row's other fields, and the mark tells
        the consumer so.
        """
        return copy_in(self._events.row_with(message)) is None

    def _copy_of(self, step: Planned) -> OutgoingMessage:
        """Build the message to send. For a FIFO queue, make its deduplication ID unique to this run.

        Every rerun of an event sends the same message, so SQS could otherwise discard a later rerun as a duplicate. If
        a killed command is repeated, the queue may get the message twice, and the inbox ignores the second delivery.
        """
        copy = super()._copy_of(step)
        if copy.deduplication_id is None:
            return copy
        unique = hashlib.sha256(f"{copy.deduplication_id}#{self._report.run}".encode()).hexdigest()
        return replace(copy, deduplication_id=unique)

    def _send(self, steps: Sequence[Planned]) -> list[Moved]:
        ready = []
        for step in steps:
            try:
                self._prepare_row(step.message)
            except LostLease:
                self._stay(step.message, *_IN_PROGRESS)
            else:
                ready.append(step)
        return super()._send(ready) if ready else []

    def _prepare_row(self, message: DeadLetteredMessage) -> None:
        """Mark a completed event's inbox row as ``FAILED``, so that the consumer processes the event again.

        Do nothing for a dead-lettered event, because its row isn't completed. Also do nothing for a message that the
        consumer rejected, because that message has no event row of its own.
        """
        kept = self._events.row_with(message)
        if message.row is not None and not is_rejection(kept) and not is_dead_letter(kept):
            self._dlq.inbox_changes.rerun(message.row)
