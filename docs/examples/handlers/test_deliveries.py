"""Test a handler with a crash, a duplicate, a late event, and two tenants."""

from claim_check import Event, Message, Table, Transaction
from claim_check.testing import run, run_batch

PLANS = Table("plans", partition_key="tenant")
COUNTERS = Table("counters", partition_key="tenant")


def count(message: Message, tx: Transaction) -> None:
    tx.update(COUNTERS, {"tenant": message.tenant_id}, "ADD uploads :one", values={":one": 1})


def test_a_crash_before_the_commit() -> None:
    result = run(count, crashes=1)
    assert (result.attempts, len(result.writes)) == (2, 1)


def test_a_duplicate() -> None:
    event = Event("Uploaded", tenant_id="acme", message_id="2026-07", payload=b"tea,2")
    (write,) = run_batch(count, [event, event]).writes
    assert (write.key, write.values) == ({"tenant": "acme"}, {":one": 1})


def keep_newest(message: Message, tx: Transaction) -> None:
    key, version = {"tenant": message.tenant_id}, message.json()["version"]
    plan = tx.get(PLANS, key)  # in a test, this finds what earlier events have put
    if plan is None or version >= plan["version"]:
        tx.put(PLANS, {**key, "version": version})


def test_a_late_event_and_a_second_tenant() -> None:
    events = [
        Event.json({"version": version}, event_type="Saved", tenant_id=tenant, message_id=f"plan-v{version}")
        for tenant, version in [("acme", 2), ("acme", 1), ("globex", 1)]
    ]
    plans = run_batch(keep_newest, events).rows("plans")
    assert plans == [{"tenant": "acme", "version": 2}, {"tenant": "globex", "version": 1}]
