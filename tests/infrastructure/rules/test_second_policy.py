"""AWS keeps one policy for a queue or topic, so synthesis reports a second one beside the constructs' own."""

import json

import pytest
from aws_cdk import Duration, Stack
from aws_cdk import aws_events as events
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, MessageQueue, Outbox, PayloadBucket, S3Ingest
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    errors_of,
    make_stack,
    resources,
    without_function,
)

pytestmark = pytest.mark.slow

PARTNER = "111122223333"
OTHER_ACCOUNT = "444455556666"


def for_partner(resource):
    action = "sqs:SendMessage" if isinstance(resource, sqs.Queue) else "sns:Publish"
    return iam.PolicyStatement(actions=[action], resources=["*"], principals=[iam.AccountPrincipal(PARTNER)])


def separate_policy(stack, resource):
    if isinstance(resource, sqs.Queue):
        policy = sqs.QueuePolicy(stack, "Partner", queues=[resource])
    else:
        policy = sns.TopicPolicy(stack, "Partner", topics=[resource])
    policy.document.add_statements(for_partner(resource))


def cfn_policy(stack, resource):
    document = iam.PolicyDocument(statements=[for_partner(resource)])
    cfn = resource.node.default_child
    if isinstance(resource, sqs.Queue):
        sqs.CfnQueuePolicy(stack, "Cfn", queues=[cfn.attr_queue_url], policy_document=document)
    else:
        sns.CfnTopicPolicy(stack, "Cfn", topics=[cfn.attr_topic_arn], policy_document=document)


def inline_policy(stack, resource):
    document = iam.PolicyDocument(statements=[for_partner(resource)])
    if isinstance(resource, sqs.Queue):
        sqs.CfnQueueInlinePolicy(stack, "Inline", queue=resource.queue_url, policy_document=document)
    else:
        sns.CfnTopicInlinePolicy(stack, "Inline", topic_arn=resource.topic_arn, policy_document=document)


def policy_by_name(stack, resource):
    document = iam.PolicyDocument(statements=[for_partner(resource)])
    if isinstance(resource, sqs.Queue):
        url = f"https://sqs.{stack.region}.amazonaws.com/{stack.account}/{resource.node.default_child.queue_name}"
        sqs.CfnQueuePolicy(stack, "Cfn", queues=[url], policy_document=document)
    else:
        arn = stack.format_arn(service="sns", resource=resource.topic_name)
        sns.CfnTopicPolicy(stack, "Cfn", topics=[arn], policy_document=document)


def own_queue(stack):
    redrive = sqs.DeadLetterQueue(queue=sqs.Queue(stack, "Dead"), max_receive_count=100)
    return sqs.Queue(stack, "Own", visibility_timeout=Duration.minutes(30), dead_letter_queue=redrive)


def subscribed_queue(stack):
    queue = own_queue(stack)
    tested = without_function(stack, queue=queue)
    tested.subscribe(sns.Topic(stack, "Events"))
    tested.subscribe(events.EventBus(stack, "Bus"))
    return queue


def queue_for_files(stack):
    queue = own_queue(stack)
    without_function(stack, queue=queue).load_from(s3.Bucket(stack, "Drops"), tenant_id="acme", once_per="name")
    return queue


def queue_of_ingest(stack):
    queue = own_queue(stack)
    S3Ingest(
        stack, "Ingest", queue=queue, apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, reconcile=False
    )
    return queue


def queue_of_outbox(stack):
    return Outbox(stack, "Outbox", destinations={"orders": without_function(stack)}).undelivered


def granted_queue(stack):
    queue = own_queue(stack)
    MessageQueue(stack, "Queue", queue=queue).grant_publish(iam.AccountPrincipal(OTHER_ACCOUNT))
    return queue


def granted_topic(stack):
    topic = sns.Topic(stack, "Own")
    tested = without_function(stack)
    tested.subscribe(topic)
    tested.grant_publish(iam.AccountPrincipal(OTHER_ACCOUNT), topic=topic)
    return topic


def own_alarm_topic(stack):
    topic = sns.Topic(stack, "Own", enforce_ssl=True)
    ClaimCheckPipeline(stack, "Tested", alarm_topic=topic)
    return topic


