"""Test a handler with several events, and with a crash."""

from claim_check import Event, Message, Table, Transaction
from claim_check.testing import run, run_batch

DOCUMENTS = Table("documents", partition_key="name")
COUNTERS = Table("counters", partition_key="tenant")


def handle(message: Message, tx: Transaction) -> None:
    tx.put(DOCUMENTS, {"name": message.domain_ref["name"], "text": message.text()})


def test_the_last_version_wins() -> None:
    versions = [  # a group_id makes the queue a FIFO queue
        Event("Saved", tenant_id="acme", payload=text, group_id="plan", domain_ref={"name": "plan"})
        for text in (b"draft", b"final")
    ]
    assert run_batch(handle, versions).rows("documents") == [{"name": "plan", "text": "final"}]


def test_a_crash_before_the_commit() -> None:
    result = run(handle, b"final", domain_ref={"name": "plan"}, crashes=1)
    assert (result.attempts, len(result.writes)) == (2, 1)


def count(message: Message, tx: Transaction) -> None:
    tx.update(COUNTERS, {"tenant": message.tenant_id}, "ADD documents :one", values={":one": 1})


def test_an_update() -> None:
    (write,) = run(count, tenant_id="acme").writes  # rows() has only what was put
    assert write.key == {"tenant": "acme"}
    assert (write.update, write.values) == ("ADD documents :one", {":one": 1})
