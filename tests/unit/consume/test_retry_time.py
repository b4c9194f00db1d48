"""``retry_for``: when the retries of a message end, and what starts their time again."""

import itertools
from typing import Any

import pytest

from claim_check.errors import ConsumeError, ErrorCode, PermanentError, RetryLater
from claim_check.metrics import Metric
from claim_check.testing.clock import START
from tests.support import ingest_world
from tests.support.harness import Fakes
from tests.support.number_loads import assert_loaded, loader, save
from tests.support.outages import LONGEST, SHORTEST, Outage, poll_until_empty

RETRY_FOR = 600
FOREVER = 10**9


def run(world: Fakes, handler: Any, *, fraction: float = SHORTEST, **settings: Any) -> None:
    consumer = world.consumer(handler, random=lambda: fraction, **{"retry_for_seconds": RETRY_FOR, **settings})
    poll_until_empty(world, consumer)


def times_of(error: Exception, **settings: Any) -> list[float]:
    """When a handler that always raises this is called."""
    world = Fakes()
    world.send()
    times = []

    def handle(*_: object) -> None:
        times.append(world.clock.now() - START)
        raise error

    run(world, handle, **settings)
    assert len(world.dead_lettered()) == 1
    return times


@pytest.mark.parametrize("fraction", [SHORTEST, 0.5, LONGEST])
def test_the_last_attempt_runs_right_after_retry_for_elapses(fraction: float) -> None:
    times = times_of(ValueError(), fraction=fraction)
    assert times[-2] <= RETRY_FOR < times[-1] <= RETRY_FOR + 1


def test_a_permanent_error_fails_at_once() -> None:
    assert times_of(PermanentError()) == [0]


def test_an_errors_own_attempt_limit_overrides_retry_for() -> None:
    class TwiceError(ConsumeError):
        attempt_limit = 2

    assert len(times_of(TwiceError())) == 2


def test_a_message_gets_all_of_its_attempts_even_after_the_retry_period_ends() -> None:
    assert len(times_of(ValueError(), retry_for_seconds=1, max_attempts=7)) == 7


def test_a_requested_retry_delay_is_honored_even_when_it_exceeds_the_retry_period() -> None:
    assert times_of(RetryLater("429", seconds=3600), max_attempts=2) == [0, 3600]


def test_a_short_retry_after_is_honored_until_max_attempts_and_then_backoff_applies() -> None:
    times = times_of(RetryLater("429", seconds=1))
    assert [b - a for a, b in itertools.pairwise(times)][:7] == [1, 1, 1, 1, 16, 32, 64]


def test_an_attempt_that_starts_before_retry_for_elapses_is_never_the_last() -> None:
    world = Fakes()
    sent = world.send()
    outage = Outage(world, "dependency", 20)

    def slow(message: Any, tx: Any) -> None:
        try:
            outage.handle(message, tx)
        finally:
            world.clock.advance(30 if len(outage.attempts) == 2 else 0)

    run(world, slow, retry_for_seconds=20, max_attempts=1)
    assert world.effects(sent) == 1


def test_a_message_is_retried_when_a_crash_is_detected_after_the_retry_period_ends() -> None:
    world = Fakes()
    sent = world.send()
    outage = Outage(world, "dependency", RETRY_FOR)

    def fail_then_crash(message: Any, tx: Any) -> None:
        outage.kind = "crash" if len(outage.attempts) >= 5 else "dependency"
        outage.handle(message, tx)

    run(world, fail_then_crash)
    assert world.effects(sent) == 1


def test_the_retry_window_starts_when_the_first_attempt_fails() -> None:
    world = Fakes()
    sent = world.send()
    outage = Outage(world, "dependency", 40 + RETRY_FOR)

    def slow_at_first(message: Any, tx: Any) -> None:
        world.clock.advance(0 if outage.attempts else 40)
        outage.handle(message, tx)

    run(world, slow_at_first)
    assert world.effects(sent) == 1


def test_duplicates_do_not_shorten_the_retry_window() -> None:
    world = Fakes()
    sent = world.send()
    for _ in range(9):
        world.send(sent.envelope)
    run(world, Outage(world, "dependency", RETRY_FOR).handle)
    assert (world.effects(sent), world.dead_lettered()) == (1, [])


