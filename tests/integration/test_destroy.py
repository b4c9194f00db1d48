"""A stack that was used can be destroyed and deployed again, and a bucket that is retained keeps its objects."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3

from claim_check import Event, Producer
from claim_check_cdk import PayloadBucket
from claim_check_ops.local import CdkCli, EmbeddedAws
from demo.waiting import wait_until
from tests.support.cloudformation import deploy_assembly, destroy_stack
from tests.support.projects import SHARED_BUILDS, synthesize_project

pytestmark = pytest.mark.integration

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
    assert "python3.14" in {function["Runtime"] for function in aws.lambda_.list_functions()["Functions"]}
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


def test_bucket_changed_to_retain_keeps_its_objects_on_destroy(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    """The update deletes the resource that empties the bucket."""
    bucket = deploy_bucket(embedded_aws, tmp_path / "first", "Promoted", destroy=True)
    embedded_aws.s3.put_object(Bucket=bucket, Key="kept", Body=b"data")
    assert deploy_bucket(embedded_aws, tmp_path / "second", "Promoted", destroy=False) == bucket
    assert destroy_stack(embedded_aws, "Promoted") == "DELETE_COMPLETE"
    assert embedded_aws.s3.get_object(Bucket=bucket, Key="kept")["Body"].read() == b"data"


def test_bucket_changed_from_retain_to_destroy_is_deleted(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    bucket = deploy_bucket(embedded_aws, tmp_path / "first", "Retired", destroy=False)
    embedded_aws.s3.put_object(Bucket=bucket, Key="old", Body=b"data")
    assert deploy_bucket(embedded_aws, tmp_path / "second", "Retired", destroy=True) == bucket
    assert destroy_stack(embedded_aws, "Retired") == "DELETE_COMPLETE"
    assert bucket not in inventory(embedded_aws)["buckets"]


def test_emulator_fails_to_delete_a_bucket_that_has_objects(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    app = cdk.App(outdir=str(tmp_path))
    s3.Bucket(cdk.Stack(app, "Plain"), "Bucket", bucket_name="plain", removal_policy=cdk.RemovalPolicy.DESTROY)
    app.synth()
    deploy_assembly(embedded_aws, tmp_path)
    embedded_aws.s3.put_object(Bucket="plain", Key="kept", Body=b"data")
    assert destroy_stack(embedded_aws, "Plain") == "DELETE_FAILED"
    assert embedded_aws.s3.get_object(Bucket="plain", Key="kept")["Body"].read() == b"data"
