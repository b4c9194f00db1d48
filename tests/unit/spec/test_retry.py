"""Retries are bounded, with backoff and jitter, and never past the deduplication interval."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.aws import session
from claim_check.errors import PublishError, Unavailable
from claim_check.messages.delivery import OutgoingMessage
from claim_check.publish.sending import send_all
from claim_check.runtime import DEDUPLICATION_SECONDS, LONGEST_CALL_SECONDS, Retry
from claim_check.testing.clock import ManualClock
from claim_check.testing.faults import Faults
from claim_check.testing.queue import InMemoryQueues


def test_delays_double_up_to_the_cap() -> None:
    clock = ManualClock()
    assert list(Retry(attempts=6, base=1, cap=4).tries(clock.runtime(random=lambda: 1.0))) == [1, 2, 3, 4, 5, 6]
    assert clock.sleeps == [1, 2, 4, 4, 4]


def test_jitter_shortens_a_delay_by_up_to_half() -> None:
    clock = ManualClock()
    list(Retry(attempts=3, base=1).tries(clock.runtime(random=lambda: 0.0)))
    assert clock.sleeps == [0.5, 1.0]


@given(
    attempts=st.integers(1, 1000),
    base=st.floats(0.01, 100),
    fraction=st.floats(0, 1, exclude_max=True),
    call=st.floats(0, LONGEST_CALL_SECONDS),
)
def test_retries_end_within_the_sqs_deduplication_interval(
    attempts: int, base: float, fraction: float, call: float
) -> None:
    clock = ManualClock()
    started = clock.monotonic()
    for number in Retry(attempts=attempts, base=base).tries(clock.runtime(random=lambda: fraction)):
        assert number <= attempts
        clock.advance(call)
    assert clock.monotonic() - started < DEDUPLICATION_SECONDS


def test_sdk_timeouts_fit_within_the_call_time_that_the_retry_budget_assumes() -> None:
    assert session.CALL_SECONDS <= LONGEST_CALL_SECONDS
    config = session.config_for("sqs")
    retries = config.retries  # type: ignore[attr-defined]
    timeouts = config.connect_timeout + config.read_timeout  # type: ignore[attr-defined]
    assert retries == {"mode": "standard", "total_max_attempts": session.SDK_ATTEMPTS}
    assert pytest.approx(session.SDK_ATTEMPTS * timeouts + 3) == session.CALL_SECONDS


def test_an_access_denied_error_is_retried_when_an_earlier_send_may_have_succeeded() -> None:
    """The message may have been sent: a caller that takes it for refused would send another."""
    clock, faults = ManualClock(), Faults()
    queue = InMemoryQueues(clock, faults=faults)
    queue.create("https://sqs/0/orders", visibility_timeout=30)
    faults.fail("send_batch", Unavailable("the answer was lost"), when="after")
    faults.fail("send_batch", PublishError("AccessDenied"), skip=1, times=10)
    message = OutgoingMessage(body="{}", attributes={})
    (result,) = send_all(queue, "https://sqs/0/orders", [message], retry=Retry(attempts=3), runtime=clock.runtime())
    assert (result.sqs_message_id, result.error_code, result.sender_fault) == (None, "AccessDenied", False)
    assert faults.count("send_batch") == 3
