"""The constructs work with older and newer CDKs than the pinned one. `test_lowest_versions.py` uses the oldest."""

import json
import subprocess
import sys

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Template

from claim_check_cdk import AccessLogBucket, ExtendedClientBucket, PostgresStore
from claim_check_cdk.base import cdk_versions
from tests.support.pages import ROOT
from tests.support.templates import RUNTIME_RULES, findings, imported_vpc, make_stack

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


# --- A CDK that knows newer Pythons -----------------------------------------------------------------------------------


PROGRAM = """
import json, sys
from aws_cdk import aws_lambda as lambda_

output, newest = sys.argv[1:]
for minor in range(15, int(newest) + 1):
    if not hasattr(lambda_.Runtime, f"PYTHON_3_{minor}"):
        runtime = lambda_.Runtime(f"python3.{minor}", lambda_.RuntimeFamily.PYTHON)
        setattr(lambda_.Runtime, f"PYTHON_3_{minor}", runtime)

from claim_check_cdk import ClaimCheckFunction
from tests.support import every_construct, templates

app = every_construct.make_app(output)
stack = templates.make_stack(app=app)
ClaimCheckFunction(stack, "Default")
ClaimCheckFunction(stack, "Chosen", function_options={"runtime": lambda_.Runtime.PYTHON_3_14})
print(json.dumps(templates.findings(app)))
"""


def runtime_findings(output, *, newest_minor):
    command = [sys.executable, "-c", PROGRAM, str(output), str(newest_minor)]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    return {(rule, path) for rule, path in json.loads(done.stdout) if rule in RUNTIME_RULES}


def from_both_packs(function):
    return {(rule, f"Stack/{function}/Function/Resource") for rule in RUNTIME_RULES}


@pytest.mark.parametrize("newest_minor", [15, 16])
def test_only_a_chosen_runtime_is_reported(tmp_path, newest_minor):
    assert runtime_findings(tmp_path, newest_minor=newest_minor) == from_both_packs("Chosen")


def test_the_default_runtime_is_reported_again_before_aws_deprecates_it(tmp_path):
    assert runtime_findings(tmp_path, newest_minor=17) >= from_both_packs("Default")
