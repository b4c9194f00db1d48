"""A pipeline passes event source options on to the CDK's `EventSourceMapping`."""

import pytest
from aws_cdk import Duration
from aws_cdk import aws_lambda as lambda_
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, WebhookDelivery
from tests.support.fargate import add_worker, make_service
from tests.support.templates import make_function, make_stack, new_stack, only

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
OPTIONS = {"enabled": False, "metrics_config": lambda_.MetricsConfig(metrics=[lambda_.MetricType.EVENT_COUNT])}


def handler(stack):
    ClaimCheckPipeline(stack, "Scans", handler=HANDLER, event_source_options=OPTIONS)


def own_function(stack):
    pipeline = ClaimCheckPipeline(stack, "Scans", event_source_options=OPTIONS)
    pipeline.add_consumer(make_function(stack, timeout=Duration.minutes(3), memory_size=512))


def webhooks(stack):
    WebhookDelivery(stack, "Webhooks", event_source_options=OPTIONS)


@pytest.mark.parametrize("build", [handler, own_function, webhooks])
def test_options_are_added_to_the_mapping_alongside_the_pipelines_own(build):
    stack = make_stack()
    build(stack)
    mapping = only(Template.from_stack(stack), "AWS::Lambda::EventSourceMapping")
    assert mapping["Enabled"] is False
    assert mapping["MetricsConfig"] == {"Metrics": ["EventCount"]}
    assert mapping["FunctionResponseTypes"] == ["ReportBatchItemFailures"]


@pytest.mark.parametrize(
    "name, says",
    [
        ("batch_size", "is set by the construct. Fix: pass batch_size to the construct"),
        ("provisioned_poller_config", "Fix: pass provisioned_pollers"),
        ("report_batch_item_failures", "Lambda would delete messages that failed"),
        ("retry_attempts", "Fix: pass max_attempts"),
        ("starting_position", "must be an option of an SQS event source"),
        ("enable", "enabled, filter_encryption, filters, metrics_config. Fix: correct its name"),
    ],
)
def test_an_unsupported_event_source_option_is_rejected(name, says):
    with pytest.raises(InvalidSettingsError, match=f"1 invalid setting:\n.*event_source_options = '{name}'.*{says}"):
        ClaimCheckPipeline(make_stack(), "Scans", event_source_options={name: 1})


def test_event_source_options_are_rejected_for_a_worker():
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Scans", event_source_options={"enabled": False})
    with pytest.raises(InvalidSettingsError, match=r"event_source_options = .*has no effect on a worker"):
        add_worker(pipeline, make_service(stack))


def test_another_function_can_read_the_queue_of_a_paused_consumer():
    stack = new_stack()
    paused = ClaimCheckPipeline(stack, "Orders", handler=HANDLER, alarms=False, event_source_options={"enabled": False})
    make_function(stack).add_event_source_mapping("Old", event_source_arn=paused.queue.queue.queue_arn)
    Template.from_stack(stack).resource_count_is("AWS::Lambda::EventSourceMapping", 2)
