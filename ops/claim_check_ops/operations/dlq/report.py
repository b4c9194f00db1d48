"""The report of a redrive, including whether each redriven message then completed or failed again."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

from claim_check.errors import ErrorCode
from claim_check.inbox import is_paused
from claim_check.inbox.rows import is_waiting, is_withdrawn
from claim_check.messages.delivery import is_fifo
from claim_check_ops.operations.dlq.order import Place, overtaking
from claim_check_ops.operations.events.attempts import Baseline, CrashWatch, has_failed_since
from claim_check_ops.operations.events.lookup import is_given_up
from claim_check_ops.shell import terminal

if TYPE_CHECKING:
    from claim_check.inbox import InboxReader, InboxRow
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

Outcome = Literal["open", "completed", "failed"]

ARRIVED_MEANWHILE: Final = "DeadLetteredMeanwhile"

CAME_BACK: Final = "CameBack"

ROWS_AT_ONCE: Final = 500
"""Each check for outcomes reads the inbox rows of this many of the oldest copies, and of as many later ones."""


@dataclass(slots=True)
class Moved:
    """A redriven message, and the outcome of processing it again.

    Attributes:
        copy_sqs_message_id: The ID of the new SQS message that the redrive sent.
        final: Whether the outcome can no longer change.
        paused: Whether the handler has paused a resumable load, which continues when the message is next delivered.
            ``outcome`` is then ``open``.
        has_waited: Whether the handler has asked to wait since the message was redriven.
    """

    sqs_message_id: str
    message_id: str | None
    copy_sqs_message_id: str
    queue: str
    payload_bytes: int
    inbox_key: str = ""
    outcome: Outcome = "open"
    code: str | None = None
    final: bool = False
    paused: bool = False
    has_waited: bool = False
    checked_at: float = float("-inf")
    baseline: Baseline = field(default_factory=Baseline)
    crash_watch: CrashWatch = field(default_factory=CrashWatch)

    @property
    def outcome_text(self) -> str:
        """The outcome for display, including the error code if the redriven message failed again."""
        if self.outcome == "failed":
            return f"failed: {self.code}"
        return "paused" if self.paused else self.outcome

    def update(self, row: InboxRow | None, now: float = 0.0) -> None:
        """Record whether the redriven message has completed, failed again, or paused, according to its inbox row."""
        self.checked_at = now
        if row is None:
            return
        if is_withdrawn(row):  # the copy is no longer rejected, but its handler may not have run
            self.outcome = "open"
            self.code = None
            return
        self.paused = is_paused(row) and row.sqs_message_id == self.copy_sqs_message_id
        self.has_waited |= is_waiting(row) and row.sqs_message_id == self.copy_sqs_message_id
        if is_given_up(row):
            self.outcome = "failed"
            self.code = row.last_code
            self.final = True
        elif row.state == "COMPLETED":  # by this copy, or by another delivery of the event
            self.outcome = "completed"
            self.code = None
            self.final = True
        elif row.sqs_message_id != self.copy_sqs_message_id:
            return
        elif row.state in {"DEAD_LETTERED", "DEAD_LETTERING"}:
            self.outcome = "failed"
            self.code = row.last_code
            self.final = row.state == "DEAD_LETTERED"
        elif has_failed_since(self.baseline, row):
            self.outcome = "failed"
            self.code = row.last_code
        elif self.crash_watch.has_failed_again(self.baseline, row, now=now):
            self.outcome = "failed"
            self.code = row.last_code or ErrorCode.HANDLER_CRASHED
        else:
            self.outcome = "open"
            self.code = None

    def document(self) -> dict[str, Any]:
        """Return the message's entry in `Report.document`."""
        internal = {"baseline", "crash_watch", "has_waited", "checked_at"}
        return terminal.camel_case({name: value for name, value in asdict(self).items() if name not in internal})


@dataclass(frozen=True, slots=True)
class Stayed:
    """A selected message that stays in the dead-letter queue."""

    message: DeadLetteredMessage
    code: str
    text: str


