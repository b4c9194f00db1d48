"""Checks the buckets that other producers write to, and that a pipeline only reads."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from claim_check_cdk.base.templates import Resource, Templates
from claim_check_cdk.buckets.extended_client import ExtendedClientBucket
from claim_check_cdk.buckets.sender_bucket import SenderBucket, common_prefix
from claim_check_cdk.pipeline.dropped_files import DropFolder
from claim_check_cdk.rules.buckets import is_encrypted_with_kms
from claim_check_cdk.rules.findings import ConstructFinding, Finding
from claim_check_cdk.rules.lifecycle import check_lifecycle
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.parts import Retention
from claim_check_cdk.rules.retention import fixed_expirations, needed_plan

_RETENTION_FIX: Final = (
    "lengthen or remove the rule. If you can't, shorten the plan below, for example by passing a shorter "
    "dead_letter_retention to the pipeline. Redrive its dead letters first, because that deletes the older ones, and "
    "makes its existing payloads expire sooner"
)

_KMS_ETAG_ERROR: Final = (
    "load_from() for {} has once_per='content', but its bucket is encrypted with KMS. S3 then gives equal content "
    "another ETag, so a file that is uploaded again is loaded twice. Fix: encrypt the bucket with S3-managed keys, or "
    "have each file uploaded under its own name and pass once_per='name'. If you change the encryption, keep the "
    "old key and grant the consumer kms:Decrypt on it, because existing files still need it."
)

_UNVERSIONED_ERROR: Final = (
    "load_from() for {} has once_per='upload', but its bucket has no versioning. An upload whose content was loaded "
    "before is then a duplicate, so the snapshots A, B, A end at B. Fix: pass versioned=True to the bucket. If no "
    "name is ever used twice, you can acknowledge this error instead."
)


@rule(Retention)
def check_retention(templates: Templates, recorded: Retention) -> Iterator[Finding]:
    keeper = recorded.keeper
    if not isinstance(keeper, ExtendedClientBucket | SenderBucket):
        return
    plan = needed_plan(templates, keeper)
    bucket = templates.resource_of(keeper.bucket)
    if plan is None or bucket is None:
        return
    prefix = common_prefix(keeper.prefix)
    if isinstance(keeper, ExtendedClientBucket):
        yield from check_lifecycle(bucket, plan, prefix=prefix, noncurrent=False)
        return
    expirations = fixed_expirations(keeper)
    for finding in check_lifecycle(
        bucket, plan, prefix=prefix, noncurrent=keeper.needs_versions, expirations=expirations, fix=_RETENTION_FIX
    ):
        yield replace(finding, value=f"named by {keeper.named_by}, {finding.value}")


@rule(Retention)
def check_once_per(templates: Templates, recorded: Retention) -> Iterator[ConstructFinding]:
    """Check that the encryption and versioning of a ``load_from`` bucket let the consumer recognize duplicates."""
    folder = recorded.keeper
    if not isinstance(folder, DropFolder):
        return
    if folder.once_per == "content" and (
        folder.bucket.encryption_key or is_encrypted_with_kms(templates, folder.bucket)
    ):
        yield ConstructFinding("content-etag", folder, _KMS_ETAG_ERROR.format(folder.pattern))
    bucket = templates.resource_of(folder.bucket)
    if folder.once_per == "upload" and bucket and not _may_have_versions(bucket):
        yield ConstructFinding("upload-versioning", folder, _UNVERSIONED_ERROR.format(folder.pattern))


def _may_have_versions(bucket: Resource) -> bool:
    """Return whether the bucket may be versioned. A value that isn't known until deployment counts as versioned."""
    is_locked = bucket.raw("ObjectLockEnabled") is True  # Object Lock turns on versioning.
    return is_locked or bucket.raw("VersioningConfiguration") not in (None, {"Status": "Suspended"})
