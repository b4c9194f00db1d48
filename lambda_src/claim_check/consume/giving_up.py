"""The two ways to give a message up: `DeadLetter` if the consumer has a DLQ, and otherwise `BlockGroup`.

A consumer chooses one when it starts. Both have the same methods, and one that returns None leaves the message to be
tried again as usual. See docs/internals/protocol.md#consumer.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from claim_check.consume.dead_lettering import DeadLetterSender, not_dead_lettered
from claim_check.consume.outcomes import DEAD_LETTERED, DEFERRED_BRIEFLY, DUPLICATE, NOTHING_TO_DO, Outcome
from claim_check.consume.redelivery import Delays, WaitLimits
from claim_check.errors import ErrorCode, PermanentError, PublishError, Unavailable
from claim_check.inbox import Inbox
from claim_check.inbox.rows import storable_text
from claim_check.messages.delivery import Delivery
from claim_check.metrics import Metric
from claim_check.telemetry.message_log import Reason
lazy from claim_check.consume.task import Task
lazy from claim_check.foreign.reading import record_of
lazy from claim_check.inbox import InboxRow

if TYPE_CHECKING:  # a field would resolve a lazy import, which adds 4% to a cold start
    from claim_check.foreign.decoder import Translate

_DEAD_LETTER_NEXT_TIME: Final = Outcome(None, hide_seconds=1)


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """Marks the inbox row, sends a copy to the DLQ, and marks the row again.

    In that order, the next delivery can finish the job after a crash.
    """

    inbox: Inbox
    delays: Delays
    translate: Translate | None
    sender: DeadLetterSender
    wait_limits: WaitLimits
    now: Callable[[], float]

    def reject(self, task: Task, error: PermanentError) -> Outcome:
        """Give up a message before any attempt. Its event may have a row from another message, which isn't changed."""
        return self._send(task, Reason(error.code, storable_text(error)), self.inbox.start_dead_lettering_apart)

    def after_attempt(self, task: Task, reason: Reason, row: InboxRow) -> Outcome:
        """Give up a message whose lease this delivery holds."""
        start = partial(self.inbox.start_dead_lettering, row, envelope=task.envelope, holds_lease=True)
        return self._only_mark(task, reason, start) if task.is_timing_out else self._send(task, reason, start)

    def at_gate(self, task: Task, row: InboxRow) -> Outcome:
        """Give up a message whose earlier deliveries used up its attempts."""
        start = partial(self.inbox.start_dead_lettering, row, envelope=task.envelope, holds_lease=False)
        return self._send(task, Reason(*row.failure), start)

    def finish(self, task: Task, row: InboxRow) -> Outcome:
        """Deal with a row whose dead-lettering was interrupted."""
        return self.at_gate(task, row)

    def if_undeliverable(self, task: Task, reason: Reason, row: InboxRow, *, delay: int) -> Outcome | None:
        """Give up a message whose failure is recorded, if SQS wouldn't deliver it after the handler's delay."""
        final = self.wait_limits.reason_to_give_up(task.delivery, delay, reason)
        if final is None:
            return None
        return self.after_attempt(task, replace(final, was_counted=True), row.released())

    def was_skipped(self, _delivery: Delivery) -> bool:
        """Whether an operator has skipped a redelivered message that was rejected before."""
        return False

    def note_crashes(self, task: Task) -> None:
        """Report that a message is attempted again, although crashes have used up its attempts."""

    def _only_mark(self, task: Task, reason: Reason, start: Callable[..., InboxRow]) -> Outcome:
        """Leave it to the next delivery to send the copy and count the failure, because it has the time.

        A kill among those steps would leave two copies in the DLQ, or one that was never counted.
        """
        task.log.uncounted_failure(reason)
        try:
            start(task.delivery, code=reason.code, text=reason.text, lease_seconds=task.lease_seconds)
        except Unavailable as error:
            return self._not_sent(task, error)
        return _DEAD_LETTER_NEXT_TIME

    def _send(self, task: Task, reason: Reason, start: Callable[..., InboxRow | None]) -> Outcome:
        try:
            with task.log.failure_unless_taken_over(reason):
                row = start(task.delivery, code=reason.code, text=reason.text, lease_seconds=task.lease_seconds)
            if row is None:  # it was dead-lettered, skipped, or erased before
                return NOTHING_TO_DO
            self.sender.send(
                task.delivery, code=reason.code, attempts=row.attempts_made, now=self.now(), decoded=self._decoded(task)
            )
            self.inbox.finish_dead_lettering(row)
        except (Unavailable, PublishError) as error:
            return self._not_sent(task, error)
        return DEAD_LETTERED

    def _decoded(self, task: Task) -> Mapping[str, Any] | None:
        """Return the decoder's result for a message, so that operators can see it in the DLQ."""
        if self.translate is None:
            return None
        return record_of(task.delivery, self.translate)

    def _not_sent(self, task: Task, error: Unavailable | PublishError) -> Outcome:
        """The next delivery tries again, unless SQS moves the message first."""
        code, outcome = not_dead_lettered(error, delay=self.delays.backoff(task.delivery))
        task.log.failure(Reason(code, str(error)))
        return outcome


@dataclass(frozen=True, slots=True)
class BlockGroup:
    """Keeps the message in its queue, where it blocks its FIFO group until it succeeds or an operator skips it."""

    inbox: Inbox
    delays: Delays
    has_decoder: bool

    def reject(self, task: Task, error: PermanentError) -> Outcome:
        """Record the rejection in a row of its own, where an operator can skip it."""
        with suppress(Unavailable):  # the group is blocked either way, and the next delivery records it
            if self.inbox.rejections.record(task.delivery, task.reading.content, error, by_decoder=self.has_decoder):
                return DUPLICATE
        return self._block(task, Reason(error.code, storable_text(error)))

    def after_attempt(self, _task: Task, _reason: Reason, _row: InboxRow) -> None:
        return None

    def at_gate(self, task: Task, row: InboxRow) -> Outcome:
        return self._block(task, Reason(*row.failure))

    def finish(self, task: Task, row: InboxRow) -> Outcome:
        """Reopen the row, because the consumer's DLQ was removed while the message was being dead-lettered."""
        try:
            self.inbox.reopen(row)
        except Unavailable:
            return self.delays.retry_later(task.delivery, infrastructure=True)
        task.log.deferral("its dead-lettering was undone, because the consumer no longer has a DLQ")
        return DEFERRED_BRIEFLY

    def if_undeliverable(self, *_: object, **__: object) -> None:
        return None

    def was_skipped(self, delivery: Delivery) -> bool:
        """Withdraw any earlier rejection of a message that is accepted now, unless an operator has skipped it."""
        return self.inbox.rejections.withdraw(delivery)

    def note_crashes(self, task: Task) -> None:
        task.log.failure(Reason(ErrorCode.HANDLER_CRASHED, "no attempt has finished so far; its group is waiting"))
        task.log.telemetry.count(Metric.GROUP_BLOCKED)
        task.log.telemetry.flush()  # this attempt may also crash the process, which would lose the metrics

    def _block(self, task: Task, reason: Reason) -> Outcome:
        task.log.failure(reason)
        task.log.telemetry.count(Metric.GROUP_BLOCKED)
        return self.delays.retry_later(task.delivery)
