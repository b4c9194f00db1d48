"""Outages in fake time, and Lambda's poller, which keeps invoking a consumer through them."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from claim_check.consume.consumer import Consumer
from claim_check.errors import AccessDenied, RetryLater, Unavailable
from claim_check.testing.faults import Crash
from tests.support.harness import Fakes, documents

SHORTEST, LONGEST = 0.0, 0.999
"""The extremes of the jitter."""

_HANDLER_ERRORS: dict[str, Callable[[], BaseException]] = {
    "dependency": ConnectionError,
    "retry-after": lambda: RetryLater("429", seconds="1"),
    "access denied": lambda: AccessDenied("403"),
    "s3": lambda: Unavailable("503"),
    "crash": Crash,
}
KINDS = (*_HANDLER_ERRORS, "timeout", "inbox", "inbox after the gate")


class Outage:
    """An outage that starts now. Use `handle` as the handler of an affected consumer."""

    def __init__(self, world: Fakes, kind: str, seconds: float, *, timeout: float = 60) -> None:
        """``timeout`` is how long a call hangs in an outage of that kind."""
        self.world, self.kind, self.timeout = world, kind, timeout
        self.ends_at = world.clock.now() + seconds
        self.attempts: list[float] = []
        if kind == "inbox":
            world.faults.on("take", self._fail_inbox, times=10**6)
        if kind == "inbox after the gate":
            for call in ("replace", "complete"):
                world.faults.on(call, self._fail_inbox, times=10**6)

    def _fail_inbox(self) -> None:
        if self.world.clock.now() <= self.ends_at:
            raise Unavailable("the inbox is down")

    def strike(self) -> None:
        """Simulate a call to the failing dependency."""
        self.attempts.append(self.world.clock.now())
        if self.world.clock.now() > self.ends_at:
            return
        if self.kind == "timeout":
            self.world.clock.advance(self.timeout)
        elif self.kind in _HANDLER_ERRORS:
            error = _HANDLER_ERRORS[self.kind]()
            raise error

    def handle(self, message: Any, tx: Any) -> None:
        self.strike()
        documents(message, tx)


def poll_until_empty(world: Any, consumer: Consumer, *, timeout: float = 60) -> None:
    """Deliver the messages of a `Fakes` or an `IngestWorld` as soon as they are visible."""
    queue, url = world.queue, consumer.queue_url
    for _ in range(3000):
        event = queue.lambda_event(url)
        waiting = queue.messages(url)
        if not waiting:
            return
        if event["Records"]:
            with suppress(Crash):
                queue.apply(url, event, consumer.handle_lambda(event, remaining_seconds=timeout))
            continue
        now = world.clock.now()
        world.clock.advance(min(one.visible_at for one in waiting if one.visible_at > now) - now)
    raise AssertionError("the queue does not become empty")
