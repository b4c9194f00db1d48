"""The ordering guide's recipe keeps the newest value in each store."""

import json
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.testing import run
from tests.support.examples import load
from tests.support.sql_loads import url_with_empty_table
from tests.support.tables import create_table

pytestmark = pytest.mark.integration

NOON = datetime(2026, 7, 6, 12, tzinfo=UTC)


@pytest.fixture
def in_dynamodb(clients, monkeypatch):
    table, client = create_table(clients), clients.dynamodb
    monkeypatch.setenv("CUSTOMERS_TABLE", table)
    example = load("handlers/keep_newest.py")
    client.put_item(TableName=table, Item=to_dynamodb({"pk": "tenant-1#a", "email": "unversioned"}))
    return SimpleNamespace(
        handle=example.handle,
        delete=example.handle_deletion,
        handle_by_time=example.handle_by_time,
        options={"dynamodb": client},
        emails=lambda: [from_dynamodb(item).get("email") for item in client.scan(TableName=table)["Items"]],
    )


@pytest.fixture
def in_postgres(database):
    example, url = load("postgres/keep_newest.py"), url_with_empty_table(database)
    database.execute(f"DROP TABLE IF EXISTS customer; {example.SCHEMA}".encode())
    database.execute(b"INSERT INTO customer (tenant, id, email) VALUES ('tenant-1', 'a', 'unversioned')")
    return SimpleNamespace(
        handle=example.handle,
        delete=example.handle_deletion,
        options={"database": url},
        emails=lambda: [email for (email,) in database.execute(b"SELECT email FROM customer")],
    )


@pytest.mark.parametrize("name", ["in_dynamodb", "in_postgres"])
def test_only_a_lower_version_is_skipped(request, name):
    store = request.getfixturevalue(name)
    for version, email, expected in [
        (2, "new", "new"),
        (1, "late", "new"),
        (2, "repaired", "repaired"),
        ("9", "nine", "nine"),
        ("10", "ten", "ten"),
        (11, None, None),
        (10, "ten", None),
    ]:
        payload = json.dumps({"id": "a", "version": version, "email": email}).encode()
        assert run(store.handle, payload, **store.options).error is None
        assert store.emails() == [expected]


@pytest.mark.parametrize("name", ["in_dynamodb", "in_postgres"])
def test_a_late_message_neither_restores_a_deleted_item_nor_deletes_a_newer_one(request, name):
    store = request.getfixturevalue(name)
    for handler, version, expected in [
        (store.delete, 2, None),
        (store.handle, 1, None),
        (store.handle, 2, None),
        (store.handle, 3, "new"),
        (store.delete, 2, "new"),
        (store.delete, 3, None),
        (store.handle, 3, None),
    ]:
        payload = json.dumps({"id": "a", "version": version, "email": "new"}).encode()
        assert run(handler, payload, **store.options).error is None
        assert store.emails() == [expected]


@pytest.mark.parametrize("name", ["in_dynamodb", "in_postgres"])
def test_a_customer_needs_an_id_which_can_be_zero(request, name):
    store = request.getfixturevalue(name)
    for customer_id, is_rejected in [("", True), (None, True), (0, False)]:
        payload = json.dumps({"id": customer_id, "version": 1, "email": "new"}).encode()
        for handler in (store.handle, store.delete):
            assert bool(run(handler, payload, max_attempts=1, **store.options).dead_lettered) == is_rejected
        assert len(store.emails()) == (1 if is_rejected else 2)


def test_times_order_two_changes_within_one_second(in_dynamodb):
    store = in_dynamodb
    assert run(store.handle_by_time, b'{"id": "a"}', **store.options).dead_lettered == "InvalidPayload"
    for microseconds, email, expected in [(2, "new", "new"), (1, "late", "new"), (3, "newer", "newer")]:
        payload = json.dumps({"id": "a", "email": email}).encode()
        occurred_at = NOON + timedelta(microseconds=microseconds)
        assert run(store.handle_by_time, payload, occurred_at=occurred_at, **store.options).error is None
        assert store.emails() == [expected]


@pytest.mark.parametrize("emails", [("red", "blue"), ("blue", "red")])
def test_the_change_that_is_processed_last_wins_a_tie(in_dynamodb, emails):
    for email in emails:
        payload = json.dumps({"id": "a", "email": email}).encode()
        assert run(in_dynamodb.handle_by_time, payload, occurred_at=NOON, **in_dynamodb.options).error is None
    assert in_dynamodb.emails() == [emails[-1]]


@pytest.mark.parametrize("order", [("handle_by_time", "delete"), ("delete", "handle_by_time")])
def test_a_deletion_wins_a_tie_in_either_order(in_dynamodb, order):
    payload = json.dumps({"id": "a", "email": "red", "version": int(NOON.timestamp()) * 1_000_000}).encode()
    for name in order:
        assert run(getattr(in_dynamodb, name), payload, occurred_at=NOON, **in_dynamodb.options).error is None
    assert in_dynamodb.emails() == [None]
