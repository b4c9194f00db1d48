"""One process doesn't send two transactions for the same item at once."""

import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from claim_check.dynamodb import client
from claim_check.dynamodb.client import transact
from claim_check.dynamodb.writes import TableWrite
from claim_check.ingest.ledger import LedgerRow
from claim_check.ingest.table import DynamoDbLedger
from tests.support.worker_world import PATIENCE_SECONDS


def send(request, *keys):
    writes = [TableWrite(action="Delete", table="totals", key={"pk": key}) for key in keys]
    return transact(SimpleNamespace(transact_write_items=lambda **_: request()), writes, token="-".join(keys))


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(client, "_MAX_WAIT_SECONDS", 10 * PATIENCE_SECONDS)


@pytest.mark.usefixtures("patient")
def test_transactions_that_share_an_item_never_overlap():
    in_use = threading.Lock()
    all_ready = threading.Barrier(10, timeout=PATIENCE_SECONDS)

    def request():
        assert in_use.acquire(blocking=False)
        threading.Event().wait(0.005)  # the request's latency
        in_use.release()

    def commit(number):
        all_ready.wait()
        return send(request, f"own-{number}", "total")

    with ThreadPoolExecutor(10) as pool:
        assert list(pool.map(commit, range(10))) == [None] * 10


@pytest.mark.usefixtures("patient")
def test_transactions_for_different_items_are_sent_together():
    all_sent = threading.Barrier(10, timeout=PATIENCE_SECONDS)
    with ThreadPoolExecutor(10) as pool:
        assert list(pool.map(lambda number: send(all_sent.wait, f"own-{number}"), range(10))) == [None] * 10


def test_a_hung_request_does_not_block_its_item():
    both_sent = threading.Barrier(2, timeout=PATIENCE_SECONDS)
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(lambda _: send(both_sent.wait, "total"), range(2))) == [None, None]


@pytest.mark.usefixtures("patient")
def test_a_failed_request_frees_its_items():
    with pytest.raises(ZeroDivisionError):
        send(lambda: 1 / 0, "total")
    assert send(lambda: None, "total") is None


@pytest.mark.usefixtures("patient")
def test_an_ingest_commits_different_objects_together():
    both_sent = threading.Barrier(2, timeout=PATIENCE_SECONDS)
    ledger = DynamoDbLedger(SimpleNamespace(transact_write_items=lambda **_: both_sent.wait()), "ledger")

    def commit(key):
        row = LedgerRow(bucket="b", key=key, state="PRESENT", revision=key)
        return ledger.write(row, seen=None, writes=[TableWrite(action="Delete", table="files", key={"pk": key})])

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(commit, "ab")) == [None, None]
