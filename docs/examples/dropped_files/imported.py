"""Load files from a bucket that the app doesn't manage."""

import aws_cdk as cdk
from aws_cdk import aws_s3 as s3

from claim_check_cdk import ClaimCheckPipeline


def load_from_shared_bucket(stack: cdk.Stack, pipeline: ClaimCheckPipeline) -> None:
    bucket = s3.Bucket.from_bucket_name(stack, "Shared", "shared-drops")
    pipeline.load_from(bucket, prefix="initech/", suffix=".csv", tenant_id="initech", once_per="name")
