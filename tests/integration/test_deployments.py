"""Creating, updating, and destroying stacks on the emulator."""

import json
import shutil
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from uuid import uuid4

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check import Event, Producer
from claim_check.sql import connecting as postgres
from claim_check_cdk import ClaimCheckPipeline, DomainTable, PayloadBucket, PostgresStore, S3Ingest
from claim_check_cdk.extensions.postgres_migration import PostgresMigration
from claim_check_cdk.packaging import bundling
from claim_check_cdk.packaging.bundling import package_folder
from claim_check_ops.discovery import start_check
from claim_check_ops.local import CdkCli, EmbeddedAws
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from claim_check_ops.local.edits import function_sources
from claim_check_ops.local.embedded_aws import ACCOUNT_ID, REGION
from claim_check_ops.local.inside.saved_code import SOURCES
from claim_check_ops.local.postgres import SECRET, local_database
from tests.support.cloudformation import DeploymentError, deploy_assembly, describe, destroy_stack
from tests.support.deployed import run_command
from tests.support.pages import EXAMPLES
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.templates import with_silent_alarms
from tests.support.waiting import wait_until

# --- Destroy ----------------------------------------------------------------------------------------------------------
# A stack that was used can be destroyed and deployed again, and a bucket that is retained keeps its objects.


DISPOSABLE = Path(__file__).parent / "apps" / "disposable"


def inventory(aws: EmbeddedAws) -> dict[str, list[object]]:
    """The resources of the account that hold data or run code, without the CDK's bucket of assets."""
    return {
        "buckets": [bucket["Name"] for bucket in aws.s3.list_buckets()["Buckets"] if "-assets-" not in bucket["Name"]],
        "queues": aws.sqs.list_queues().get("QueueUrls", []),
        "tables": aws.dynamodb.list_tables()["TableNames"],
        "functions": aws.lambda_.list_functions()["Functions"],
    }


def send_and_wait(aws: EmbeddedAws, outputs: Mapping[str, str]) -> str:
    """Have the pipeline process an event, always with the same id; return the key of its payload."""
    assert aws.dynamodb.scan(TableName=outputs["InboxTable"])["Items"] == []
    event = Event("Scanned", tenant_id="acme", message_id="scan-1", payload=b"%PDF" * 100_000)
    Producer.from_stack("Disposable").publish(event)
    wait_until(
        lambda: "COMPLETED" in str(aws.dynamodb.scan(TableName=outputs["InboxTable"])["Items"]).upper(),
        what="the completed event",
    )
    (payload,) = aws.s3.list_objects_v2(Bucket=outputs["PayloadBucket"])["Contents"]
    return payload["Key"]


@pytest.mark.integration
@pytest.mark.slow
def test_used_stack_can_be_destroyed_and_deployed_again(
    embedded_aws: EmbeddedAws, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The real command line sees no difference, and destroys; in `installs`, it bootstraps and deploys."""
    aws = embedded_aws
    monkeypatch.delenv("AWS_PROFILE", raising=False)
    for name, value in aws.environment().items():
        monkeypatch.setenv(name, value)
    # Without staging, the CDK deletes the code of the function that empties buckets.
    assembly = synthesize_project(DISPOSABLE, tmp_path, SHARED_BUILDS | {"aws:cdk:disable-asset-staging": False})
    lines: list[str] = []
    cli = CdkCli(aws, DISPOSABLE, app=str(assembly), on_line=lines.append)
    before = inventory(aws)
    outputs = deploy_assembly(aws, assembly)["Disposable"].outputs
    assert "python3.15" in {function["Runtime"] for function in aws.lambda_.list_functions()["Functions"]}
    assert "There were no differences" in cli.diff()
    assert any("Disposable" in line for line in lines)
    key = send_and_wait(aws, outputs)
    aws.s3.delete_object(Bucket=outputs["PayloadBucket"], Key=key)  # leaves a version and a delete marker
    aws.s3.put_object(Bucket=outputs["LogBucket"], Key="payload-bucket/log", Body=b"the emulator writes no access logs")

    cli.destroy()
    assert inventory(aws) == before

    send_and_wait(aws, deploy_assembly(aws, assembly)["Disposable"].outputs)


def deploy_bucket(aws: EmbeddedAws, folder: Path, name: str, *, destroy: bool) -> str:
    """Create or update a stack with a payload bucket; return the bucket's name."""
    app = cdk.App(outdir=str(folder))
    stack = cdk.Stack(app, name)
    cdk.CfnOutput(
        stack, "Name", value=PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(1)).bucket.bucket_name
    )
    if destroy:
        cdk.RemovalPolicies.of(stack).destroy()
    app.synth()
    return deploy_assembly(aws, folder)[name].outputs["Name"]


