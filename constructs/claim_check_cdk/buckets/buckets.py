"""Creates the private, encrypted buckets that don't hold payloads, such as the one for access logs."""

from collections.abc import Sequence
from typing import Any

from aws_cdk import Duration, RemovalPolicy
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from constructs import Construct

from claim_check_cdk.base.acknowledgements import acknowledge
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.buckets.bucket_policies import empty_if_destroyed, log_access


@checks_arguments(tokens_in_days=("expiration",))
class AccessLogBucket(Construct):
    """A bucket that receives server access logs from other buckets.

    ::

        logs = AccessLogBucket(stack, "AccessLogs").bucket
        pipeline = ClaimCheckPipeline(
            stack, "Sales", handler="sales.handler:handle", handler_package="sales", access_logs_bucket=logs
        )

    The log bucket blocks public access and requires TLS. It uses S3 managed keys, the only kind that the logging
    service can use without a grant. Each source bucket adds a statement to the log bucket's policy, so no ACLs are
    needed.

    Attributes:
        bucket: The underlying S3 bucket. Pass it as ``access_logs_bucket`` to other constructs.
    """

    def __init__(self, scope: Construct, construct_id: str, *, expiration: Duration | None = None) -> None:
        """Create the bucket.

        Args:
            scope: The parent construct, usually your stack.
            construct_id: An ID that is unique within ``scope``.
            expiration: How long to keep each log file. Defaults to 90 days.
        """
        super().__init__(scope, construct_id)
        expire = s3.LifecycleRule(id="expire-logs", expiration=expiration or Duration.days(90))
        self.bucket = make_bucket(self, lifecycle_rules=[expire])
        acknowledge(
            self.bucket,
            "AwsSolutions-S1",
            reason="This bucket holds access logs; logging it into itself would never end.",
        )


def make_bucket(
    scope: Construct,
    *,
    lifecycle_rules: Sequence[s3.LifecycleRule] = (),
    encryption_key: kms.IKey | None = None,
    access_logs_bucket: s3.IBucket | None = None,
    access_logs_prefix: str = "",
    **options: Any,
) -> s3.Bucket:
    """Create a private, encrypted bucket that requires TLS, with the construct ID ``Bucket``.

    Incomplete multipart uploads are aborted after a day. The bucket is retained by default. If its removal policy is
    changed to ``DESTROY``, it's deleted along with its objects.
    """
    bucket = s3.Bucket(
        scope,
        "Bucket",
        block_public_access=s3.BlockPublicAccess.BLOCK_ALL,
        object_ownership=s3.ObjectOwnership.BUCKET_OWNER_ENFORCED,
        encryption=s3.BucketEncryption.KMS if encryption_key else s3.BucketEncryption.S3_MANAGED,
        encryption_key=encryption_key,
        bucket_key_enabled=True if encryption_key else None,
        enforce_ssl=True,
        minimum_tls_version=1.2,
        removal_policy=RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
        lifecycle_rules=[
            *lifecycle_rules,
            # This needs its own rule, because S3 rejects it in a rule that has a tag filter.
            s3.LifecycleRule(id="abort-incomplete-uploads", abort_incomplete_multipart_upload_after=Duration.days(1)),
        ],
        **options,
    )
    empty_if_destroyed(bucket)
    if access_logs_bucket is not None:
        log_access(scope, bucket, access_logs_bucket, access_logs_prefix)
    return bucket