def test_a_message_that_always_crashes_backs_off_and_is_dead_lettered_with_its_reason() -> None:
    world = Fakes()
    sent = world.send()
    outage = Outage(world, "crash", FOREVER)
    run(world, outage.handle, retry_for_seconds=3600, visibility_seconds=360)
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.HANDLER_CRASHED)]
    assert outage.attempts[-1] > START + 3600
    assert world.row(sent).attempts_spent == len(outage.attempts) < 20


@pytest.mark.parametrize("kind", ["dependency", "crash"])
def test_a_redrive_restarts_the_retry_window(kind: str) -> None:
    world = Fakes()
    sent = world.send()
    run(world, Outage(world, kind, FOREVER).handle, visibility_seconds=360)
    world.clock.advance(3600)
    assert len(world.redrive()) == 1
    world.clock.advance(3600)
    run(world, Outage(world, kind, RETRY_FOR).handle, visibility_seconds=360)
    assert world.effects(sent) == 1


def test_redriving_a_message_that_sqs_dead_lettered_restarts_the_retry_window() -> None:
    world = Fakes()
    sent = world.send()
    world.seed_row(sent, "FAILED", attempts=9, last_code="HandlerFailed", first_seen_at=START - 86_400)
    run(world, Outage(world, "dependency", RETRY_FOR).handle)
    assert world.effects(sent) == 1


def test_load_progress_restarts_the_retry_window() -> None:
    world = Fakes()
    world.send()
    outages: dict[int, Outage] = {}

    def apply(numbers: Any, tx: Any) -> None:
        outages.setdefault(numbers[0] // 10, Outage(world, "dependency", RETRY_FOR)).strike()
        save(numbers, tx)

    run(world, loader(30, apply, size=10))
    assert_loaded(world.table.applied, 30)
    assert world.clock.now() > START + 3 * RETRY_FOR


def test_a_fifo_group_counts_as_blocked_only_after_retry_for_elapses() -> None:
    world = Fakes(fifo=True)
    sent = world.send()
    run(world, Outage(world, "dependency", RETRY_FOR).handle, dead_letter=False)
    assert Metric.GROUP_BLOCKED not in world.telemetry.counts
    world.send()
    run(world, Outage(world, "dependency", 2 * RETRY_FOR).handle, dead_letter=False)
    assert world.telemetry.counts[Metric.GROUP_BLOCKED] > 0
    assert world.effects(sent) == 1


def test_each_failure_reports_the_time_since_the_first_failure() -> None:
    world = Fakes()
    world.send()
    outage = Outage(world, "dependency", FOREVER)
    run(world, outage.handle)
    reported = [batch[Metric.FAILING_FOR] for batch in world.telemetry.flushed if Metric.FAILING_FOR in batch]
    assert reported == [moment - START for moment in outage.attempts]


@pytest.mark.parametrize("error", [ValueError, PermanentError], ids=["retry", "dead letter"])
def test_a_failure_after_a_takeover_counts_only_as_a_lost_lease(error: type[Exception]) -> None:
    world = Fakes()
    sent = world.send()

    def freeze_and_fail(*_: object) -> None:
        world.clock.advance(1000)
        world.seed_row(sent, "COMPLETED", owner="another consumer", attempts=2)
        raise error

    world.deliver(world.consumer(freeze_and_fail, retry_for_seconds=7200), remaining=5000)
    assert world.telemetry.counts[Metric.LOST_LEASE] == 1
    assert Metric.FAILING_FOR not in world.telemetry.counts


def test_an_ingester_dead_letters_a_message_after_retry_for_elapses() -> None:
    world: Any = ingest_world.IngestWorld()
    world.notify(world.bucket.put("key", b"content"))
    outage = Outage(world, "dependency", FOREVER)
    poll_until_empty(world, world.ingester(lambda *_: outage.strike(), retry_for_seconds=RETRY_FOR))
    assert outage.attempts[-1] == START + RETRY_FOR + 1
    assert len(world.queue.messages(ingest_world.DLQ)) == 1