def created_topic(stack):
    return AlarmTopic(stack, "Alarms").topic


def created_queue(stack):
    queue = MessageQueue(stack, "Queue")
    queue.grant_publish(iam.AccountPrincipal(OTHER_ACCOUNT))
    return queue.queue


@pytest.mark.parametrize(
    "build, attach",
    [
        (subscribed_queue, separate_policy),
        (queue_for_files, separate_policy),
        (queue_of_ingest, separate_policy),
        (queue_of_outbox, separate_policy),
        (granted_queue, separate_policy),
        (granted_queue, cfn_policy),
        (granted_queue, inline_policy),
        (granted_topic, separate_policy),
        (own_alarm_topic, separate_policy),
        (created_topic, separate_policy),
        (created_topic, cfn_policy),
        (created_topic, inline_policy),
        (created_topic, policy_by_name),
        (created_queue, policy_by_name),
    ],
)
def test_a_second_policy_is_one_error(build, attach):
    stack = make_stack(bare=True)
    resource = build(stack)
    attach(stack, resource)
    (error,) = errors_of(stack, "permissions")
    assert error.startswith(f"'{resource.node.path}/Resource': 2 policy resources")


@pytest.mark.parametrize("name, errors", [("payloads", 1), ("reports", 0)])
def test_a_policy_that_spells_out_a_buckets_name_counts(name, errors):
    stack = make_stack(bare=True)
    bucket = PayloadBucket(stack, "Payloads")
    bucket.bucket.node.default_child.bucket_name = "payloads"
    without_function(stack, bucket=bucket)
    s3.CfnBucketPolicy(stack, "Own", bucket=name, policy_document={"Statement": []})
    assert ["2 policy resources" in error for error in errors_of(stack, "permissions")] == [True] * errors


def test_a_policy_in_another_stack_counts():
    stack = make_stack(bare=True)
    separate_policy(Stack(stack.node.root, "Partners"), granted_queue(stack))
    assert len(errors_of(stack, "permissions")) == 1


@pytest.mark.parametrize(
    "build, kind, service",
    [(subscribed_queue, "AWS::SQS::QueuePolicy", "sns"), (own_alarm_topic, "AWS::SNS::TopicPolicy", "cloudwatch")],
)
def test_the_advised_call_admits_both_senders_in_one_policy(build, kind, service):
    stack = make_stack(bare=True)
    resource = build(stack)
    resource.add_to_resource_policy(for_partner(resource))
    policies = map(json.dumps, resources(Template.from_stack(stack), kind).values())
    (policy,) = (text for text in policies if PARTNER in text)
    assert f"{service}.amazonaws.com" in policy
    assert errors_of(stack, "permissions") == []


@pytest.mark.parametrize("attach", [separate_policy, cfn_policy, inline_policy])
def test_a_created_queues_second_policy_is_one_error(attach):
    stack = make_stack(bare=True)
    attach(stack, created_queue(stack))
    (error,) = errors_of(stack, "permissions")
    assert "2 policy resources" in error


def test_a_resource_that_the_constructs_do_not_use_is_left_alone():
    stack = make_stack(bare=True)
    created_queue(stack)
    separate_policy(stack, sqs.Queue(stack, "Unrelated", enforce_ssl=True))
    assert errors_of(stack, "permissions") == []


@pytest.mark.parametrize("service, errors", [("events", 1), ("cloudwatch", 0)])
def test_an_alarm_topics_inline_policy_is_an_error_if_it_shuts_out_cloudwatch(service, errors):
    stack = make_stack(bare=True)
    topic = sns.Topic(stack, "Own")
    statement = for_partner(topic)
    statement.add_service_principal(f"{service}.amazonaws.com")
    document = iam.PolicyDocument(statements=[statement])
    sns.CfnTopicInlinePolicy(stack, "Inline", topic_arn=topic.topic_arn, policy_document=document)
    ClaimCheckPipeline(stack, "Tested", alarm_topic=topic)
    assert len(errors_of(stack, "permissions")) == errors