@dataclass(slots=True)
class Report:
    """The results of a redrive.

    Attributes:
        expected_ids: The SQS message IDs that the redrive had to handle, if they were known in advance.
        not_deleted: The IDs of messages that were sent or are obsolete, but couldn't be deleted.
        saved: The number of skipped events' messages that were copied to the inbox.
        came_back: The number of redriven messages that were dead-lettered again.
        unseen: The approximate number of messages that couldn't be received, because they wait behind others in their
            FIFO groups, or another process holds them.
        at_limit: Whether reading ended at SQS's limit for in-flight messages.
        other_queues: The number of messages that were skipped because they came from another source queue, keyed by
            that queue's name.
        seconds: The time between sending the first and the last message.
        leaves_work_undone: Whether the caller knows of other work that is left undone.
        canary_lost_place: Whether an unfinished canary has left its place in a FIFO group. See ``stopped``.
        places: The FIFO messages that were read, selected or not, in queue order, followed by the unread ones.
    """

    run: str
    expected_ids: frozenset[str] = frozenset()
    moved: list[Moved] = field(default_factory=list)
    stayed: list[Stayed] = field(default_factory=list)
    completed: list[str] = field(default_factory=list)
    not_deleted: set[str] = field(default_factory=set)
    hidden: set[str] = field(default_factory=set)
    not_selected: Counter[tuple[str, str, str]] = field(default_factory=Counter)
    other_queues: Counter[str] = field(default_factory=Counter)
    saved: int = 0
    came_back: int = 0
    unseen: int = 0
    at_limit: bool = False
    stopped: str | None = None
    interrupted: bool = False
    seconds: float = 0.0
    leaves_work_undone: bool = False
    canary_lost_place: bool = False
    places: list[Place] = field(default_factory=list)

    @property
    def succeeded(self) -> bool:
        """Whether all messages were read, all selected ones were handled, and none is known to have failed again."""
        harmless = {"AlreadyCompleted", ARRIVED_MEANWHILE}
        undone = self.leaves_work_undone or self.unhandled or any(stayed.code not in harmless for stayed in self.stayed)
        return not (self.stopped or undone or self.not_deleted or self.came_back or self.unseen or self.failed)

    @property
    def unhandled(self) -> frozenset[str]:
        """The expected messages that weren't found or, if the redrive stopped, weren't reached."""
        sent = (copy.sqs_message_id for copy in self.moved)
        left = (stayed.message.id for stayed in self.stayed)
        return self.expected_ids.difference(sent, left, self.completed, self.not_deleted)

    @property
    def did_nothing(self) -> bool:
        """Whether the redrive ran to its end without selecting any message."""
        return not (self.moved or self.stayed or self.completed or self.not_deleted or self.stopped)

    @property
    def payload_bytes(self) -> int:
        """The total payload size of the redriven messages."""
        return sum(copy.payload_bytes for copy in self.moved)

    @property
    def failed(self) -> list[Moved]:
        """The redriven messages that failed again in the consumer."""
        return [copy for copy in self.moved if copy.outcome == "failed"]

    def out_of_order(self) -> list[str]:
        """Return the IDs of the redriven messages that may overtake an earlier event of their FIFO group."""
        sent = {copy.sqs_message_id for copy in self.moved if is_fifo(copy.queue)}
        return overtaking(self.places, sent, {copy.sqs_message_id for copy in self.failed})

    def outcomes(self) -> dict[str, int]:
        """Count the redriven messages by outcome, with a separate count for each error code."""
        return dict(sorted(Counter(copy.outcome_text for copy in self.moved).items()))

    def update(self, inbox: InboxReader, monotonic: Callable[[], float] = time.monotonic) -> None:
        """Update the outcomes that aren't final yet by reading their inbox rows."""
        pending = [copy for copy in self.moved if not copy.final]
        # The oldest may wait for hours, so the others take turns. Failures go first, as a retry may have succeeded.
        later = sorted(pending[ROWS_AT_ONCE:], key=lambda copy: (copy.outcome != "failed", copy.checked_at))
        copies = pending[:ROWS_AT_ONCE] + later[:ROWS_AT_ONCE]
        rows = inbox.rows([copy.inbox_key for copy in copies]) if copies else {}
        for copy in copies:
            copy.update(rows.get(copy.inbox_key), monotonic())

    def document(self) -> dict[str, Any]:
        """Return the report in the form that ``--json`` prints: a JSON-serializable dict with camelCase keys."""
        return {
            "run": self.run,
            "succeeded": self.succeeded,
            "stopped": self.stopped,
            "seconds": round(self.seconds, 3),
            "moved": [copy.document() for copy in self.moved],
            "stayed": [
                {
                    "sqsMessageId": stayed.message.id,
                    "messageId": stayed.message.event_id,
                    "reason": stayed.message.reason,
                    "why": stayed.code,
                    "text": stayed.text,
                }
                for stayed in self.stayed
            ],
            "completed": self.completed,
            "notDeleted": sorted(self.not_deleted),
            "hidden": sorted(self.hidden),
            "notSelected": self.not_selected.total(),
            "otherQueues": dict(self.other_queues),
            "cameBack": self.came_back,
            "unseen": self.unseen,
            "outOfOrder": self.out_of_order(),
            "outcomes": self.outcomes(),
        }
