"""A company's app with its own topic, key, log group, lock file, and 30 partners, with IAM enforced."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_logs as logs
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Annotations, Match

from claim_check_cdk import AccessLogBucket, ClaimCheckPipeline, DomainTable
from claim_check_cdk.packaging.wheels import versions_in
from claim_check_ops.local import EmbeddedAws
from demo.waiting import wait_until
from tests.support.deployed import deploy
from tests.support.pages import EXAMPLES
from tests.support.programs import needs
from tests.support.templates import findings, flags
from tests.support.wheels import make_wheel, write_files

pytestmark = [pytest.mark.integration, needs("openssl")]

PYPROJECT = """
[project]
name = "partners"
version = "1"
dependencies = ["company-pricing>=1"]

[[tool.uv.index]]
url = "../wheels"
format = "flat"
"""
PROJECT = {
    "pyproject.toml": PYPROJECT,
    "poetry.lock": '[[package]]\nname = "company-pricing"\nversion = "1.0"\n',
    "handler.py": (EXAMPLES / "dropped_files" / "partners" / "handler.py").read_text(encoding="utf-8"),
}


def company_pipeline(app, project):
    stack = cdk.Stack(app, "Company")
    key = kms.Key(stack, "Key", enable_key_rotation=True)
    key.grant_encrypt_decrypt(iam.ServicePrincipal(f"logs.{stack.region}.amazonaws.com"))
    access_logs = AccessLogBucket(stack, "AccessLogs").bucket
    drops = s3.Bucket(
        stack, "Drops", versioned=True, enforce_ssl=True, encryption_key=key, server_access_logs_bucket=access_logs
    )
    table = DomainTable(stack, "Files", partition_key="key").table
    pipeline = ClaimCheckPipeline(
        stack,
        "Orders",
        handler="handler.handle",
        handler_package=str(project),
        handler_environment={"FILES_TABLE": table.table_name},
        encryption_key=key,
        access_logs_bucket=access_logs,
        alarm_topic=sns.Topic(stack, "Alarms", enforce_ssl=True, master_key=key),
        function_options={"log_group": logs.LogGroup(stack, "Logs", encryption_key=key)},
    )
    pipeline.grant_handler_table(table, ["put"])
    for name in (f"partner-{number:02}" for number in range(30)):
        pipeline.load_from(drops, prefix=f"incoming/{name}/", suffix=".csv", tenant_id=name, once_per="name")
    cdk.CfnOutput(stack, "DropBucket", value=drops.bucket_name)
    cdk.CfnOutput(stack, "FilesTable", value=table.table_name)
    return pipeline


def test_app_synthesizes_without_findings_and_loads_a_file(tmp_path):
    project = write_files(tmp_path / "project", PROJECT)
    (tmp_path / "wheels").mkdir()
    for version in ("1.0", "2.0"):
        make_wheel(tmp_path / "wheels", "company_pricing", version=version)
    context = flags() | {"claim-check:build-dir": str(tmp_path / "build")}
    app = cdk.App(context=context, outdir=str(tmp_path / "assembly"))
    pipeline = company_pipeline(app, project)
    app.synth()
    stack = cdk.Stack.of(pipeline)
    assert findings(stack) == []
    Annotations.from_stack(stack).has_no_warning("*", Match.string_like_regexp("claim-check:"))
    assert versions_in(pipeline.consumer.bundle.path)["company-pricing"] == "1.0"

    with EmbeddedAws(enforce_iam=True) as aws:
        outputs = deploy(aws, tmp_path / "assembly")["Company"].outputs
        aws.s3.put_object(Bucket=outputs["DropBucket"], Key="incoming/partner-29/orders.csv", Body=b"id\n1\n2\n")
        (row,) = wait_until(lambda: aws.dynamodb.scan(TableName=outputs["FilesTable"])["Items"], what="the row")
    assert (row["tenant"], row["orders"]) == ({"S": "partner-29"}, {"N": "2"})
