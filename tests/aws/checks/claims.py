"""Publishes claims that a producer would never write."""

from claim_check import Claim, Event
from claim_check.aws.wiring import stack_settings
from claim_check.spec.object_keys import object_key
from claim_check_ops.operations.verify.consumers import producer_with
from claim_check_ops.shell.aws import client
from tests.aws.deployed_app import sha256, unique

_CLAIMED = b"claimed"


def publish_false_claim(app, *, stored):
    """Publish a claim to an object with other content, or to no object. Return the tenant and the final inbox row."""
    tenant = unique()
    bucket = app.consumer().bucket
    key = object_key(tenant_id=tenant, event_type="Tested", idempotency_key=tenant, sha256=sha256(_CLAIMED))
    if stored:
        client("s3").put_object(
            Bucket=bucket, Key=key, Body=_CLAIMED.upper(), ContentType="text/plain", IfNoneMatch="*"
        )
    claim = Claim(
        bucket=bucket, key=key, content_type="text/plain", content_length=len(_CLAIMED), sha256=sha256(_CLAIMED)
    )
    event = Event("Tested", tenant_id=tenant, message_id=tenant, payload=_CLAIMED, content_type="text/plain")
    published = producer_with(stack_settings(app.name, "Standard"), tenant).publish_claim(event, claim)
    return tenant, app.settled_row(tenant, sqs_message_id=published.sqs_message_id)
