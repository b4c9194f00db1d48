"""Deployments create and update the tables in PostgreSQL before a consumer exists."""

import shutil
from contextlib import closing

import aws_cdk as cdk
import pytest
from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check.sql import connecting as postgres
from claim_check_cdk import ClaimCheckPipeline, PostgresStore
from claim_check_cdk.extensions.postgres_migration import PostgresMigration
from claim_check_cdk.packaging import bundling
from claim_check_ops.local.postgres import SECRET, local_database
from tests.support.cloudformation import DeploymentError, deploy_assembly

pytestmark = [pytest.mark.integration, pytest.mark.slow]

VERSIONS = b"SELECT version FROM claim_check.migration ORDER BY 1"


def deploy(aws, folder):
    # Without staging, the CDK deletes the code of the trigger's own function.
    context = {"claim-check:local": "true", "aws:cdk:disable-asset-staging": False}
    app = cdk.App(post_cli_context=context, outdir=str(folder))
    stack = cdk.Stack(app, "Archive")
    store = PostgresStore(secretsmanager.Secret.from_secret_name_v2(stack, "Secret", SECRET))
    ClaimCheckPipeline(stack, "Uploads", consumer_name="Uploads", handler="claim_check.handlers:none", store=store)
    PostgresMigration(stack, "Migration", store=store)
    app.synth()
    deploy_assembly(aws, folder, timeout=120)


def changed_resources(aws, status):
    """Logical ids, the oldest event first."""
    pages = aws.cloudformation.get_paginator("describe_stack_events").paginate(StackName="Archive")
    events = [event for page in pages for event in page["StackEvents"]]
    return [event["LogicalResourceId"] for event in reversed(events) if event["ResourceStatus"] == status]


def test_each_release_migrates_before_its_consumer_is_deployed(embedded_aws, tmp_path, monkeypatch):
    with local_database(embedded_aws) as url, closing(postgres.database(url)) as database:
        database.execute(b"DROP SCHEMA claim_check CASCADE")
        deploy(embedded_aws, tmp_path / "first")
        assert database.execute(VERSIONS) == [(1,), (2,)]
        created = changed_resources(embedded_aws, "CREATE_COMPLETE")
        trigger, consumer = (name for name in created if name.startswith(("MigrationTrigger", "UploadsConsumerFunc")))
        assert trigger.startswith("MigrationTrigger")

        release = shutil.copytree(bundling.package_folder("claim_check"), tmp_path / "claim_check")
        (release / "sql/migrations/0003.sql").write_text("INSERT INTO claim_check.migration (version) VALUES (3);")
        (release / "sql/migrations/0004.sql").write_text("SELECT nonsense();")
        monkeypatch.setattr(bundling, "package_folder", lambda _: release)
        with pytest.raises(DeploymentError, match=r"function nonsense\(\) does not exist"):
            deploy(embedded_aws, tmp_path / "second")
        assert database.execute(VERSIONS) == [(1,), (2,), (3,)]
        assert consumer not in changed_resources(embedded_aws, "UPDATE_IN_PROGRESS")
