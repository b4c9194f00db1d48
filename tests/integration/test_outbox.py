"""The orders on the emulator: outbox rows through the real stream, mapping, relay and sweep."""

import json
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_sns as sns

from claim_check.aws.session import Clients
from claim_check.dynamodb.client import to_dynamodb
from claim_check.outbox.items import outbox_item
from claim_check.outbox.relay import TOO_OLD
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.runtime import Runtime
from claim_check.spec import object_keys, tables
from claim_check.spec.limits import DAY_SECONDS
from claim_check_cdk import ClaimCheckFunction, ClaimCheckPipeline, DomainTable, FifoOptions, Outbox
from claim_check_examples.orders import ORDER_PLACED, PAYMENT_DUE, Order
from claim_check_ops.local import EmbeddedAws
from stacks.examples.orders_stack import HANDLER_PACKAGE
from tests.integration.conftest import OutputsOf
from tests.support.cli import run_cli
from tests.support.demo_code import DESTINATION, TENANT, Orders, OrdersDeployment, find_orders
from tests.support.deployed import deploy
from tests.support.outbox_rows import row_of
from tests.support.tables import create_table
from tests.support.templates import with_silent_alarms
from tests.support.waiting import wait_until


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
    listed = run_cli("outbox", "list", "--json")
    assert [row["key"] for row in json.loads(listed.output)["rows"]] == [key]
    refused = run_cli("outbox", "retry", key)
    assert (refused.exit_code, refused.output.splitlines()[0]) == (1, f"{key}: too old")
    assert run_cli("outbox", "discard", key, "--go").exit_code == 0

    def sent() -> bool:
        sweep(orders)
        return table.rows([behind])[behind].state == "SENT"

    assert wait_until(sent, what="the row behind it")
    assert table.rows([key])[key].state == "DISCARDED"


def synthesize_fan_out(folder: Path) -> None:
    """The example's functions, with an outbox that publishes to a FIFO topic. Each subscriber has its own table."""
    app = with_silent_alarms(cdk.App(outdir=str(folder)))
    stack = cdk.Stack(app, "Shop")
    topic = sns.Topic(stack, "Topic", fifo=True)
    code: dict[str, Any] = {"handler_package": HANDLER_PACKAGE}
    pipelines: list[ClaimCheckPipeline] = []
    for name in ("Billing", "Audit"):
        rows = DomainTable(stack, f"{name}Rows", sort_key="sk").table
        pipeline = ClaimCheckPipeline(
            stack,
            name,
            handler="claim_check_examples.orders:router",
            handler_environment={"ORDERS_TABLE": rows.table_name},
            fifo=FifoOptions(on_poison="block"),
            bucket=pipelines[0].bucket if pipelines else None,
            **code,
        )
        pipeline.grant_handler_table(rows, ["get", "put"])
        pipeline.subscribe(topic)
        pipelines.append(pipeline)
    outbox = Outbox(stack, "Outbox", max_delay=cdk.Duration.days(30), **code)
    outbox.add_destination(DESTINATION, pipelines[0], topic=topic)
    environment = {"ORDERS_TABLE": rows.table_name, **outbox.stage_environment()}
    api = ClaimCheckFunction(stack, "Api", handler="claim_check_examples.orders.place", environment=environment, **code)
    outbox.grant_stage(api)
    rows.grant(api, "dynamodb:PutItem")
    app.synth()


def test_a_delayed_event_reaches_each_subscriber_of_a_fifo_topic_with_iam_enforced(tmp_path: Path) -> None:
    synthesize_fan_out(tmp_path)
    with EmbeddedAws(enforce_iam=True) as aws:
        stack = deploy(aws, tmp_path)["Shop"]
        billing, audit, outbox = (
            stack.physical_id(name, resource_type="AWS::DynamoDB::Table")
            for name in ("BillingRows", "AuditRows", "Outbox")
        )
        api, sweeper = (
            stack.physical_id(name, resource_type="AWS::Lambda::Function") for name in ("Api", "OutboxSweep")
        )
        shop = OrdersDeployment(aws=aws, place_function=api, sweep_function=sweeper, orders=audit, outbox=outbox)

        def written() -> list[list[tuple[str, str]]]:
            tables_items = (aws.dynamodb.scan(TableName=name)["Items"] for name in (billing, audit))
            keys = ([(item["pk"]["S"].partition("#")[2], item["sk"]["S"]) for item in one] for one in tables_items)
            return [sorted(key for key in some if key[1] != "order") for some in keys]

        due = {}
        for name, delay in [("later", timedelta(days=29)), ("soon", timedelta(seconds=2))]:
            due[name] = datetime.now(UTC) + delay
            place(shop, {**order_of(name, customer="c-1"), "payBy": due[name].isoformat()})
        invoices = [("later", "invoice"), ("soon", "invoice")]
        wait_until(lambda: written() == [invoices] * 2, what="the invoices, which the waiting events don't hold up")
        wait_until(lambda: sweep(shop)["sent"], what="the sweep to send the reminder")
        wait_until(lambda: written() == [[*invoices, ("soon", "reminder")]] * 2, what="the reminders")

        rows = DynamoDbOutbox(aws.dynamodb, outbox).tenant_rows(TENANT)
        reminders = {row.message_id: row for row in rows if row.event_type == PAYMENT_DUE}
    assert reminders[f"{PAYMENT_DUE}-later"].state == "SCHEDULED"
    assert reminders[f"{PAYMENT_DUE}-soon"].updated_at >= due["soon"].timestamp()


