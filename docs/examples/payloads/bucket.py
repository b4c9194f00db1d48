"""A bucket for a PayloadStore, and the permissions of its two sides."""

import aws_cdk as cdk
from aws_cdk import aws_iam as iam

from claim_check_cdk import PayloadBucket


def add_bucket(stack: cdk.Stack, sender: iam.IGrantable, receiver: iam.IGrantable) -> None:
    # Keep payloads for a day longer than any of your messages can wait.
    bucket = PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(30))
    bucket.grant_put(sender)
    bucket.grant_read(receiver)
    cdk.CfnOutput(stack, "Bucket", value=bucket.bucket.bucket_name)
