"""Accounts for every message that a redrive reads, so that its report has each one once and counts the rest."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claim_check.dead_letters.messages import original_message_id
from claim_check_ops.operations.dlq.bodies import without_body
from claim_check_ops.operations.dlq.order import Place, can_lose_order, unread_places
from claim_check_ops.operations.dlq.queue import ArchiveSource, backlog_of, is_at_limit
from claim_check_ops.operations.dlq.report import ARRIVED_MEANWHILE, CAME_BACK, Stayed

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Source
    from claim_check_ops.operations.dlq.report import Moved, Report
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
    from claim_check_ops.operations.events.selection import Selection


class Accounts:
    """Fills in a redrive's report. A message can be read twice: from the archive, and then from the queue."""

    def __init__(self, dlq: DeadLetterQueue, report: Report, selection: Selection, *, now: float) -> None:
        """Start with no messages. The selection's ages count from ``now``."""
        self._dlq = dlq
        self._report = report
        self._selection = selection
        self._now = now
        self._copies: dict[str, Moved] = {}
        self._handled: set[str] = set()
        self._archived: set[str] = set()
        self._left_in_both = 0
        self._left_earlier = 0
        self._not_deleted_earlier: set[str] = set()
        self._not_received = 0
        self._source: Source

    def begin_source(self, source: Source) -> None:
        """Record that the following messages come from this source."""
        self._source = source
        self._not_deleted_earlier = set(self._report.not_deleted)
        self._left_earlier = self._left()
        self._not_received = self._dlq.count_at_start(source)

    def end_source(self) -> None:
        """Report the messages that the source didn't return.

        SQS keeps counting deleted messages for up to a minute, so a message is unseen only if both the count before and
        the count after show it. Arrivals explain neither count, because SQS may not have counted them yet.
        """
        backlog = backlog_of(self._source)
        missed = max(self._not_received, backlog.missed)
        left = max(0, self._left() - self._left_earlier - backlog.newer)
        unexplained = self._dlq.count(self._source) - left
        self._report.at_limit = is_at_limit(self._source)
        is_in_doubt = self._report.at_limit or (backlog.has_arrivals and backlog.may_conceal_one)
        self._report.unseen += max(int(is_in_doubt), min(missed, unexplained))

    def end_run(self) -> None:
        """Report the dead letters that weren't read, but that the sent messages may have overtaken."""
        if self._report.moved and self._report.places and self._dlq.ingest is None:
            self._report.places += unread_places(self._dlq, self._report.places)

    def select(self, messages: Sequence[DeadLetteredMessage]) -> list[DeadLetteredMessage]:
        """Return the received messages that the redrive has to act on, and report the others."""
        self._not_received -= len(messages)
        return list(filter(self._is_selected, messages))

    def is_handled(self, message: DeadLetteredMessage) -> bool:
        """Return whether a message was already sent or found obsolete, so that it only has to be deleted."""
        return message.id in self._handled

    def note_sent(self, copies: Sequence[Moved]) -> None:
        """Record the copies that SQS has confirmed."""
        self._handled.update(copy.sqs_message_id for copy in copies)
        self._copies |= {copy.copy_sqs_message_id: copy for copy in copies}
        self._report.moved += copies

    def note_obsolete(self, messages: Sequence[DeadLetteredMessage]) -> None:
        """Record the messages that weren't needed, after `note_deletion` for them."""
        self._handled.update(message.id for message in messages)
        self._report.completed += [message.id for message in messages if message.id not in self._report.not_deleted]

    def note_stayed(self, message: DeadLetteredMessage, code: str, text: str) -> None:
        """Record why a selected message stays dead-lettered."""
        self._report.stayed.append(Stayed(without_body(message), code, text))

    def note_deletion(self, messages: Sequence[DeadLetteredMessage], *, refused: Collection[str]) -> None:
        """Record an attempt to delete messages. One that's left in an earlier source stays in the report."""
        others = self._report.not_deleted - {message.id for message in messages}
        self._report.not_deleted = others.union(refused, self._not_deleted_earlier)

    def _left(self) -> int:
        """Return the number of messages that were read but remain in their source."""
        report = self._report
        skipped = report.not_selected.total() + report.other_queues.total() + self._left_in_both
        return len(report.stayed) + len(report.not_deleted) + skipped

    def _is_selected(self, message: DeadLetteredMessage) -> bool:
        copy = self._copies.get(original_message_id(message.delivery))
        if copy is not None:
            copy.outcome = "failed"
            copy.code = message.reason
            copy.final = True
            self._report.came_back += 1
            self.note_stayed(message, CAME_BACK, "its copy was dead-lettered again")
            return False
        if self.is_handled(message):  # it was also in the archive, or couldn't be deleted
            return True
        if message.source == ArchiveSource.name:
            self._archived.add(message.id)
        elif message.id in self._archived:  # it was left in the archive, and is already in the report
            self._left_in_both += 1
            return False
        return self._passes_filters(message)

    def _passes_filters(self, message: DeadLetteredMessage) -> bool:
        if message.origin == "other":
            self._report.other_queues[message.source_queue or "-"] += 1
            return False
        if can_lose_order(self._dlq):
            self._report.places.append(Place.of(message, retry_for=self._dlq.settings.retry_for_seconds))
        if not self._selection.matches(message, now=self._now):
            self._report.not_selected[message.kind] += 1
            return False
        if backlog_of(self._source).is_newer(message.delivery) and not self._selection.ids:
            self.note_stayed(message, ARRIVED_MEANWHILE, "it was dead-lettered after this redrive began")
            return False
        return True
