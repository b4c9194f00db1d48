"""Sets a batch's visibility timeouts, which decide when SQS redelivers a message that wasn't deleted."""

import math
from collections.abc import Sequence
from concurrent.futures import Future, wait
from typing import Any, Final

from claim_check.consume.outcomes import Outcome
from claim_check.messages.delivery import Delivery, MessageQueue, VisibilityChange, is_fifo
from claim_check.spec.limits import LEASE_SLACK_SECONDS, SQS_MAX_BATCH_ENTRIES

MUCH_LONGER: Final = 2
"""A message's visibility timeout is shortened only if the queue's timeout is over this many times what's needed."""

QUICK_SECONDS: Final = 0.05
"""A batch that finishes within this time skips the SQS call to shorten visibility, which would take about as long.

That's only on a standard queue, if the previous batch was as quick, and all the messages are first deliveries.
"""


class Visibility:
    """Changes the visibility timeouts of a batch's messages, at most twice.

    While the handlers run, `shorten` makes the messages return soon after a crash, instead of after the queue's timeout
    of ``queue_seconds``. When the batch ends, `set_delays` gives each retry its delay.
    """

    def __init__(self, queue: MessageQueue, queue_url: str, *, queue_seconds: int) -> None:
        self._queue = queue
        self._queue_url = queue_url
        self._fifo = is_fifo(queue_url)
        self._queue_seconds = queue_seconds
        self._last_batch_was_quick = False

    def set_delays(self, deliveries: Sequence[Delivery], outcomes: Sequence[Outcome]) -> bool:
        """Hide each message for the delay that its outcome has, if any. Return whether SQS accepted every change."""
        changes = [
            VisibilityChange(delivery.receipt_handle, outcome.hide_seconds)
            for delivery, outcome in zip(deliveries, outcomes, strict=True)
            if outcome.hide_seconds is not None
        ]
        rejected = self._queue.change_visibility(self._queue_url, changes) if changes else None
        return not rejected

    def note_batch(self, seconds: float) -> None:
        """Remember how long a batch took, to predict the next one."""
        self._last_batch_was_quick = seconds < QUICK_SECONDS

    def shortens_at_once(self, deliveries: Sequence[Delivery], seconds: float) -> bool:
        """Return whether `shorten` would call SQS without waiting."""
        return self._timeout_for(deliveries, seconds) is not None and not self._is_likely_quick(deliveries)

    def shorten(
        self, deliveries: Sequence[Delivery], seconds: float, running: Sequence[Future[Any]], elapsed: float = 0.0
    ) -> None:
        """Shorten the messages' visibility timeout to fit an invocation of ``seconds``.

        ``running`` is the batch's work, which began ``elapsed`` seconds ago. A `GroupPool` has a future for each group,
        whose result is what it has left to do. A `Watcher` has one for the whole batch, which leaves nothing.

        The batch waits for this call on purpose. Otherwise, it could overwrite the delays from `set_delays`, or still
        be unfinished when Lambda freezes the process.
        """
        timeout = self._timeout_for(deliveries, seconds)
        if timeout is None:
            return
        if self._is_likely_quick(deliveries):
            done, late = wait(running, timeout=max(0.0, QUICK_SECONDS - elapsed))
            if not late and not any(future.exception() or future.result() for future in done):
                return  # the work has already ended, with no error and nothing left to do
        changes = [VisibilityChange(delivery.receipt_handle, timeout) for delivery in deliveries]
        self._queue.change_visibility(self._queue_url, changes)

    def _timeout_for(self, deliveries: Sequence[Delivery], remaining_seconds: float) -> int | None:
        """Return the timeout that fits this invocation, or None if it would gain little or take several SQS calls."""
        seconds = math.ceil(max(0.0, remaining_seconds)) + LEASE_SLACK_SECONDS
        is_worthwhile = len(deliveries) <= SQS_MAX_BATCH_ENTRIES and self._queue_seconds > MUCH_LONGER * seconds
        return seconds if is_worthwhile else None

    def _is_likely_quick(self, deliveries: Sequence[Delivery]) -> bool:
        """Return whether to postpone the call that shortens the visibility timeout by `QUICK_SECONDS`.

        If the process dies in that time, the messages come back after the queue's own timeout, 18 minutes by default.
        """
        first_deliveries = all(delivery.receive_count == 1 and not delivery.sent_back for delivery in deliveries)
        return self._last_batch_was_quick and first_deliveries and not self._fifo
