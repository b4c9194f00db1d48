"""``once_per`` determines a `load_from` location's settings, grants, and warnings."""

import json

import pytest
from aws_cdk import Duration
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError
from tests.support.pages import EXAMPLES
from tests.support.templates import errors_of, make_stack, resources, rules_of, statements, warnings_of

pytestmark = pytest.mark.slow

HANDLER = {"handler": "partners.handler:handle", "handler_package": EXAMPLES / "dropped_files" / "partners"}


def loading(once_per, bucket=lambda stack: s3.Bucket(stack, "Drops", versioned=True), **options):
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline", alarms=False, **HANDLER, **options)
    pipeline.load_from(bucket(stack), prefix="acme/", tenant_id="acme", once_per=once_per)
    return stack


@pytest.mark.parametrize(
    "once_per, actions",
    [
        ("upload", set()),
        ("content", {"s3:ListBucketVersions"}),
        ("name", {"s3:ListBucketVersions", "dynamodb:Query"}),
    ],
)
def test_each_once_per_value_grants_only_what_it_needs(once_per, actions):
    stack = loading(once_per)
    policies = resources(Template.from_stack(stack), "AWS::IAM::Policy")
    granted = json.dumps([statements(policy) for name, policy in policies.items() if "Consumer" in name])
    assert {action for action in ("s3:ListBucketVersions", "dynamodb:Query") if action in granted} == actions


def test_once_per_is_required():
    with pytest.raises(InvalidSettingsError, match=r"once_per = None: is required.*has used 'upload'.*catch-up --go"):
        loading(None)


def with_own_key(stack):
    return s3.Bucket(stack, "Drops", encryption_key=kms.Key(stack, "Key"))


def with_managed_key(stack):
    return s3.Bucket(stack, "Drops", encryption=s3.BucketEncryption.KMS_MANAGED)


def with_s3_keys(stack):
    return s3.Bucket(stack, "Drops", encryption=s3.BucketEncryption.S3_MANAGED)


@pytest.mark.parametrize(
    "once_per, bucket, fails",
    [
        ("content", with_own_key, True),
        ("content", with_managed_key, True),
        ("content", with_s3_keys, False),
        ("name", with_own_key, False),
    ],
)
def test_synthesis_fails_when_files_in_a_kms_encrypted_bucket_are_deduplicated_by_content(once_per, bucket, fails):
    assert bool(errors_of(loading(once_per, bucket), "content-etag")) == fails


@pytest.mark.parametrize(
    "once_per, bucket, fails",
    [
        ("upload", with_s3_keys, True),
        ("upload", lambda stack: s3.Bucket(stack, "Drops", versioned=True), False),
        ("upload", lambda stack: s3.Bucket.from_bucket_name(stack, "Drops", "drops"), False),
        ("content", with_s3_keys, False),
    ],
)
def test_synthesis_fails_when_every_upload_must_be_loaded_but_the_bucket_is_unversioned(once_per, bucket, fails):
    assert bool(errors_of(loading(once_per, bucket), "upload-versioning")) == fails


@pytest.mark.parametrize(
    "once_per, versioning, days, fails",
    [
        ("upload", "versioned", 1, True),
        ("upload", "object_lock_enabled", 68, True),
        ("upload", "versioned", 69, False),
        ("name", "versioned", 1, False),
    ],
)
def test_synthesis_fails_when_every_upload_must_be_loaded_but_old_versions_expire_early(
    once_per, versioning, days, fails
):
    rule = s3.LifecycleRule(noncurrent_version_expiration=Duration.days(days))
    stack = loading(once_per, lambda stack: s3.Bucket(stack, "Drops", lifecycle_rules=[rule], **{versioning: True}))
    expected = f"= {days} d for noncurrent versions: must be at least 69 d"
    assert [expected in error for error in errors_of(stack, "payload-retention")] == [True] * fails


def test_an_imported_bucket_must_keep_old_versions_too_when_every_upload_must_be_loaded():
    stack = loading("upload", lambda stack: s3.Bucket.from_bucket_name(stack, "Drops", "drops"))
    (warning,) = warnings_of(stack, "imported-bucket")
    assert "noncurrent versions, for at least 69 days" in warning


@pytest.mark.parametrize("once_per, options", [("file", {}), ("name", {"payload_access": "none"})])
def test_an_unusable_once_per_is_rejected(once_per, options):
    with pytest.raises(InvalidSettingsError, match="once_per"):
        loading(once_per, **options)


def test_object_lock_counts_as_versioning():
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Drops", object_lock_enabled=True)
    ClaimCheckPipeline(stack, "Files", alarms=False).load_from(bucket, tenant_id="acme", once_per="upload")
    assert rules_of(stack) == set()
