"""`AlarmTopic` lets CloudWatch alarms publish to it, and requires TLS."""

import pytest
from aws_cdk import Aws, Environment, NestedStack
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template
from aws_cdk.aws_cloudwatch_actions import SnsAction

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, InvalidSettingsError
from tests.support.templates import errors_of, findings, make_stack, new_app, only, resources, statements, warnings_of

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


HOME, OTHER = "111122223333", "444455556666"


def in_accounts():
    app = new_app()
    return [make_stack(f"In{one}", app=app, env=Environment(account=one, region="eu-west-1")) for one in (HOME, OTHER)]


def allow_alarms_of(account):
    return iam.PolicyStatement(
        actions=["sns:Publish"],
        resources=["*"],
        principals=[iam.ServicePrincipal("cloudwatch.amazonaws.com")],
        conditions={"StringEquals": {"aws:SourceAccount": account}},
    )


def test_a_topic_with_the_default_policy_is_rejected_for_another_accounts_alarms() -> None:
    stacks = in_accounts()
    topic = sns.Topic(stacks[0], "Alarms", topic_name="alarms")
    for stack in stacks:
        ClaimCheckPipeline(stack, "Pipeline", alarm_topic=topic)
    (error,) = errors_of(stacks[0], "permissions")
    assert (OTHER in error, "enforce_ssl=True" in error) == (True, True)


def test_a_topic_that_requires_tls_admits_the_alarms_of_both_accounts() -> None:
    stacks = in_accounts()
    topic = sns.Topic(stacks[0], "Alarms", topic_name="alarms", enforce_ssl=True)
    for stack in stacks:
        ClaimCheckPipeline(stack, "Pipeline", alarm_topic=topic)
    _, *allowed = statements(only(Template.from_stack(stacks[0]), "AWS::SNS::TopicPolicy"))
    assert [one["Condition"]["StringEquals"]["aws:SourceAccount"] for one in allowed] == [HOME, OTHER]


@pytest.mark.parametrize("allowed, error_count", [([HOME], 1), ([OTHER], 1), ([HOME, OTHER], 0)])
def test_the_apps_own_topic_policy_must_admit_every_account_with_alarms(allowed, error_count) -> None:
    stacks = in_accounts()
    topic = sns.Topic(stacks[0], "Alarms", topic_name="alarms")
    sns.TopicPolicy(stacks[0], "Policy", topics=[topic]).document.add_statements(allow_alarms_of(allowed))
    for stack in stacks:
        ClaimCheckPipeline(stack, "Pipeline", alarm_topic=topic)
    assert len(errors_of(stacks[0], "permissions")) == error_count


@pytest.mark.parametrize(
    "arn, allowed, says",
    [
        (f"arn:aws:sns:eu-west-1:{HOME}:alarms", [HOME, OTHER], None),
        (f"arn:{Aws.PARTITION}:sns:{Aws.REGION}:{Aws.ACCOUNT_ID}:alarms", [HOME, OTHER], None),
        (f"arn:aws:sns:eu-west-1:{HOME}:alarms", [HOME], "no statement"),
        (f"arn:aws:sns:eu-west-1:{HOME}:orders", [HOME, OTHER], "default policy"),
    ],
    ids=["literal", "pseudo parameters", "one account", "another topic"],
)
def test_a_topic_policy_may_spell_out_its_topics_arn(arn, allowed, says) -> None:
    stacks = in_accounts()
    topic = sns.Topic(stacks[0], "Alarms", topic_name="alarms")
    document = iam.PolicyDocument(statements=[allow_alarms_of(allowed)])
    sns.CfnTopicPolicy(stacks[0], "Policy", topics=[arn], policy_document=document)
    ClaimCheckPipeline(stacks[1], "Pipeline", alarm_topic=topic)
    assert [says in error for error in errors_of(stacks[0], "permissions")] == ([True] if says else [])


def test_a_topic_policy_in_another_account_is_for_that_accounts_topic() -> None:
    stacks = in_accounts()
    topic = sns.Topic(stacks[0], "Alarms", topic_name="alarms")
    arn = f"arn:aws:sns:eu-west-1:{Aws.ACCOUNT_ID}:alarms"
    document = iam.PolicyDocument(statements=[allow_alarms_of([HOME, OTHER])])
    sns.CfnTopicPolicy(stacks[1], "Policy", topics=[arn], policy_document=document)
    ClaimCheckPipeline(stacks[1], "Pipeline", alarm_topic=topic)
    assert ["default policy" in error for error in errors_of(stacks[0], "permissions")] == [True]


@pytest.mark.parametrize("owner, warning_count", [(HOME, 0), (OTHER, 1)])
def test_an_imported_topic_gets_a_warning_if_it_is_in_another_account(owner, warning_count) -> None:
    stack, _ = in_accounts()
    topic = sns.Topic.from_topic_arn(stack, "Alarms", f"arn:aws:sns:eu-west-1:{owner}:alarms")
    ClaimCheckPipeline(stack, "Pipeline", alarm_topic=topic)
    assert len(warnings_of(stack, "resource-policy")) == warning_count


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


@pytest.mark.parametrize("emails", ["", ["oncall@example.com", ""]])
def test_an_empty_email_address_is_rejected(emails) -> None:
    with pytest.raises(InvalidSettingsError) as raised:
        AlarmTopic(make_stack(), "Alarms", emails=emails)
    assert [mistake.argument for mistake in raised.value.mistakes] == ["emails"]


def notified_by_alarm(topic):
    stack = topic.topic.stack
    metric = cloudwatch.Metric(namespace="Shop", metric_name="Refunds")
    metric.create_alarm(stack, "Alarm", threshold=1, evaluation_periods=1).add_alarm_action(SnsAction(topic))
    return only(Template.from_stack(stack), "AWS::CloudWatch::Alarm")["AlarmActions"]


def test_an_sns_action_notifies_the_construct_itself() -> None:
    stack = make_stack()
    topic = AlarmTopic(stack, "Alarms")
    assert notified_by_alarm(topic) == [stack.resolve(topic.topic.topic_arn)]


def test_require_email_subscribes_every_topic_of_a_stack_to_one_parameter_without_a_default() -> None:
    stack = make_stack()
    for scope in (stack, NestedStack(stack, "Nested")):
        AlarmTopic(scope, "Alarms", require_email=True)
    template = Template.from_stack(stack)
    assert "Default" not in template.to_json()["Parameters"]["AlarmEmail"]
    assert only(template, "AWS::SNS::Topic")["Subscription"] == [
        {"Protocol": "email", "Endpoint": {"Ref": "AlarmEmail"}}
    ]
    assert list(only(template, "AWS::CloudFormation::Stack")["Parameters"].values()) == [{"Ref": "AlarmEmail"}]


@pytest.mark.parametrize("emails, is_local", [(["oncall@example.com"], False), ([], True)])
def test_require_email_asks_for_nothing_if_there_is_an_address_or_on_the_emulator(emails, is_local) -> None:
    stack = make_stack(flags=False, context={"claim-check:local": is_local})
    AlarmTopic(stack, "Alarms", emails=emails, require_email=True)
    assert "AlarmEmail" not in str(Template.from_stack(stack).to_json())
