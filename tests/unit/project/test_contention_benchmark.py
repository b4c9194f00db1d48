"""The contention benchmark: its stand-ins behave as AWS does, and it reports slow, stalled, and wrong runs."""

import threading
from dataclasses import asdict, replace

import pytest

from benchmarks import child
from benchmarks.contention import tables as tables_module
from benchmarks.contention.comparison import Comparison
from benchmarks.contention.queue import Queue
from benchmarks.contention.run import Result, drain
from benchmarks.contention.tables import Tables
from benchmarks.figure import BenchmarkError
from benchmarks.figures.contention import figures_of
from benchmarks.stand import Stand
from claim_check.spec.backoff import MIN_RECEIVE_COUNT

DRAINED = Result(seconds=10, messages=9, left=0, calls=9, failed_deliveries=0, dead_letters=0, write_units=0, total=9)
ADD = {
    "TableName": "totals",
    "Key": {"pk": {"S": "all"}},
    "UpdateExpression": "ADD amount :n",
    "ExpressionAttributeValues": {":n": {"N": "1"}},
}


def figures_with(workload, **changes):
    """Return the figures of a quick run, and of one with these changes."""
    results = (replace(DRAINED, seconds=2), replace(DRAINED, **changes))
    return list(figures_of([Comparison(workload, "four", result, DRAINED) for result in results]))


@pytest.mark.parametrize(
    "workload, changes, missed, broken",
    [
        ("get-put", {"seconds": 15}, 0, 0),
        ("get-put", {"seconds": 20}, 1, 0),
        ("get-put", {"seconds": 21}, 1, 1),
        ("get-put", {"left": 1}, 1, 1),
        ("get-put", {"dead_letters": 1}, 1, 1),
        ("rare-dynamodb", {"seconds": 10}, 1, 1),
    ],
)
def test_a_run_fails_beyond_its_limit_or_with_unprocessed_messages(workload, changes, missed, broken):
    figures = figures_with(workload, **changes)
    assert (sum(not one.passed for one in figures), sum(one.fails_the_run for one in figures)) == (missed, broken)


def test_the_page_shows_the_worst_run():
    assert [row.ratio for figure in figures_with("get-put", seconds=18) for row in figure.rows] == [1.8]


@pytest.mark.parametrize("total", [8, 10])
def test_a_wrong_total_is_an_error(monkeypatch, total):
    monkeypatch.setattr(child, "run", lambda *_, **__: asdict(replace(DRAINED, total=total)))
    with pytest.raises(BenchmarkError, match=f"{total}, not to 9"):
        drain(Stand(), "get-put", "lambda", messages=9, limit_seconds=1)


def test_a_message_returns_after_its_delay_until_the_redrive_policy_moves_it():
    queue = Queue(["body"])
    for count in range(1, MIN_RECEIVE_COUNT + 1):
        [message] = queue.receive(10, 1000, wait_seconds=0)
        assert message["Attributes"]["ApproximateReceiveCount"] == str(count)
        assert queue.receive(10, 1000, wait_seconds=0) == []
        entry = {"Id": "0", "ReceiptHandle": message["ReceiptHandle"], "VisibilityTimeout": 0}
        queue.answer("ChangeMessageVisibilityBatch", {"Entries": [entry]})
    assert queue.receive(10, 1000, wait_seconds=0) == []
    assert (queue.left, queue.dead_letters, queue.failed_deliveries) == (0, 1, MIN_RECEIVE_COUNT - 1)


def test_an_overlapping_transaction_is_canceled_and_still_billed(monkeypatch):
    tables = Tables(0)
    request = {"TransactItems": [{"Update": ADD}]}
    responses = []
    first = threading.Lock()

    class Time:
        @staticmethod
        def sleep(_):
            if first.acquire(blocking=False):
                responses.append(tables.answer("TransactWriteItems", request))

    monkeypatch.setattr(tables_module, "time", Time)
    assert tables.answer("TransactWriteItems", request) == {}
    assert [response["CancellationReasons"] for response in responses] == [[{"Code": "TransactionConflict"}]]
    assert (tables.total("totals", "amount"), tables.write_units) == (1, 4)


@pytest.mark.slow
@pytest.mark.integration
@pytest.mark.parametrize("workload, setting", [("get-put", "four"), ("serializable", "worker")])
def test_competing_consumers_drain_a_backlog(workload, setting):
    with Stand() as stand:
        result = drain(stand, workload, setting, messages=12, limit_seconds=120)
    assert (result.left, result.dead_letters, result.total) == (0, 0, 12)


@pytest.mark.slow
def test_a_run_ends_at_its_time_limit():
    assert drain(Stand(), "get-put", "lambda", messages=500, limit_seconds=0).left > 0
