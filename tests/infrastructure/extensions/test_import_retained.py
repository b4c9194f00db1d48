"""``cdk import`` sends a template with only the imported resources, so those must depend on no others."""

import pytest
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check_cdk import AccessLogBucket, ClaimCheckPipeline, Outbox, S3Ingest
from tests.guarantees.changes.update import prerequisites
from tests.support.templates import make_stack

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"


@pytest.mark.parametrize("managed, missing_types", [(False, set()), (True, {"AWS::SQS::QueuePolicy"})])
def test_retained_resources_can_be_imported_without_managed_notifications(managed, missing_types):
    stack = make_stack()
    common = {"encryption_key": kms.Key(stack, "Key"), "access_logs_bucket": AccessLogBucket(stack, "Logs").bucket}
    S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, manage_notifications=managed, **common)
    pipeline = ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, alarms=False, **common)
    pipeline.subscribe(sns.Topic(stack, "Topic"))
    pipeline.load_from(s3.Bucket(stack, "Drops", versioned=True), tenant_id="acme", once_per="name")
    Outbox(stack, "Outbox", destinations={"orders": pipeline}, encryption_key=common["encryption_key"])

    template = Template.from_stack(stack).to_json()
    resources = template["Resources"]
    retained = {name for name, resource in resources.items() if "Retain" in resource.get("DeletionPolicy", "")}
    needs = prerequisites(template)
    assert {resources[needed]["Type"] for name in retained for needed in needs[name] - retained} == missing_types
