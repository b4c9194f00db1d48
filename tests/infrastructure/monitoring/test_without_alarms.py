"""A pipeline with ``alarms=False`` has no alarms, and still works with the constructs that add or display them."""

import json

import pytest
from aws_cdk import Duration
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check_cdk import (
    ClaimCheckPipeline,
    FifoOptions,
    InvalidSettingsError,
    Outbox,
    PipelineDashboard,
    WebhookDelivery,
)
from tests.support.fargate import add_worker, make_service
from tests.support.templates import findings, make_function, make_stack, resources

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
ALARM = "AWS::CloudWatch::Alarm"


def connected(stack, **options):
    pipeline = ClaimCheckPipeline(stack, "Scans", handler=HANDLER, **options)
    pipeline.subscribe(sns.Topic(stack, "Topic"))
    pipeline.load_from(s3.Bucket(stack, "Drops"), tenant_id="acme", once_per="name")


def blocking(stack, **options):
    ClaimCheckPipeline(stack, "Scans", handler=HANDLER, fifo=FifoOptions(on_poison="block"), **options)


def own_function(stack, **options):
    pipeline = ClaimCheckPipeline(stack, "Scans", **options)
    pipeline.add_consumer(make_function(stack, timeout=Duration.minutes(3), memory_size=512))


def webhooks(stack, **options):
    WebhookDelivery(stack, "Webhooks", **options)


def synthesized(build, **options):
    stack = make_stack()
    build(stack, **options)
    return Template.from_stack(stack).to_json()["Resources"]


@pytest.mark.parametrize("build", [connected, blocking, own_function, webhooks])
def test_alarms_false_removes_the_alarms_and_changes_nothing_else(build):
    usual = synthesized(build)
    others = {name: resource for name, resource in usual.items() if resource["Type"] != ALARM}
    assert len(others) < len(usual)
    assert synthesized(build, alarms=False) == others


def test_a_worker_keeps_its_autoscaling_alarms():
    stack = make_stack()
    add_worker(ClaimCheckPipeline(stack, "Scans", alarms=False), make_service(stack))
    assert [name[:-8] for name in resources(Template.from_stack(stack), ALARM)] == [
        "ServiceWorkerBacklog",
        "ServiceWorkerIdle",
    ]


def test_an_outbox_keeps_its_own_alarms():
    stack = make_stack()
    outbox = Outbox(stack, "Outbox", destinations={"scans": ClaimCheckPipeline(stack, "Scans", alarms=False)})
    assert len(resources(Template.from_stack(stack), ALARM)) == len(outbox.alarms) > 0


def test_the_dashboard_says_there_are_no_alarms_instead_of_healthy():
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Scans", handler=HANDLER, alarms=False)
    PipelineDashboard(stack, "Dashboard", pipeline=pipeline)
    dashboards = json.dumps(resources(Template.from_stack(stack), "AWS::CloudWatch::Dashboard"))
    assert "Stack/Scans has no alarms" in dashboards
    assert "healthy" not in dashboards
    assert "null" not in dashboards, "a widget without a position"
    assert pipeline.alarms.alarms == {}


def test_cdk_nag_findings_are_the_same_as_with_alarms():
    usual = make_stack()
    ClaimCheckPipeline(usual, "Scans", handler=HANDLER)
    without = make_stack()
    ClaimCheckPipeline(without, "Scans", handler=HANDLER, alarms=False)
    assert findings(without) == findings(usual)


def test_alarm_options_are_rejected_when_alarms_are_disabled():
    stack = make_stack()
    topic = sns.Topic(stack, "Topic")
    with pytest.raises(InvalidSettingsError, match="has no effect with alarms=False") as raised:
        ClaimCheckPipeline(stack, "Scans", alarms=False, alarm_topic=topic, max_age=Duration.hours(2))
    assert [mistake.argument for mistake in raised.value.mistakes] == ["alarm_topic", "max_age"]
