"""Publishes claims to objects that a producer would never write."""

from claim_check import Claim, Event
from claim_check.publish.wiring import stack_settings
from claim_check.spec.object_keys import object_key
from claim_check_ops.operations.verify.consumers import producer_with
from claim_check_ops.shell.aws import client
from tests.aws.deployed_app import sha256, unique

CLAIMED = b"claimed"


def publish_false_claim(app, *, stored):
    """Publish a claim to an object with other content, or to no object. Return the tenant and the final inbox row."""
    return publish_claim_to(app, CLAIMED.upper() if stored else None)


def publish_claim_to(app, content, **options):
    """Store an object, unless it's None, and publish a claim for `CLAIMED` to it. Return the tenant and the row."""
    tenant = unique()
    bucket = app.consumer().bucket
    key = object_key(tenant_id=tenant, event_type="Tested", idempotency_key=tenant, sha256=sha256(CLAIMED))
    if content is not None:
        client("s3").put_object(
            Bucket=bucket, Key=key, Body=content, ContentType="text/plain", IfNoneMatch="*", **options
        )
    claim = Claim(
        bucket=bucket, key=key, content_type="text/plain", content_length=len(CLAIMED), sha256=sha256(CLAIMED)
    )
    event = Event("Tested", tenant_id=tenant, message_id=tenant, payload=CLAIMED, content_type="text/plain")
    published = producer_with(stack_settings(app.name, "Standard"), tenant).publish_claim(event, claim)
    return tenant, app.settled_row(tenant, sqs_message_id=published.sqs_message_id)
