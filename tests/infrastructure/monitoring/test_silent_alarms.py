"""Synthesis fails if a construct's alarms notify no one, and attached constructs use their pipeline's topic."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_events as events
from aws_cdk.assertions import Template

from claim_check_cdk import (
    AlarmTopic,
    ClaimCheckPipeline,
    DlqMonitor,
    Outbox,
    ProducerFunction,
    Reconciler,
    S3Ingest,
    UploadApi,
    WebhookDelivery,
)
from tests.support.templates import HANDLER, PACKAGE, accept, errors_of, resources

pytestmark = pytest.mark.slow


def unacknowledged_stack(**context):
    """The shared helpers acknowledge the finding that these tests are about."""
    return cdk.Stack(cdk.App(context={"aws:cdk:bundling-stacks": [], **context}), "Stack")


def topic_in(stack):
    return AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic


def standalone(stack, **options):
    ClaimCheckPipeline(stack, "Pipeline", **options)
    S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **options)
    WebhookDelivery(stack, "Webhooks", **options)


def attached(stack, pipeline):
    DlqMonitor(stack, "Monitor", queue=pipeline.queue, consumer_name=pipeline.consumer_name)
    Outbox(stack, "Outbox").add_destination("orders", pipeline)
    ProducerFunction(stack, "Producer", pipeline=pipeline)
    Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline])
    UploadApi(stack, "Uploads", pipeline=pipeline)


def silent(stack):
    alarms = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm")
    assert alarms
    return [name for name, alarm in alarms.items() if not alarm.get("AlarmActions")]


def test_each_construct_without_a_topic_is_an_error_that_can_be_acknowledged():
    stack = unacknowledged_stack()
    standalone(stack)
    assert len(errors_of(stack, "silent-alarms")) == 3
    accept(stack, "silent-alarms")
    assert errors_of(stack, "silent-alarms") == []


def test_with_the_advised_topic_every_alarm_notifies():
    stack = unacknowledged_stack()
    standalone(stack, alarm_topic=topic_in(stack))
    attached(stack, stack.node.find_child("Pipeline"))
    assert silent(stack) == []


def test_a_topic_in_another_stack_is_not_inherited():
    first = unacknowledged_stack()
    second = cdk.Stack(first.node.root, "Second")
    attached(second, ClaimCheckPipeline(first, "Pipeline", alarm_topic=topic_in(first)))
    assert len(errors_of(second, "silent-alarms")) == 5


def without_alarms(stack):
    attached(stack, ClaimCheckPipeline(stack, "Pipeline", alarms=False))


def with_composite_alarm(stack):
    alarms = ClaimCheckPipeline(stack, "Pipeline").alarms.alarms.values()
    cloudwatch.CompositeAlarm(stack, "Any", alarm_rule=cloudwatch.AlarmRule.any_of(*alarms))


def with_rule(stack):
    ClaimCheckPipeline(stack, "Pipeline")
    events.Rule(stack, "Alarms", event_pattern=events.EventPattern(source=["aws.cloudwatch"]))


@pytest.mark.parametrize("build", [without_alarms, with_composite_alarm, with_rule])
def test_an_app_that_monitors_another_way_needs_no_topic(build):
    stack = unacknowledged_stack()
    build(stack)
    assert errors_of(stack, "silent-alarms") == []


def test_the_emulator_needs_no_topic():
    stack = unacknowledged_stack(**{"claim-check:local": "true"})
    ClaimCheckPipeline(stack, "Pipeline")
    assert errors_of(stack, "silent-alarms") == []
