"""With one message in each invocation, every conflict is with another process, which shares no turns in memory."""

import pytest

from claim_check.errors import ErrorCode
from claim_check.metrics import Metric
from tests.guarantees.faults import one_message_functions as functions
from tests.support.benchmark_code import CONTENDED, Stand, drain
from tests.support.effort import EVERYTHING, effort

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def stand():
    with Stand() as stand:
        yield stand


@pytest.mark.parametrize("workload", CONTENDED if EVERYTHING else ["get-put", "transfers"])
def test_ten_processes_that_write_the_same_rows_get_the_right_total_without_dead_letters(stand, workload):
    messages = max(30, CONTENDED[workload].messages_for(effort(10, sample=1)))

    result = drain(stand, workload, "one-message-ten", messages=messages, limit_seconds=600)

    assert (result.left, result.dead_letters) == (0, 0)
    assert result.total == messages * CONTENDED[workload].keys_per_message


def test_slow_handlers_that_keep_losing_to_quick_ones_are_not_dead_lettered():
    drained = functions.drain(
        functions.slow_among_quick, messages=150, processes=functions.COMPETING_PROCESSES, max_attempts=1
    )
    assert (drained.result.total, drained.result.dead_letters) == (150, 0)
    assert drained.counts[Metric.RETRIED] > 0


def test_commits_that_overlap_on_one_item_do_not_count_as_an_outage():
    drained = functions.drain(functions.add, messages=200, processes=10)
    assert (drained.result.total, drained.counts[Metric.PROCESSED]) == (200, 200)
    assert "the commit is repeated" in drained.log
    assert drained.counts[ErrorCode.UNAVAILABLE] == 0
