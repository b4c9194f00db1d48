"""With ``isolate_tenants``, synthesis reports a function that can read its senders' buckets with its own role."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3

from claim_check_cdk import ForeignMessages
from tests.support.templates import STRICT, new_stack, pipeline, rules_of

pytestmark = pytest.mark.slow

BUCKETS = {
    "own": lambda stack: s3.Bucket(stack, "Drops"),
    "imported": lambda stack: s3.Bucket.from_bucket_name(stack, "Drops", "drops"),
    "other stack": lambda stack: s3.Bucket(cdk.Stack(stack.node.root, "Data"), "Drops", bucket_name="drops"),
}


@pytest.mark.parametrize(
    "kind, keys, is_reported",
    [
        *((kind, "*", True) for kind in BUCKETS),
        ("own", "*.csv", True),
        ("own", "in/globex/2026/*", True),
        ("own", "in/globex/orders.csv", True),
        ("own", "templates/*", False),
        ("own", "in/*.json", False),
        ("own", "in/acme/schema.json", False),
    ],
)
def test_tenant_isolation_warns_when_the_function_role_itself_can_read_uploaded_files(kind, keys, is_reported):
    stack = new_stack(**STRICT)
    bucket = BUCKETS[kind](stack)
    tested = pipeline(stack, isolate_tenants=True)
    for tenant in ("acme", "globex"):
        tested.load_from(bucket, tenant_id=tenant, prefix=f"in/{tenant}/", suffix=".csv", once_per="name")
    bucket.grant_read(tested.function, keys)
    assert ("tenant-isolation" in rules_of(stack)) == is_reported


@pytest.mark.parametrize("keys, is_reported", [("exports/acme/*", True), ("templates/*", False)])
def test_synthesis_warns_if_the_function_role_itself_can_read_another_producers_payloads(keys, is_reported):
    stack = new_stack()
    bucket = s3.Bucket(stack, "Exports")
    foreign = ForeignMessages(buckets=[bucket], prefix="exports/{tenant}/")
    bucket.grant_read(pipeline(stack, isolate_tenants=True, foreign=foreign).function, keys)
    assert ("tenant-isolation" in rules_of(stack)) == is_reported
