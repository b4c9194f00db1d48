"""A transaction commits without the writes whose errors were caught, and says how many those are."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from claim_check import Table, TransactionLimit
from claim_check.testing import run, run_ingest
from tests.support.harness import Fakes
from tests.support.outbox_world import OutboxWorld

ROWS = Table("rows", partition_key="pk")


def put_all(keys, tx):
    with ThreadPoolExecutor(4) as pool:
        pool.map(lambda key: tx.put(ROWS, {"pk": f"confidential-{key}"}), keys)


@pytest.mark.parametrize(
    "keys, committed, text",
    [(range(150), 99, "out 51 writes, .*more than 99 writes"), ([1, 2, 1], 2, "out 1 write, .*one item twice")],
)
def test_the_run_helper_warns_when_a_handler_swallows_write_errors(keys, committed, text):
    with pytest.warns(RuntimeWarning, match=text) as warnings:
        result = run(lambda _, tx: put_all(keys, tx), crashes=1)
    assert (result.dead_lettered, len(result.rows(ROWS))) == (None, committed)
    assert [warning.filename for warning in warnings] == [__file__]


def test_caught_write_errors_are_logged_once_without_keys():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda _, tx: put_all(range(150), tx)))
    (line,) = world.telemetry.events("error")
    assert world.row(sent).state == "COMPLETED"
    assert "51 writes" in line
    assert "confidential" not in line


def test_a_warning_reports_how_many_appends_did_not_fit_in_the_transaction():
    def handle(_, tx):
        for _ in range(16):
            with suppress(TransactionLimit):
                tx.append(ROWS, {"pk": "list"}, "parts", ["x" * 300_000], most=100)

    with pytest.warns(RuntimeWarning, match="out 3 writes, .*bytes in one transaction"):
        run(handle)


def test_a_load_commits_every_write_even_if_the_handler_catches_limit_errors():
    assert len(run(lambda _, tx: tx.load(range(150), put_all)).rows(ROWS)) == 150


def test_a_failed_attempt_logs_only_the_handler_error_even_if_the_transaction_overflowed():
    def handle(_, tx):
        put_all(range(150), tx)
        raise KeyError

    world = Fakes()
    world.send()
    world.deliver(world.consumer(handle))
    (line,) = world.telemetry.events("error")
    assert "KeyError" in line


def test_a_warning_is_issued_when_an_s3_ingest_handler_swallows_transaction_write_errors():
    with pytest.warns(RuntimeWarning, match="out 51 writes"):
        run_ingest(lambda _, __, tx: put_all(range(150), tx), print, ("a", b""))


def test_an_outbox_transaction_logs_how_many_writes_were_dropped_for_exceeding_its_limit():
    world = OutboxWorld()
    with world.outbox().transaction() as tx:
        put_all(range(150), tx)
    (line,) = world.telemetry.events("error")
    assert "51 writes" in line
