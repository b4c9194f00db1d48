"""Workloads that rely on an example or on a row's format still do what their benchmarks describe."""

from benchmarks.figures import load_cost, outbox
from claim_check import Event
from claim_check.testing import run_batch


def test_files_share_a_total_only_in_the_second_handler_of_the_load_cost():
    files = [Event("Orders", tenant_id="t", message_id=name, payload=f"id,cents\n{name},5".encode()) for name in "ab"]
    results = (run_batch(handler, files) for handler in load_cost.handlers())
    totals = [{write.key["id"] for write in result.writes if write.table == "files"} for result in results]
    assert totals == [{"t#a", "t#b"}, {"t#all"}]


def test_the_outbox_recognizes_each_row_of_the_fake_table():
    store, keys = outbox.pending_in_dynamodb()
    assert keys
    assert sorted(store.rows(keys)) == sorted(keys)
