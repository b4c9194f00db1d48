"""The fallbacks for older CDKs work on the pinned CDK. `test_lowest_versions.py` uses the oldest one."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Template

from claim_check_cdk import AccessLogBucket, ExtendedClientBucket, PostgresStore
from claim_check_cdk.base import cdk_versions
from tests.support.templates import findings, imported_vpc, make_stack

pytestmark = pytest.mark.slow


def test_an_upgrade_of_the_cdk_changes_nothing_about_how_buckets_are_emptied(monkeypatch):
    def template():
        stack = make_stack()
        for name in ("First", "Second"):
            AccessLogBucket(stack, name)
        cdk.RemovalPolicies.of(stack).destroy()
        return Template.from_stack(stack).to_json()

    new = template()
    monkeypatch.setattr(cdk_versions, "_IS_OLD_CDK", True)
    assert template() == new
    assert "Custom::S3AutoDeleteObjects" in str(new)


def test_cdk_nag_3_reads_the_acknowledgments_for_a_cdk_that_rejects_arns_in_them(monkeypatch):
    monkeypatch.setattr(cdk_versions, "_IS_OLD_CDK", True)
    monkeypatch.delattr(cdk.Validations, "acknowledge")
    stack = make_stack()
    imported = s3.Bucket.from_bucket_name(stack, "Imported", "imported")
    bucket = ExtendedClientBucket(stack, "Senders", bucket=imported, expiration=cdk.Duration.days(40))
    bucket.grant_read(iam.Role(stack, "Role", assumed_by=iam.AccountRootPrincipal()))
    assert findings(stack) == []


def test_a_vpc_that_was_imported_without_its_cidr_block_is_accepted():
    stack = make_stack()
    vpc = imported_vpc(stack)
    assert PostgresStore(secretsmanager.Secret.from_secret_name_v2(stack, "Secret", "db"), vpc=vpc).vpc is vpc
