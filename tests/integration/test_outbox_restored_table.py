"""A deployed outbox is switched to a table that has pending rows, and whose stream was turned on afterward."""

import time

import aws_cdk as cdk
from aws_cdk import aws_dynamodb as dynamodb

from claim_check.aws.session import Clients
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.runtime import Runtime
from claim_check_cdk import ClaimCheckPipeline, Outbox
from demo.waiting import wait_until
from tests.support.deployed import deploy
from tests.support.outbox_rows import row_of
from tests.support.tables import create_table


def deploy_shop(aws, folder, **restored):
    app = cdk.App(outdir=str(folder))
    stack = cdk.Stack(app, "Shop")
    table = dynamodb.Table.from_table_attributes(stack, "Restored", **restored) if restored else None
    Outbox(stack, "Outbox", table=table, destinations={"invoices": ClaimCheckPipeline(stack, "Invoices", alarms=False)})
    app.synth()
    return deploy(aws, folder)["Shop"]


def stage(table, *, age):
    row = row_of(staged_at=time.time() - age, trace_header=None)
    with table.transaction(Runtime()) as tx:
        table.stage(row, tx)
    return row.key


def test_the_relay_sends_new_rows_and_the_sweep_sends_restored_ones(embedded_aws, tmp_path):
    client = embedded_aws.dynamodb
    former = deploy_shop(embedded_aws, tmp_path / "before").physical_id("Outbox", resource_type="AWS::DynamoDB::Table")
    table = DynamoDbOutbox(client, create_table(Clients(embedded_aws.session)))
    pending = stage(table, age=600)
    client.update_table(
        TableName=table.name, StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    )
    stream = client.describe_table(TableName=table.name)["Table"]["LatestStreamArn"]

    stack = deploy_shop(embedded_aws, tmp_path / "after", table_name=table.name, table_stream_arn=stream)

    new = stage(table, age=0)
    wait_until(lambda: table.rows([new])[new].state == "SENT", what="the new row")
    embedded_aws.lambda_.invoke(
        FunctionName=stack.physical_id("OutboxSweep", resource_type="AWS::Lambda::Function"), Payload=b"{}"
    )
    assert table.rows([pending])[pending].state == "SENT"
    assert former in client.list_tables()["TableNames"]
    relay = stack.physical_id("OutboxRelay", resource_type="AWS::Lambda::Function")
    mappings = embedded_aws.lambda_.list_event_source_mappings(FunctionName=relay)["EventSourceMappings"]
    assert [mapping["EventSourceArn"] for mapping in mappings] == [stream]
