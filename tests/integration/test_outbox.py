"""The orders on the emulator: outbox rows through the real stream, mapping, relay and sweep."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest
from typer.testing import CliRunner

from claim_check.dynamodb.client import to_dynamodb
from claim_check.outbox.items import outbox_item
from claim_check.outbox.relay import TOO_OLD
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.spec import object_keys, tables
from claim_check.spec.limits import DAY_SECONDS
from claim_check_examples.orders import ORDER_PLACED, Order
from claim_check_ops.cli import app
from claim_check_ops.local import EmbeddedAws
from demo.orders import DESTINATION, Orders, OrdersDeployment, find_orders
from demo.scenario import TENANT
from demo.waiting import wait_until
from tests.integration.conftest import OutputsOf


@pytest.fixture(scope="module")
def orders(embedded_aws: EmbeddedAws, outputs_of: OutputsOf) -> OrdersDeployment:
    return find_orders(embedded_aws, [outputs_of("orders")])


@pytest.fixture(scope="module")
def table(orders: OrdersDeployment) -> DynamoDbOutbox:
    return DynamoDbOutbox(orders.aws.dynamodb, orders.outbox, sleep=lambda _: None)


def test_orders_and_their_outbox_messages_are_committed_together(orders: OrdersDeployment) -> None:
    run = Orders(orders)
    run.execute()
    assert run.problems == []


def order_of(name: str, *, customer: str) -> Order:
    return Order(
        tenantId=TENANT,
        orderId=name,
        customer=customer,
        lines=[{"sku": "tea", "count": 1, "cents": 1}],
        note="",
    )


def place(orders: OrdersDeployment, order: Order) -> str:
    """Place it. Returns its row's key."""
    answer = orders.aws.lambda_.invoke(FunctionName=orders.place_function, Payload=json.dumps(order).encode())
    assert json.loads(answer["Payload"].read()) == {"orderId": order["orderId"], "placed": "now"}
    id_hash = object_keys.id_hash(f"{ORDER_PLACED}-{order['orderId']}")
    return tables.outbox_key(destination=DESTINATION, tenant_id=TENANT, id_hash=id_hash)


def sweep(orders: OrdersDeployment) -> dict[str, Any]:
    answer = orders.aws.lambda_.invoke(FunctionName=orders.sweep_function, Payload=b"{}")
    assert not answer.get("FunctionError")
    swept: dict[str, Any] = json.loads(answer["Payload"].read())
    return swept


@contextmanager
def no_stream(orders: OrdersDeployment) -> Iterator[None]:
    """Let the relay see nothing of what is staged."""
    arn = orders.aws.dynamodb.describe_table(TableName=orders.outbox)["Table"]["LatestStreamArn"]
    (mapping,) = orders.aws.lambda_.list_event_source_mappings(EventSourceArn=arn)["EventSourceMappings"]
    orders.aws.lambda_.update_event_source_mapping(UUID=mapping["UUID"], Enabled=False)
    try:
        yield
    finally:
        orders.aws.lambda_.update_event_source_mapping(UUID=mapping["UUID"], Enabled=True)


def age(orders: OrdersDeployment, table: DynamoDbOutbox, key: str, seconds: float) -> None:
    """Let a row have been staged so many seconds earlier."""
    row = table.rows([key])[key]
    orders.aws.dynamodb.put_item(
        TableName=orders.outbox, Item=to_dynamodb(outbox_item(replace(row, staged_at=row.staged_at - seconds)))
    )


def test_the_scheduled_relay_run_sends_pending_events_in_order_when_the_stream_is_disabled(
    orders: OrdersDeployment, table: DynamoDbOutbox
) -> None:
    customer, names = f"c-{uuid.uuid4().hex}", [f"missed-{uuid.uuid4().hex}" for _ in range(3)]
    with no_stream(orders):
        keys = [place(orders, order_of(name, customer=customer)) for name in names]
        assert {row.state for row in table.rows(keys).values()} == {"PENDING"}
        for key in keys:
            age(orders, table, key, -600)
        assert sweep(orders)["sent"] == 0  # young rows are the stream's
        for key in keys:
            age(orders, table, key, 660)
        swept = sweep(orders)
    assert swept["sent"] == 3
    assert swept["lag_seconds"] >= 60
    rows = table.rows(keys)
    assert [rows[key].state for key in keys] == ["SENT"] * 3
    sent = [rows[key].updated_at for key in keys]
    assert sent == sorted(sent)


def test_expired_row_fails_and_discarding_it_unblocks_its_group(
    orders: OrdersDeployment, table: DynamoDbOutbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    customer = f"c-{uuid.uuid4().hex}"
    with no_stream(orders):
        key, behind = [place(orders, order_of(uuid.uuid4().hex, customer=customer)) for _ in range(2)]
        age(orders, table, key, 90 * DAY_SECONDS)  # too old even for a retry
        age(orders, table, behind, 60)
        assert sweep(orders)["failed"] == 1
    rows = table.rows([key, behind])
    assert (rows[key].state, rows[key].last_code) == ("FAILED", TOO_OLD)
    assert rows[behind].state == "PENDING"  # order never breaks behind a failed row

    for name, value in orders.aws.environment().items():
        monkeypatch.setenv(name, value)
    listed = CliRunner().invoke(app, ["outbox", "list", "--json"])
    assert [row["key"] for row in json.loads(listed.output)["rows"]] == [key]
    refused = CliRunner().invoke(app, ["outbox", "retry", key])
    assert (refused.exit_code, refused.output.splitlines()[0]) == (1, f"{key}: too old")
    assert CliRunner().invoke(app, ["outbox", "discard", key, "--go"]).exit_code == 0

    def sent() -> bool:
        sweep(orders)
        return table.rows([behind])[behind].state == "SENT"

    assert wait_until(sent, what="the row behind it")
    assert table.rows([key])[key].state == "DISCARDED"