# --- Reading in a request ---------------------------------------------------------------------------------------------

CHARGING = """
import os

from claim_check import ClaimCheckError, Event, Table
from claim_check.outbox import Outbox

ACCOUNTS = Table(os.environ["ACCOUNTS_TABLE"], partition_key="pk")


def charge(request, _context):
    outbox = Outbox.from_environment()
    try:
        with outbox.transaction() as tx:
            outbox.stage(Event.json({}, event_type="Charged", tenant_id="acme", message_id=request["id"]), tx)
            tx.get(ACCOUNTS, {"pk": "limits"})
            account = tx.get(ACCOUNTS, {"pk": "account"})
            tx.put(ACCOUNTS, {**account, "total": account["total"] + 1})
    except ClaimCheckError as error:
        return f"{type(error).__name__}: {error}"
    return "charged"
"""
READING = ("GetItem", "UpdateItem", "ConditionCheckItem")


def test_a_request_that_reads_needs_three_actions_on_its_table_with_iam_enforced(tmp_path: Path) -> None:
    (tmp_path / "charging").mkdir()
    (tmp_path / "charging/api.py").write_text(CHARGING)
    app = with_silent_alarms(cdk.App(outdir=str(tmp_path / "out")))
    stack = cdk.Stack(app, "Shop")
    outbox = Outbox(stack, "Outbox", destinations={"invoices": ClaimCheckPipeline(stack, "Invoices", alarms=False)})
    accounts = DomainTable(stack, "Accounts").table
    roles = {"Exact": READING, "Advised": (), **{f"No{one}": {*READING} - {one} for one in READING}}
    for name, actions in roles.items():
        api = ClaimCheckFunction(
            stack,
            name,
            handler="charging.api.charge",
            handler_package=tmp_path / "charging",
            environment={"ACCOUNTS_TABLE": accounts.table_name, **outbox.stage_environment()},
        )
        outbox.grant_stage(api)
        if actions:
            accounts.grant(api, *(f"dynamodb:{action}" for action in sorted(actions)))
        else:
            accounts.grant_read_write_data(api)
    app.synth()

    with EmbeddedAws(enforce_iam=True) as aws:
        shop = deploy(aws, tmp_path / "out")["Shop"]
        table, key = shop.physical_id("Accounts", resource_type="AWS::DynamoDB::Table"), {"pk": {"S": "account"}}
        aws.dynamodb.put_item(TableName=table, Item=key | {"total": {"N": "0"}})

        def charge(name: str) -> str:
            function = shop.physical_id(name, resource_type="AWS::Lambda::Function")
            return json.load(aws.lambda_.invoke(FunctionName=function, Payload=json.dumps({"id": name}))["Payload"])

        assert charge("Exact") == charge("Advised") == "charged"
        assert charge("Exact").startswith("AlreadyStaged")
        for action in READING:
            answer = charge(f"No{action}")
            assert all(text in answer for text in ("CommitFailed", f"dynamodb:{action}", "grant_read_write_data"))
        assert aws.dynamodb.get_item(TableName=table, Key=key)["Item"]["total"] == {"N": "2"}


# --- A restored table -------------------------------------------------------------------------------------------------
# A deployed outbox is switched to a table that has pending rows, and whose stream was turned on afterward.


def deploy_shop(aws, folder, **restored):
    app = with_silent_alarms(cdk.App(outdir=str(folder)))
    stack = cdk.Stack(app, "Shop")
    table = dynamodb.Table.from_table_attributes(stack, "Restored", **restored) if restored else None
    Outbox(stack, "Outbox", table=table, destinations={"invoices": ClaimCheckPipeline(stack, "Invoices", alarms=False)})
    app.synth()
    return deploy(aws, folder)["Shop"]


def stage_row(table, *, age):
    row = row_of(staged_at=time.time() - age, trace_header=None)
    with table.transaction(Runtime()) as tx:
        table.stage(row, tx)
    return row.key


def test_the_relay_sends_new_rows_and_the_sweep_sends_restored_ones(own_aws, tmp_path):
    client = own_aws.dynamodb
    former = deploy_shop(own_aws, tmp_path / "before").physical_id("Outbox", resource_type="AWS::DynamoDB::Table")
    table = DynamoDbOutbox(client, create_table(Clients(own_aws.session)))
    pending = stage_row(table, age=600)
    client.update_table(
        TableName=table.name, StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    )
    stream = client.describe_table(TableName=table.name)["Table"]["LatestStreamArn"]

    stack = deploy_shop(own_aws, tmp_path / "after", table_name=table.name, table_stream_arn=stream)

    new = stage_row(table, age=0)
    wait_until(lambda: table.rows([new])[new].state == "SENT", what="the new row")
    own_aws.lambda_.invoke(
        FunctionName=stack.physical_id("OutboxSweep", resource_type="AWS::Lambda::Function"), Payload=b"{}"
    )
    assert table.rows([pending])[pending].state == "SENT"
    assert former in client.list_tables()["TableNames"]
    relay = stack.physical_id("OutboxRelay", resource_type="AWS::Lambda::Function")
    mappings = own_aws.lambda_.list_event_source_mappings(FunctionName=relay)["EventSourceMappings"]
    assert [mapping["EventSourceArn"] for mapping in mappings] == [stream]
