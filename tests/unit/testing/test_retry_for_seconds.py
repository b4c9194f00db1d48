"""`run` retries for as long as the pipeline would."""

from claim_check.testing import run


def fail_eight_times(message, _):
    if message.attempt <= 8:
        raise ConnectionError


def test_a_handler_is_retried_beyond_max_attempts_when_retry_for_seconds_is_set():
    assert run(fail_eight_times).attempts == 5
    assert run(fail_eight_times, retry_for_seconds=600).attempts == 9
