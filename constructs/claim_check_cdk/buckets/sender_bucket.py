"""Wraps another producer's bucket, from which a pipeline reads payloads without changing the bucket."""

from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from constructs import Construct

from claim_check.spec.object_keys import TENANT_PLACEHOLDER, is_foreign_prefix
from claim_check_cdk.base.validation import Mistakes
from claim_check_cdk.buckets.bucket_policies import grant_objects
from claim_check_cdk.policies.grants import is_foreign
from claim_check_cdk.queues.retained_for_queues import RetainedForQueues


class SenderBucket(RetainedForQueues):
    """The keys that a pipeline reads in another producer's bucket, which must keep them for its queues."""

    _lists_versions = False

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        bucket: s3.IBucket,
        prefix: str,
        suffix: str = "",
        named_by: str = "foreign.buckets",
        needs_versions: bool = False,
    ) -> None:
        """``prefix`` and ``suffix`` select the keys that the pipeline reads. Errors name the argument ``named_by``.

        Noncurrent versions are checked only with ``needs_versions``, because messages may never refer to them.
        """
        super().__init__(scope, construct_id, argument="lifecycle", given=None)
        self.bucket = bucket
        self._seen = bucket
        self.prefix = prefix
        self.pattern = f"{key_pattern(prefix)}{suffix}"
        self.named_by = named_by
        self.needs_versions = needs_versions
        versions = ", and their noncurrent versions," if needs_versions else ""
        self._warn_if_unchecked(bucket, f"that match {self.pattern}{versions}")

    def grant_read(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to read payloads and their versions, and to tell a missing payload from denied access."""
        return grant_objects(
            grantee,
            self.bucket if is_foreign(grantee, self.bucket) else self._seen,  # Across accounts, its policy changes too.
            [self.pattern],
            ["s3:GetObject", "s3:GetObjectVersion"],
            reason="Another producer chooses the keys, so its payloads are named by prefix: one bucket of its own.",
            key_actions=["kms:Decrypt"],
            listing=True,
            versions=self._lists_versions,
        )


def check_prefix(mistakes: Mistakes, argument: str, prefix: str) -> None:
    if not is_foreign_prefix(prefix) or "," in prefix:
        limit = f"must not contain wildcards or commas, and must have a slash after {TENANT_PLACEHOLDER}"
        fix = f"pass a literal prefix, such as exports/ or exports/{TENANT_PLACEHOLDER}/"
        mistakes.add(argument, repr(prefix), limit, fix)


def common_prefix(prefix: str) -> str:
    """Return the part of the prefix before ``{tenant}``, which all tenants' keys share."""
    return prefix.partition(TENANT_PLACEHOLDER)[0]


def key_pattern(prefix: str) -> str:
    """Return an IAM wildcard pattern that matches all tenants' keys under the prefix."""
    return f"{prefix.replace(TENANT_PLACEHOLDER, '*')}*"
