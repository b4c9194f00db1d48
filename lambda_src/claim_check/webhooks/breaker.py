"""An endpoint's circuit breaker, which decides which delivery may be sent and how long the others wait.

The breaker opens after five consecutive failures. Deliveries are then sent one at a time. The delivery with the fewest
attempts goes first, and the newest wins a tie. This order stops a few events that always fail from keeping a healthy
endpoint paused.

A delivery's first attempt bypasses an open breaker, because a new event shows whether the endpoint is down or only
fails on certain events. First attempts do wait after a 429 response. They also wait after a timeout, because a request
that hangs ties up a Lambda invocation.

The breaker stays open for 30 seconds, and then lets one *probe* through. That would limit a rate-limited endpoint to a
few deliveries a minute, because each success releases the backlog, which opens the breaker again. So after 429
responses, the first probe comes within a second. Each probe uses an attempt, so custom delays, which may allow only a
few attempts, keep the 30 seconds.
"""

from dataclasses import replace
from http import HTTPStatus
from typing import Final

from claim_check.spec.limits import SQS_MAX_RECEIVE_COUNT
from claim_check.webhooks.endpoints import FAILURES, OPEN_SECONDS, Endpoint, EndpointTable
from claim_check.webhooks.https import TIMEOUT, TIMEOUT_SECONDS, Answer

MAX_PAUSE_SECONDS: Final = 120.0
"""The longest that a delivery waits at a time for a paused endpoint, unless its retry period is very long."""

_PAUSES_PER_SCHEDULE: Final = SQS_MAX_RECEIVE_COUNT // 2
"""The most waits to plan for in a retry period. Each uses a receive, and SQS mustn't dead-letter the delivery early."""

RESERVED_SECONDS: Final = 30.0
"""How long a turn is kept for the delivery that has reserved it."""

_THROTTLED_SECONDS: Final = 1.0
"""How long the breaker first stays open after 429 responses."""

_RECORD_EVERY_SECONDS: Final = 60.0
"""How often a healthy endpoint's success is written to the table, at most."""

_LATEST_MILLISECOND: Final = 10**15 - 1
"""A time later than any real one. Ranks subtract from it, so they have a fixed width and the newest sorts first."""


class Breaker:
    """An endpoint's circuit breaker, as seen by one delivery attempt. Times are in epoch seconds."""

    def __init__(
        self,
        table: EndpointTable,
        endpoint: Endpoint,
        *,
        delivery_id: str,
        attempt: int,
        published_at: float,
        schedule_seconds: float = 0,
        probes_early: bool = False,
    ) -> None:
        self._table = table
        self._endpoint = endpoint
        self._published_at = published_at
        self._longest_pause = max(MAX_PAUSE_SECONDS, schedule_seconds / _PAUSES_PER_SCHEDULE)
        self._rank = f"{attempt:06}#{_LATEST_MILLISECOND - int(published_at * 1000):015}#{delivery_id}"
        self._probes_early = probes_early
        self._needs_turn = _needs_turn(endpoint, attempt)

    def pause(self, now: float, *, random: float = 0.5) -> float:
        """Return the seconds to wait, or 0 if the delivery may be sent now. ``random`` is between 0 and 1."""
        if not self._needs_turn:
            return 0.0
        endpoint = self._endpoint
        is_next = endpoint.next_rank is None or self._rank <= endpoint.next_rank
        if now >= endpoint.open_until + (0 if is_next else RESERVED_SECONDS):
            has_turn = self._table.take_turn(endpoint, until=now + TIMEOUT_SECONDS)
            return 0.0 if has_turn else self._at_least(1.0, now)
        if not endpoint.failures:  # wait as long as the previous request has been running
            return self._at_least(now + TIMEOUT_SECONDS - endpoint.open_until, now)
        if not is_next and self._probes_early and _is_throttled(endpoint):
            # Without jitter, a burst's deliveries keep coming back together, and the endpoint takes only a few of them.
            return self._at_least(_doubled_pause(endpoint), now) * (0.75 + random / 2)
        if not is_next:
            return self._at_least(OPEN_SECONDS, now)
        if self._rank != endpoint.next_rank:
            self._table.reserve_turn(endpoint, self._rank)
        return max(1.0, endpoint.open_until - now)

    def mark_slow(self) -> None:
        self._endpoint = replace(self._endpoint, last_answer=TIMEOUT)
        self._table.mark_slow(self._endpoint)

    def record(self, answer: Answer, now: float) -> None:
        """Record a response. Consecutive retryable failures open the breaker, and any other response closes it."""
        endpoint = self._endpoint
        if answer.accepted or answer.is_final:
            if endpoint.failures or _may_hang(endpoint) or now - endpoint.answered_at > _RECORD_EVERY_SECONDS:
                self._table.record_success(endpoint, answer.text, now=now)
            return
        seconds = self._open_seconds(answer)
        self._table.record_failure(endpoint, answer.text, now=now, open_until=now + seconds if seconds else None)

    def _open_seconds(self, answer: Answer) -> float | None:
        """Return how long the next probe must wait after this failure, or None to leave its time as it is."""
        endpoint = self._endpoint
        was_open = endpoint.failures >= FAILURES
        if was_open and not self._needs_turn:
            return None
        if answer.status == HTTPStatus.TOO_MANY_REQUESTS and self._probes_early:
            # Concurrent deliveries read the same count. Any of them may be the fifth, and the count isn't of probes.
            doubled = _doubled_pause(endpoint) if was_open else 0.0
            return min(max(_THROTTLED_SECONDS, doubled, answer.retry_after or 0.0), OPEN_SECONDS)
        return OPEN_SECONDS if endpoint.failures + 1 >= FAILURES else None

    def _at_least(self, seconds: float, now: float) -> float:
        """Return a delay of at least ``seconds`` that grows with the delivery's age."""
        return max(1.0, seconds, min((now - self._published_at) / 4, self._longest_pause))


def _needs_turn(endpoint: Endpoint, attempt: int) -> bool:
    """Return whether an attempt must wait for the breaker. The module's docstring says why."""
    if _may_hang(endpoint):
        return True
    return endpoint.failures >= FAILURES and (attempt > 1 or _is_throttled(endpoint))


def _doubled_pause(endpoint: Endpoint) -> float:
    return min(2 * (endpoint.open_until - endpoint.answered_at), OPEN_SECONDS)


def _is_throttled(endpoint: Endpoint) -> bool:
    return endpoint.last_answer == str(HTTPStatus.TOO_MANY_REQUESTS.value)


def _may_hang(endpoint: Endpoint) -> bool:
    """Return whether an endpoint is untried or has timed out, so that requests could tie up every invocation."""
    return endpoint.last_answer in {None, TIMEOUT}
