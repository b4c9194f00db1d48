"""The handlers of the Orders, Wallet, and Evidence examples, against tables on the emulator."""

import hashlib
import json
import uuid

import pytest

from claim_check import Table
from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.testing import run, run_batch
from claim_check_examples import evidence, orders, wallet

TENANT = "tenant-1"


class Rows:
    """An example's table."""

    def __init__(self, client):
        self.client = client
        self.name = f"example-{uuid.uuid4()}"
        client.create_table(
            TableName=self.name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("pk", "sk")],
        )

    def put(self, **item):
        self.client.put_item(TableName=self.name, Item=to_dynamodb(item))

    def column(self, name):
        """Return an attribute of every row, by sort key."""
        items = [from_dynamodb(item) for item in self.client.scan(TableName=self.name)["Items"]]
        assert len({item["pk"] for item in items}) <= 1
        return {item["sk"]: item.get(name) for item in items}


@pytest.fixture
def rows(clients, monkeypatch):
    rows = Rows(clients.dynamodb)
    table = Table(rows.name, partition_key="pk", sort_key="sk")
    monkeypatch.setenv(evidence.EVIDENCE_TABLE, rows.name)
    monkeypatch.setattr(wallet, "_wallet", lambda: table)
    monkeypatch.setattr(orders, "_orders", lambda: table)
    monkeypatch.setattr(orders, "_client", lambda: clients.dynamodb)
    return rows


# --- Orders ---------------------------------------------------------------------------------------------------------


def order_of(cents, order_id="o-1"):
    lines = [{"sku": "tea", "count": 2, "cents": cents / 2}]
    return {"tenantId": TENANT, "orderId": order_id, "customer": "c-1", "lines": lines, "note": ""}


def invoice(rows, order, **fields):
    event = {"event_type": "OrderPlaced", "message_id": "OrderPlaced-o-1", "domain_ref": {"orderId": "o-1"}, **fields}
    payload = json.dumps(order).encode()
    return run(orders.router, payload, content_type="application/json", dynamodb=rows.client, **event)


def test_a_small_order_that_was_placed_is_invoiced(rows):
    rows.put(pk="tenant-1#o-1", sk="order", cents=700)
    assert invoice(rows, order_of(700)).dead_lettered is None
    assert rows.column("cents") == {"order": 700, "invoice": 700}


@pytest.mark.parametrize(
    "order, fields",
    [
        (order_of(2), {}),
        (order_of(2), {"message_id": "another-event"}),
        (order_of(2), {"sensitive": True}),
        (order_of(2), {"domain_ref": {"orderId": "unknown"}}),
    ],
    ids=["same ID", "another ID", "in S3", "wrong reference"],
)
def test_an_order_that_differs_from_its_row_is_not_invoiced(rows, order, fields):
    rows.put(pk="tenant-1#o-1", sk="order", cents=700)
    assert invoice(rows, order, **fields).dead_lettered == "ClaimMismatch"
    assert rows.column("cents") == {"order": 700}


def test_an_order_that_was_published_without_a_row_is_invoiced(rows):
    assert invoice(rows, order_of(700)).dead_lettered is None
    assert rows.column("cents") == {"invoice": 700}


@pytest.mark.parametrize("paid, expected", [([], {"reminder"}), (["payment"], {"payment"})], ids=["unpaid", "paid"])
def test_only_an_unpaid_order_gets_a_reminder(rows, paid, expected):
    for sort_key in paid:
        rows.put(pk="tenant-1#o-1", sk=sort_key)
    assert run_batch(orders.router, [orders.payment_due(order_of(700))], dynamodb=rows.client).dead_lettered is None
    assert rows.column("pk").keys() == expected


# --- Wallet ---------------------------------------------------------------------------------------------------------


def move(rows, cents, handler=wallet.handle):
    payload = json.dumps({"account": "a-1", "cents": cents}).encode()
    return run(handler, payload, dynamodb=rows.client, max_attempts=1)


def test_a_movement_continues_from_the_stored_balance(rows):
    rows.put(pk="tenant-1#a-1", sk="balance", cents=100, movements=7)
    move(rows, -30)
    assert rows.column("cents") == {"balance": 70, "movement#000000000008": -30}


@pytest.mark.parametrize("earlier", [0, 1], ids=["new account", "existing account"])
def test_a_concurrent_movement_costs_neither_money_nor_an_attempt(rows, earlier):
    if earlier:
        move(rows, 0)
    rivals = [{"pk": "tenant-1#a-1", "sk": "balance", "cents": 100, "movements": earlier + 1}]

    def overtaken(message, tx):
        wallet.handle(message, tx)
        if rivals:
            rows.put(**rivals.pop())

    assert move(rows, 5, overtaken).dead_lettered is None
    assert (rows.column("cents")["balance"], rows.column("movements")["balance"]) == (105, earlier + 2)


# --- Evidence -------------------------------------------------------------------------------------------------------


def test_a_verdict_names_the_file_that_was_scanned(rows):
    """Two files have one ID, and the two consumers receive them in opposite orders."""
    infected = {"payload": evidence.TEST_VIRUS, "idempotency_key": "upload:event-1"}
    clean = {"payload": b"clean"}
    for handler, files in [(evidence.register, [infected, clean]), (evidence.scan, [clean, infected])]:
        outcomes = [run(handler, dynamodb=rows.client, **file).dead_lettered for file in files]
        assert outcomes == [None, "AlreadyFiled"]
    assert rows.column("infected")["scan"] is False
    assert rows.column("sha256") == {
        "file": hashlib.sha256(evidence.TEST_VIRUS).hexdigest(),
        "scan": hashlib.sha256(b"clean").hexdigest(),
    }
