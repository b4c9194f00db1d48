"""What ``retry_for`` needs of a queue: enough receives, and enough retention."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from aws_cdk import Annotations
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check.backoff import DEFAULT_BACKOFF, receives_for_retries, retention_for_retries
from claim_check.limits import SQS_MAX_RECEIVE_COUNT, SQS_MAX_RETENTION_SECONDS
from claim_check_cdk.pipeline.parts import PipelineQueue
from claim_check_cdk.shared.durations import DAY, format_seconds
from claim_check_cdk.shared.tokens import known
from claim_check_cdk.shared.validation import Mistakes

_USUAL_RETENTION_SECONDS: Final = 4 * DAY


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryNeeds:
    """The needs of one consumer.

    Attributes:
        seconds: ``retry_for``.
        crash_seconds: The shortest time after which a message returns when its process has crashed.
    """

    seconds: int
    max_attempts: int
    fifo: bool
    crash_seconds: int | None

    @property
    def receives(self) -> int:
        """The least maxReceiveCount, as far as SQS allows it."""
        return min(self._receives(self.crash_seconds), SQS_MAX_RECEIVE_COUNT)

    def _receives(self, crash_seconds: int | None) -> int:
        return receives_for_retries(
            self.seconds, max_attempts=self.max_attempts, fifo=self.fifo, crash_seconds=crash_seconds
        )

    def retention(self, *, receive_count: int, visibility_seconds: int) -> int:
        """The default retention, seconds: SQS moves a message before it expires, even if the function cannot start.

        A FIFO group can have any number of failing messages, and each holds up the rest for ``retry_for``.
        """
        if self.fifo:
            return SQS_MAX_RETENTION_SECONDS
        until_moved = receive_count * max(visibility_seconds, int(DEFAULT_BACKOFF.cap))
        needed = max(_USUAL_RETENTION_SECONDS, until_moved, retention_for_retries(self.seconds, fifo=False))
        return min(needed, SQS_MAX_RETENTION_SECONDS)

    def check(self, mistakes: Mistakes, queue: PipelineQueue) -> None:
        """Note what would end the retries early."""
        value = format_seconds(self.seconds)
        needed = self._receives(None)
        if queue.dead_letter_queue is not None and needed > SQS_MAX_RECEIVE_COUNT:
            limit = f"needs a maxReceiveCount of {needed}, and SQS allows {SQS_MAX_RECEIVE_COUNT}"
            mistakes.add("retry_for", value, limit, "shorten it, and redrive the DLQ after a longer outage")
            return
        count = _receive_count_of(queue)
        if count is not None and count < self.receives:
            limit = f"needs a maxReceiveCount of at least {self.receives}, and the queue has {count}"
            mistakes.add(
                "retry_for", value, limit, f"give the queue max_receive_count={self.receives}, or shorten retry_for"
            )
        retention = queue.retention_plan().source
        least = retention_for_retries(self.seconds, fifo=self.fifo)
        if retention < least:
            limit = (
                f"needs a retention of at least {format_seconds(least)}, and the queue has "
                f"{format_seconds(retention)}, after which SQS deletes a message"
            )
            mistakes.add("retry_for", value, limit, "shorten it, or keep messages longer in the queue and its DLQ")

    def warn_of_crashes(self, scope: Construct, queue: PipelineQueue) -> None:
        """Warn if the receives that SQS allows suffice for errors, but not for uninterrupted crashes."""
        if queue.dead_letter_queue is None or self.crash_seconds is None:
            return
        if self._receives(None) <= SQS_MAX_RECEIVE_COUNT < self._receives(self.crash_seconds):
            Annotations.of(scope).add_warning_v2(
                "claim-check:retry-for",
                f"retry_for = {format_seconds(self.seconds)} is guaranteed only for errors. If the consumer keeps "
                f"crashing instead, a message can return every {format_seconds(self.crash_seconds)}, and SQS "
                f"dead-letters it earlier, after {SQS_MAX_RECEIVE_COUNT} receives. Fix: shorten retry_for, or "
                "acknowledge this warning.",
            )


def _receive_count_of(queue: PipelineQueue) -> int | None:
    """None if SQS never moves a message, or only a deployment knows when."""
    if queue.dead_letter_queue is None:
        return None
    redrive: sqs.DeadLetterQueue | None = getattr(queue.queue, "dead_letter_queue", None)
    count = known(queue.max_receive_count if redrive is None else redrive.max_receive_count)
    return None if count is None else int(count)
