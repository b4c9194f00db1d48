"""The policy simulator in an organization whose service control policies (SCPs) restrict Regions."""

from __future__ import annotations

import boto3
import pytest
from botocore.stub import ANY, Stubber

from claim_check.aws.session import Clients
from claim_check.messages.payload_kinds import Claim
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.shell import aws

ROLE = "arn:aws:iam::111122223333:role/consumer"
CLAIM = Claim(bucket="bucket", key="payloads/key", content_type="text/plain", content_length=1, sha256="0" * 64)
IN_REGION = {"ContextKeyName": "aws:RequestedRegion", "ContextKeyValues": ["eu-west-1"], "ContextKeyType": "string"}


@pytest.fixture(scope="module")
def clients():
    return Clients(boto3.Session(region_name="eu-west-1", aws_access_key_id="x", aws_secret_access_key="x"))


@pytest.mark.parametrize(
    "decision, by_organization, may_read, text",
    [
        ("allowed", True, True, "checked with the policies of the consumer's role"),
        ("implicitDeny", True, False, "checked with the policies of the consumer's role"),
        ("implicitDeny", False, None, "service control policy"),
        ("explicitDeny", False, None, "service control policy"),
    ],
)
def test_the_iam_policy_simulation_includes_the_region_and_is_inconclusive_on_an_scp_denial(
    clients, monkeypatch, *, decision, by_organization, may_read, text
):
    monkeypatch.setattr(aws, "shared", lambda: clients)
    result = {
        "EvalActionName": "s3:GetObject",
        "EvalDecision": decision,
        "OrganizationsDecisionDetail": {"AllowedByOrganizations": by_organization},
    }
    request = {"PolicySourceArn": ROLE, "ActionNames": ANY, "ResourceArns": ANY, "ContextEntries": [IN_REGION]}
    role = ConsumerRole(ROLE)
    with Stubber(clients.client("iam")) as iam:
        iam.add_response("simulate_principal_policy", {"EvaluationResults": [result]}, request)
        assert [role.may_read(CLAIM), role.may_read(CLAIM)] == [may_read] * 2
    assert text in str(role)
