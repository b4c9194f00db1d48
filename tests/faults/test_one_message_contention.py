"""With one message in each invocation, every conflict is with another process, which shares no turns in memory."""

import pytest

from benchmarks import child
from benchmarks.contention.run import drain
from benchmarks.contention.workloads import CONTENDED
from benchmarks.stand import Stand
from tests.faults import one_message_functions
from tests.support.effort import EVERYTHING, effort

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def stand():
    with Stand() as stand:
        yield stand


@pytest.mark.parametrize("workload", CONTENDED if EVERYTHING else ["get-put", "transfers"])
def test_ten_processes_that_write_the_same_rows_get_the_right_total_without_dead_letters(stand, monkeypatch, workload):
    run = child.run
    monkeypatch.setattr(
        child, "run", lambda _, **options: run(f"{one_message_functions.__name__}:drain_here", **options)
    )
    messages = max(30, CONTENDED[workload].messages_for(effort(10, sample=1)))

    result = drain(stand, workload, "ten", messages=messages, limit_seconds=600)

    assert (result.left, result.dead_letters) == (0, 0)
    assert result.total == messages * CONTENDED[workload].keys_per_message
