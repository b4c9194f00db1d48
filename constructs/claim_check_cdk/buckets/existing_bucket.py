"""Wraps a plain S3 bucket that is passed to a pipeline, and that may also hold the app's own objects."""

from claim_check.spec.object_keys import PAYLOAD_PREFIX
from claim_check_cdk.buckets.payload_bucket import PayloadBucket


class ExistingPayloadBucket(PayloadBucket):
    """A `PayloadBucket` that expires only the keys that the library writes."""

    expiring_prefix = f"{PAYLOAD_PREFIX}tenants/"
