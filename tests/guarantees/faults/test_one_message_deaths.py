"""Lambda ends a process without running its ``with`` blocks, and starts the next one with the same temporary folder."""

import pytest

from claim_check.errors import ErrorCode
from claim_check.metrics import Metric
from tests.guarantees.faults import one_message_functions as functions
from tests.guarantees.faults.one_message_functions import drain

TIMEOUT_SECONDS = 4


@pytest.mark.parametrize("handler", [functions.time_out_once, functions.run_out_of_memory_once])
def test_a_dead_attempts_download_is_gone_before_the_next_handler_runs(handler):
    result = drain(handler, messages=3, processes=2, timeout=TIMEOUT_SECONDS).result
    assert (result.total, result.dead_letters) == (3, 0)
    assert result.deaths >= 3


def test_an_exit_after_quick_messages_is_logged_and_its_message_returns_soon():
    messages = functions.QUICK_MESSAGES + 1
    drained = drain(functions.exit_after_quick_messages, messages=messages, processes=1, timeout=TIMEOUT_SECONDS)
    assert (drained.result.total, drained.result.left) == (messages, 0)
    assert drained.result.deaths >= 1
    assert "SystemExit at one_message_functions.py:" in drained.log


@pytest.mark.parametrize("retry_for", [0, 1])
def test_a_handler_that_computes_forever_is_dead_lettered_once_and_counted(retry_for):
    drained = drain(
        functions.compute, messages=1, processes=2, timeout=TIMEOUT_SECONDS, max_attempts=1, retry_for_seconds=retry_for
    )
    assert (drained.result.dead_letters, drained.result.left) == (1, 0)
    assert drained.counts[Metric.DEAD_LETTERED] == 1
    assert drained.counts[ErrorCode.DEADLINE_EXCEEDED] + drained.counts[ErrorCode.HANDLER_CRASHED] >= 1