@pytest.mark.integration
def test_bucket_changed_to_retain_keeps_its_objects_on_destroy(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    """The update deletes the resource that empties the bucket."""
    bucket = deploy_bucket(embedded_aws, tmp_path / "first", "Promoted", destroy=True)
    embedded_aws.s3.put_object(Bucket=bucket, Key="kept", Body=b"data")
    assert deploy_bucket(embedded_aws, tmp_path / "second", "Promoted", destroy=False) == bucket
    assert destroy_stack(embedded_aws, "Promoted") == "DELETE_COMPLETE"
    assert embedded_aws.s3.get_object(Bucket=bucket, Key="kept")["Body"].read() == b"data"


@pytest.mark.integration
def test_bucket_changed_from_retain_to_destroy_is_deleted(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    bucket = deploy_bucket(embedded_aws, tmp_path / "first", "Retired", destroy=False)
    embedded_aws.s3.put_object(Bucket=bucket, Key="old", Body=b"data")
    assert deploy_bucket(embedded_aws, tmp_path / "second", "Retired", destroy=True) == bucket
    assert destroy_stack(embedded_aws, "Retired") == "DELETE_COMPLETE"
    assert bucket not in inventory(embedded_aws)["buckets"]


@pytest.mark.integration
def test_emulator_fails_to_delete_a_bucket_that_has_objects(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    app = cdk.App(outdir=str(tmp_path))
    s3.Bucket(cdk.Stack(app, "Plain"), "Bucket", bucket_name="plain", removal_policy=cdk.RemovalPolicy.DESTROY)
    app.synth()
    deploy_assembly(embedded_aws, tmp_path)
    embedded_aws.s3.put_object(Bucket="plain", Key="kept", Body=b"data")
    assert destroy_stack(embedded_aws, "Plain") == "DELETE_FAILED"
    assert embedded_aws.s3.get_object(Bucket="plain", Key="kept")["Body"].read() == b"data"


# --- First deployment -------------------------------------------------------------------------------------------------
# A first deployment that fails leaves nothing behind that keeps the next one from succeeding.


def synthesize_ingest(folder: Path, *, fails: bool) -> Path:
    """A stack whose queue and bucket have fixed names; its last resource may be one that cannot be created."""
    app = with_silent_alarms(cdk.App(outdir=str(folder)))
    stack = cdk.Stack(app, "Production", env=cdk.Environment(account=ACCOUNT_ID, region=REGION))
    ingest = S3Ingest(
        stack,
        "Ingest",
        apply_put="claim_check_examples.inventory:add",
        apply_delete="claim_check_examples.inventory:remove",
        handler_package=package_folder("claim_check_examples"),
        reconcile=False,
    )
    if fails:
        missing = {"AuthType": "NONE", "TargetFunctionArn": "no-such-function"}
        cdk.CfnResource(stack, "Culprit", type="AWS::Lambda::Url", properties=missing).node.add_dependency(ingest)
    app.synth()
    return folder


@pytest.mark.integration
def test_failed_first_deployment_can_be_retried(own_aws: EmbeddedAws, tmp_path: Path) -> None:
    with pytest.raises(DeploymentError, match="ROLLBACK_COMPLETE"):
        deploy_assembly(own_aws, synthesize_ingest(tmp_path / "first", fails=True))
    cloudformation = own_aws.cloudformation
    cloudformation.delete_stack(StackName="Production")  # as the CDK's command line does before it repeats
    wait_until(
        lambda: "Production" not in [one.get("StackName") for one in cloudformation.describe_stacks()["Stacks"]],
        what="the end of the failed stack",
    )
    deployed = deploy_assembly(own_aws, synthesize_ingest(tmp_path / "second", fails=False))["Production"]
    assert any(name.startswith("IngestQueue") for name in deployed.resources)


# --- Moving to an alias -----------------------------------------------------------------------------------------------
# A running pipeline moves to an alias on the emulator.


HANDLER = """
import os

def handle(message, tx):
    with open(os.environ["CALLS"], "a") as calls:
        print("first", os.environ["AWS_LAMBDA_FUNCTION_VERSION"], os.getpid(), file=calls)
"""


@pytest.mark.integration
def test_messages_and_commands_follow_the_alias(own_aws, tmp_path, monkeypatch):
    aws = own_aws
    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 600)  # its invocation could take the one warm process
    calls, assembly, source = tmp_path / "calls", tmp_path / "out", tmp_path / "code" / "scans.py"
    source.parent.mkdir()
    source.write_text(HANDLER)

    def deploy(*, alias):
        app = cdk.App(outdir=str(assembly))
        pipeline = ClaimCheckPipeline(
            cdk.Stack(app, "Shop"),
            "Scans",
            handler="scans:handle",
            handler_package=source.parent,
            handler_environment={"CALLS": str(calls)},
            alarms=False,
        )
        if alias:
            live = pipeline.function.add_alias("live", provisioned_concurrent_executions=1)
            live.add_auto_scaling(max_capacity=2).scale_on_utilization(utilization_target=0.5)
            pipeline.add_consumer(live)
        app.synth()
        return deploy_assembly(aws, assembly)["Shop"].physical_id("ScansEventSource")

    def handled_by(count=1):
        """Send files, and return the code and version of the one process that handles all of them."""
        calls.write_text("")
        files = [tmp_path / f"{uuid4()}.txt" for _ in range(count)]
        for file in files:
            file.write_text(file.name)
        done = run_command(aws, "send", *map(str, files), "--tenant", "acme", "--type", "Scanned", "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        (process,) = set(calls.read_text().splitlines())
        return process.split()[:2]

    assert deploy(alias=False) == deploy(alias=True), "the mapping is updated in place"
    assert handled_by(6) == ["first", "1"]

    source.write_text(HANDLER.replace("first", "second"))
    deploy(alias=True)
    assert handled_by() == ["second", "2"]

    ((name, folders),) = function_sources(aws, assembly).items()
    (aws.folder / SOURCES).write_text(json.dumps({name: {"folders": folders, "files": [source.name]}}))
    source.write_text(HANDLER.replace("first", "saved"))
    assert handled_by() == ["saved", "2"]

    working = aws.lambda_.get_function_configuration(FunctionName=name)["Environment"]["Variables"]
    broken = working | {"CLAIM_CHECK_HANDLER": "absent:handle"}
    aws.lambda_.update_function_configuration(FunctionName=name, Environment={"Variables": broken})
    version = aws.lambda_.publish_version(FunctionName=name)["Version"]
    aws.lambda_.update_function_configuration(FunctionName=name, Environment={"Variables": working})
    aws.lambda_.update_alias(FunctionName=name, Name="live", FunctionVersion=version)
    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 0)
    done = run_command(aws, "verify", "Shop")
    assert f"{name}:live cannot start" in " ".join((done.stdout + done.stderr).split())

    deploy(alias=False)
    assert handled_by() == ["saved", "$LATEST"]


# --- Nested stacks ----------------------------------------------------------------------------------------------------
# Redeploying a pipeline that is two nested stacks deep, so that both a stack and a nested stack are parents.


def deploy_nested(aws, output, *, index):
    """Deploy a pipeline whose table has the given index, and return the innermost stack."""
    app = cdk.App(outdir=str(output / index), context=LOCAL_CONTEXT | SHARED_BUILDS)
    stack = cdk.NestedStack(cdk.NestedStack(cdk.Stack(app, "Shop"), "Outer"), "Inner")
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
    outer = describe(aws, deploy_assembly(aws, output / index)["Shop"].physical_id("Outer"))
    return describe(aws, outer.physical_id("Inner"))


def send_invoices(aws, folder, message_id):
    file = folder / "invoices.csv"
    file.write_text("invoice\n1\n")
    sent = run_command(aws, "send", str(file), "--tenant=acme", "--type=Uploaded", f"--id={message_id}", "--wait")
    assert sent.returncode == 0, sent.stderr


@pytest.mark.integration
def test_a_nested_stack_is_updated_in_place_and_a_changed_table_keeps_its_rows(own_aws, tmp_path):
    aws = own_aws
    before = deploy_nested(aws, tmp_path, index="first")
    send_invoices(aws, tmp_path, "before")
    deploy_nested(aws, tmp_path, index="second")
    after = deploy_nested(aws, tmp_path, index="third")
    send_invoices(aws, tmp_path, "after")

    table = after.physical_id("Table")
    assert {row["pk"]["S"] for row in aws.dynamodb.scan(TableName=table)["Items"]} == {"acme#before", "acme#after"}
    (index,) = aws.dynamodb.describe_table(TableName=table)["Table"]["GlobalSecondaryIndexes"]
    assert index["IndexName"] == "third"
    assert after.resources == before.resources


# --- Migrations -------------------------------------------------------------------------------------------------------
# Deployments create and update the tables in PostgreSQL before a consumer exists.


VERSIONS = b"SELECT version FROM claim_check.migration ORDER BY 1"


def deploy_with_migration(aws, folder):
    # Without staging, the CDK deletes the code of the trigger's own function.
    context = {"claim-check:local": "true", "aws:cdk:disable-asset-staging": False}
    app = cdk.App(post_cli_context=context, outdir=str(folder))
    stack = cdk.Stack(app, "Archive")
    store = PostgresStore(secretsmanager.Secret.from_secret_name_v2(stack, "Secret", SECRET))
    ClaimCheckPipeline(stack, "Uploads", consumer_name="Uploads", handler="claim_check.handlers:consumer", store=store)
    PostgresMigration(stack, "Migration", store=store)
    app.synth()
    deploy_assembly(aws, folder, timeout=120)


def changed_resources(aws, status):
    """Logical ids, the oldest event first."""
    pages = aws.cloudformation.get_paginator("describe_stack_events").paginate(StackName="Archive")
    events = [event for page in pages for event in page["StackEvents"]]
    return [event["LogicalResourceId"] for event in reversed(events) if event["ResourceStatus"] == status]


@pytest.mark.integration
@pytest.mark.slow
def test_each_release_migrates_before_its_consumer_is_deployed(own_aws, tmp_path, monkeypatch):
    with local_database(own_aws) as url, closing(postgres.database(url)) as database:
        database.execute(b"DROP SCHEMA claim_check CASCADE")
        deploy_with_migration(own_aws, tmp_path / "first")
        assert database.execute(VERSIONS) == [(1,), (2,), (3,)]
        created = changed_resources(own_aws, "CREATE_COMPLETE")
        trigger, consumer = (name for name in created if name.startswith(("MigrationTrigger", "UploadsConsumerFunc")))
        assert trigger.startswith("MigrationTrigger")

        release = shutil.copytree(bundling.package_folder("claim_check"), tmp_path / "claim_check")
        (release / "sql/migrations/0004.sql").write_text("INSERT INTO claim_check.migration (version) VALUES (4);")
        (release / "sql/migrations/0005.sql").write_text("SELECT nonsense();")
        monkeypatch.setattr(bundling, "package_folder", lambda _: release)
        with pytest.raises(DeploymentError, match=r"function nonsense\(\) does not exist"):
            deploy_with_migration(own_aws, tmp_path / "second")
        assert database.execute(VERSIONS) == [(1,), (2,), (3,), (4,)]
        assert consumer not in changed_resources(own_aws, "UPDATE_IN_PROGRESS")
