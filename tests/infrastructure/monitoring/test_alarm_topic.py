"""`AlarmTopic` lets CloudWatch alarms publish to it, and requires TLS."""

from __future__ import annotations

from aws_cdk import aws_kms as kms
from aws_cdk.assertions import Template

from claim_check_cdk import AlarmTopic
from tests.support.templates import findings, make_stack, only, resources, statements

ACCOUNT = {"StringEquals": {"aws:SourceAccount": {"Ref": "AWS::AccountId"}}}


def test_the_topic_policy_allows_cloudwatch_in_this_account_and_requires_tls() -> None:
    """A policy replaces the default one, under which alarms could publish: they need a statement of their own."""
    stack = make_stack()
    AlarmTopic(stack, "Alarms")
    refused, allowed = statements(only(Template.from_stack(stack), "AWS::SNS::TopicPolicy"))
    assert (refused["Effect"], refused["Condition"]) == ("Deny", {"Bool": {"aws:SecureTransport": "false"}})
    assert (allowed["Effect"], allowed["Action"]) == ("Allow", "sns:Publish")
    assert allowed["Principal"] == {"Service": "cloudwatch.amazonaws.com"}
    assert allowed["Condition"] == ACCOUNT


def test_cloudwatch_can_use_the_topics_customer_managed_key() -> None:
    """Without it, alarms to an encrypted topic are dropped in silence."""
    stack = make_stack()
    AlarmTopic(stack, "Alarms", encryption_key=kms.Key(stack, "Key", enable_key_rotation=True))
    template = Template.from_stack(stack)
    assert "KmsMasterKeyId" in only(template, "AWS::SNS::Topic")
    policy = only(template, "AWS::KMS::Key")["KeyPolicy"]["Statement"]
    (allowed,) = (one for one in policy if one.get("Sid") == "AlarmsOfThisAccount")
    assert allowed["Principal"] == {"Service": "cloudwatch.amazonaws.com"}
    assert allowed["Action"] == ["kms:Decrypt", "kms:GenerateDataKey*"]
    assert allowed["Condition"] == ACCOUNT


def test_each_email_address_gets_a_subscription() -> None:
    stack = make_stack()
    AlarmTopic(stack, "Alarms", emails=["oncall@example.com", "lead@example.com"])
    found = resources(Template.from_stack(stack), "AWS::SNS::Subscription").values()
    assert {(one["Protocol"], one["Endpoint"]) for one in found} == {
        ("email", "oncall@example.com"),
        ("email", "lead@example.com"),
    }
    assert findings(stack) == []


def test_emails_accepts_a_single_string() -> None:
    stack = make_stack()
    AlarmTopic(stack, "Alarms", emails="oncall@example.com")
    assert only(Template.from_stack(stack), "AWS::SNS::Subscription")["Endpoint"] == "oncall@example.com"
