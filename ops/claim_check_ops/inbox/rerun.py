"""Has completed events processed again: a redrive whose messages come from the rows of the inbox.

The row of an event is reopened before its message is sent. If the process dies in between, the row is found again by
the next call.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import chain, islice
from typing import TYPE_CHECKING, Final, cast

from claim_check import tables
from claim_check.consume.inbox import Inbox, InboxRow, can_be_rerun, message_of
from claim_check.delivery import Delivery, MessageAttribute
from claim_check.errors import LostLease
from claim_check.object_keys import id_hash
from claim_check.wire_format import ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID
from claim_check_ops.aws import get_queue
from claim_check_ops.dlq.planner import Planned, RedrivePlanner
from claim_check_ops.dlq.queue import DeadLetterQueue
from claim_check_ops.dlq.redrive import Redrive

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxReader, InboxTable
    from claim_check_ops.dlq.messages import DeadLetteredMessage, PayloadCheck
    from claim_check_ops.dlq.queue import Source
    from claim_check_ops.dlq.report import Moved


_IN_PROGRESS: Final = ("InProgress", "it is being processed again")


@dataclass(frozen=True, slots=True, kw_only=True)
class CompletedEvents:
    """Selects events that were completed between two times, epoch seconds; empty criteria match all."""

    after: float
    before: float
    ids: Collection[str] = ()
    tenants: Collection[str] = ()
    types: Collection[str] = ()

    def find(self, inbox: InboxReader, consumer: str) -> list[InboxRow]:
        """Their rows, and matching ones that an earlier call reopened; in the order in which they were first received.

        With ids and tenants, rows are read by their keys; otherwise the whole table is read.
        """
        if self.ids and self.tenants:
            keys = [
                tables.inbox_key(consumer=consumer, tenant_id=tenant, idempotency_key=identity)
                for tenant in self.tenants
                for identity in self.ids
            ]
            rows = iter(inbox.rows(keys).values())
        else:
            completed = inbox.completed_rows(consumer, after=self.after, before=self.before)
            rows = chain(completed, inbox.open_rows(consumer, state="FAILED"))
        found = {row.key: row for row in rows if self._matches(row)}
        return sorted(found.values(), key=lambda row: row.first_seen_at)

    def _matches(self, row: InboxRow) -> bool:
        return (
            can_be_rerun(row)
            and (row.state != "COMPLETED" or self.after <= row.updated_at < self.before)
            and (not self.tenants or row.tenant_id in self.tenants)
            and (not self.types or row.event_type in self.types)
            and (not self.ids or row.message_id in self.ids or row.key[-32:] in map(id_hash, self.ids))
        )


class InboxSource:
    """Messages that rows have kept."""

    name = "inbox"

    def __init__(self, rows: Sequence[InboxRow], queue: str) -> None:
        """Rows in the order in which their messages are sent."""
        self.ordered = queue.endswith(".fifo")
        self._left = (_delivery(row, queue) for row in rows)

    def take(self, count: int) -> Sequence[Delivery]:
        """The next messages."""
        return list(islice(self._left, count))

    def keep(self) -> None:
        """Rows are not hidden."""

    def remove(self, taken: Sequence[Delivery]) -> set[str]:  # noqa: ARG002 - a row is not deleted
        """Rows stay."""
        return set()

    def give_back(self) -> set[str]:
        """Rows are not hidden."""
        return set()


@dataclass(frozen=True, kw_only=True)
class KeptMessages(DeadLetterQueue):
    """The messages of completed events in place of those of a dead-letter queue."""

    rows: Sequence[InboxRow] = ()

    def count(self, source: Source) -> int:  # noqa: ARG002 - there is one
        """None is left: all are read."""
        return 0

    @contextmanager
    def sources(self, hidden: set[str]) -> Iterator[Sequence[Source]]:  # noqa: ARG002 - none is hidden
        """The rows."""
        yield [InboxSource(self.rows, self.settings.queue_url.rpartition("/")[2])]


class RerunPlanner(RedrivePlanner):
    """Decides which completed events are sent to the queue of their consumer."""

    def __init__(self, events: KeptMessages) -> None:
        """Describe the queue."""
        super().__init__(events)
        self._named = get_queue(events.sqs, events.settings.queue_url)
        self._owners = {row.owner for row in events.rows}

    def _decide(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        if message.row is None or message.row.owner not in self._owners:  # another call may have been faster
            return Planned(message, "stay", None, *_IN_PROGRESS)
        return replace(super()._decide(replace(message, row=None), payload), message=message)


class Rerun(Redrive):
    """A redrive that reopens the rows of events before it sends their messages."""

    def _send(self, ones: Sequence[Planned]) -> list[Moved]:
        reopened = [one for one in ones if self._reopen(one.message)]
        return super()._send(reopened) if reopened else []

    def _reopen(self, message: DeadLetteredMessage) -> bool:
        table, settings = cast("InboxTable", self._dlq.inbox), self._dlq.settings
        ttl = settings.inbox_ttl_seconds
        try:
            Inbox(table, consumer=settings.consumer, ttl_seconds=ttl, runtime=self._runtime).rerun(
                cast("InboxRow", message.row)
            )
        except LostLease:
            self._stay(message, *_IN_PROGRESS)
            return False
        return True


def _delivery(row: InboxRow, queue: str) -> Delivery:
    texts = {ATTRIBUTE_EVENT_TYPE: row.event_type, ATTRIBUTE_TENANT_ID: row.tenant_id}
    return Delivery(
        sqs_message_id=row.sqs_message_id,
        receipt_handle="",
        body=message_of(row),
        attributes={name: MessageAttribute(data_type="String", value=text or "") for name, text in texts.items()},
        queue=queue,
        sent_at=row.first_seen_at,
        group_id=row.group_id,
    )
