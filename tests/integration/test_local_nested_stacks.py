"""Redeploying a pipeline that is in a nested stack."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb

from claim_check_cdk import ClaimCheckPipeline, DomainTable
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from claim_check_ops.local.embedded_aws import EmbeddedAws
from tests.support.cloudformation import deploy_assembly, describe
from tests.support.deployed import run_command
from tests.support.pages import EXAMPLES
from tests.support.projects import SHARED_BUILDS


@pytest.fixture
def aws():
    with EmbeddedAws() as emulator:
        yield emulator


def deploy(aws, output, *, depth, index):
    """Deploy a pipeline whose table has the given index, and return the innermost stack."""
    app = cdk.App(outdir=str(output / index), context=LOCAL_CONTEXT | SHARED_BUILDS)
    stack = cdk.Stack(app, "Shop")
    for _ in range(depth):
        stack = cdk.NestedStack(stack, "Inner")
    table = DomainTable(stack, "Table").table
    key = dynamodb.Attribute(name="sha256", type=dynamodb.AttributeType.STRING)
    table.add_global_secondary_index(index_name=index, partition_key=key)
    pipeline = ClaimCheckPipeline(
        stack,
        "Pipeline",
        handler="invoices.handler:handle",
        handler_package=EXAMPLES / "first_pipeline" / "invoices",
        handler_environment={"INVOICES_TABLE": table.table_name, "INDEX": index},
    )
    pipeline.grant_handler_table(table, ["put"])
    table.node.add_dependency(pipeline.bucket)  # a bucket's random name must not affect later resources
    app.synth()
    deployed = deploy_assembly(aws, output / index)["Shop"]
    for _ in range(depth):
        deployed = describe(aws, deployed.physical_id("Inner"))
    return deployed


def send(aws, folder, message_id):
    file = folder / "invoices.csv"
    file.write_text("invoice\n1\n")
    sent = run_command(aws, "send", str(file), "--tenant=acme", "--type=Uploaded", f"--id={message_id}", "--wait")
    assert sent.returncode == 0, sent.stderr


@pytest.mark.integration
@pytest.mark.parametrize("depth", [1, 2])
def test_a_nested_stack_is_updated_in_place_and_a_changed_table_keeps_its_rows(aws, tmp_path, depth):
    before = deploy(aws, tmp_path, depth=depth, index="first")
    send(aws, tmp_path, "before")
    deploy(aws, tmp_path, depth=depth, index="second")
    after = deploy(aws, tmp_path, depth=depth, index="third")
    send(aws, tmp_path, "after")

    table = after.physical_id("Table")
    assert {row["pk"]["S"] for row in aws.dynamodb.scan(TableName=table)["Items"]} == {"acme#before", "acme#after"}
    (index,) = aws.dynamodb.describe_table(TableName=table)["Table"]["GlobalSecondaryIndexes"]
    assert index["IndexName"] == "third"
    assert after.resources == before.resources
