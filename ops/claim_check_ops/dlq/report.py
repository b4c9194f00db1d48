"""What a redrive did, and what became of the copies that it sent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

from claim_check.consume.inbox import is_paused
from claim_check.consume.inbox.rows import is_withdrawn
from claim_check.errors import ErrorCode
from claim_check_ops import terminal
from claim_check_ops.inbox.lookup import is_given_up

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxReader, InboxRow
    from claim_check_ops.dlq.messages import DeadLetteredMessage

Outcome = Literal["open", "completed", "failed"]

ROWS_AT_ONCE: Final = 500
"""Inbox rows that are read at once; those of the oldest copies first."""


@dataclass(slots=True)
class Moved:
    """A message whose copy was sent.

    Attributes:
        copy_sqs_message_id: SQS's id of the copy.
        final: Whether the outcome can no longer change.
        paused: Whether it is a load that waits for its next delivery. Its outcome is open.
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

    @property
    def outcome_text(self) -> str:
        """The outcome, with the error code of a copy that failed."""
        if self.outcome == "failed":
            return f"failed: {self.code}"
        return "paused" if self.paused else self.outcome

    def update(self, row: InboxRow | None) -> None:
        """Derive the outcome from the inbox row of the event."""
        if row is None:
            return
        if is_withdrawn(row):  # the copy is no longer rejected, which says nothing about its handler
            self.outcome = "open"
            self.code = None
            return
        self.paused = is_paused(row) and row.sqs_message_id == self.copy_sqs_message_id
        if is_given_up(row):
            self.outcome = "failed"
            self.code = row.last_code
            self.final = True
        elif row.state == "COMPLETED":  # with this copy, or with another delivery of the event
            self.outcome = "completed"
            self.code = None
            self.final = True
        elif row.sqs_message_id != self.copy_sqs_message_id:
            return
        elif row.state in {"DEAD_LETTERED", "DEAD_LETTERING"}:
            self.outcome = "failed"
            self.code = row.last_code
            self.final = row.state == "DEAD_LETTERED"
        elif row.state == "FAILED" and row.last_code != ErrorCode.UNAVAILABLE and not is_paused(row):
            self.outcome = "failed"
            self.code = row.last_code
        else:
            self.outcome = "open"
            self.code = None


@dataclass(frozen=True, slots=True)
class Stayed:
    """A selected message that stays in the dead-letter queue."""

    message: DeadLetteredMessage
    code: str
    text: str


@dataclass(slots=True)
class Report:
    """What a redrive did.

    Attributes:
        not_deleted: Ids of messages whose copies were sent, but that could not be deleted.
        came_back: Number of copies that were dead-lettered again.
        unseen: Approximate number of messages that could not be received: they are behind others of their FIFO groups,
            or held by another process.
        other_queues: Number of messages that were left out, by the queue that they came from.
        seconds: Time from the first to the last copy.
    """

    run: str
    moved: list[Moved] = field(default_factory=list)
    stayed: list[Stayed] = field(default_factory=list)
    completed: list[str] = field(default_factory=list)
    not_deleted: set[str] = field(default_factory=set)
    hidden: set[str] = field(default_factory=set)
    not_selected: Counter[tuple[str, str, str]] = field(default_factory=Counter)
    other_queues: Counter[str] = field(default_factory=Counter)
    came_back: int = 0
    unseen: int = 0
    stopped: str | None = None
    interrupted: bool = False
    seconds: float = 0.0

    @property
    def succeeded(self) -> bool:
        """Whether all messages were read, those that were selected are done, and no copy is known to have failed."""
        undone = any(stayed.code != "AlreadyCompleted" for stayed in self.stayed)
        return not (self.stopped or undone or self.not_deleted or self.came_back or self.unseen or self.failed)

    @property
    def did_nothing(self) -> bool:
        """Whether no message was selected before it ended."""
        return not (self.moved or self.stayed or self.completed or self.not_deleted or self.stopped)

    @property
    def payload_bytes(self) -> int:
        """Size of the payloads of all moved messages."""
        return sum(copy.payload_bytes for copy in self.moved)

    @property
    def failed(self) -> list[Moved]:
        """Copies that failed."""
        return [copy for copy in self.moved if copy.outcome == "failed"]

    def outcomes(self) -> dict[str, int]:
        """Number of copies by outcome, those that failed by their error code."""
        return dict(sorted(Counter(copy.outcome_text for copy in self.moved).items()))

    def update(self, inbox: InboxReader) -> None:
        """Read the inbox rows of copies whose outcome can still change."""
        copies: Sequence[Moved] = [copy for copy in self.moved if not copy.final][:ROWS_AT_ONCE]
        rows = inbox.rows([copy.inbox_key for copy in copies]) if copies else {}
        for copy in copies:
            copy.update(rows.get(copy.inbox_key))

    def document(self) -> dict[str, Any]:
        """The report as JSON."""
        return {
            "run": self.run,
            "succeeded": self.succeeded,
            "stopped": self.stopped,
            "seconds": round(self.seconds, 3),
            "moved": [terminal.camel_case(asdict(copy)) for copy in self.moved],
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
            "outcomes": self.outcomes(),
        }
