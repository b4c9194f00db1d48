"""Alarms watch routes, imported DLQs, and indexes, and silenced metrics cause a warning."""

from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_logs as logs
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, MessageQueue
from tests.support.paging import apps
from tests.support.templates import (
    errors_of,
    imported_queue,
    make_function,
    make_stack,
    resources,
    warnings_of,
)

pytestmark = pytest.mark.slow


def alarms_of(stack: cdk.Stack, metric: str) -> list[Any]:
    alarms = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm").values()
    return [alarm for alarm in alarms if alarm.get("MetricName") == metric]


def test_each_load_from_rule_has_an_alarm_for_lost_events() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    bucket = s3.Bucket(stack, "Drop")
    for number in range(12):
        pipeline.load_from(
            bucket, prefix=f"{number}/", suffix=".csv", tenant_id="t", event_type="File", once_per="name"
        )
    rules = resources(Template.from_stack(stack), "AWS::Events::Rule")
    assert len(rules) > 1
    assert [alarm["Dimensions"] for alarm in alarms_of(stack, "InvocationsFailedToBeSentToDlq")] == [
        [{"Name": "RuleName", "Value": {"Fn::GetAtt": [rule, "RuleName"]}}] for rule in rules
    ]


def test_a_pipeline_creates_a_delivery_alarm_for_the_default_bus_and_none_for_a_cross_account_topic() -> None:
    stack = make_stack(env=cdk.Environment(account="111122223333", region="eu-west-1"))
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    pipeline.subscribe(events.EventBus.from_event_bus_name(stack, "Bus", "default"))
    pipeline.subscribe(sns.Topic.from_topic_arn(stack, "Topic", "arn:aws:sns:eu-west-1:444455556666:orders"))
    (alarm,) = alarms_of(stack, "InvocationsFailedToBeSentToDlq")
    assert [dimension["Name"] for dimension in alarm["Dimensions"]] == ["RuleName"]
    assert alarms_of(stack, "NumberOfNotificationsFailedToRedriveToDlq") == []


@pytest.mark.parametrize("build", [apps.pipeline, apps.ingest])
def test_the_expiring_alarm_fires_at_half_of_an_imported_dlqs_declared_retention(build: Any) -> None:
    stack = make_stack(bundling=False)
    queue = MessageQueue(
        stack,
        "Queue",
        function_timeout=cdk.Duration.minutes(3),
        dead_letter_queue=imported_queue(stack),
        dead_letter_retention=cdk.Duration.days(4),
    )
    build(stack, queue=queue)
    alarms = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm")
    assert [alarm["EvaluationPeriods"] for name, alarm in alarms.items() if "DeadLettersExpiring" in name] == [48]


def silenced(stack: cdk.Stack) -> list[str]:
    """The paths with an error."""
    paths = (error.split("'")[1] for error in errors_of(stack, "silenced-metrics"))
    return sorted(path.removeprefix("Stack/").removesuffix("/Resource") for path in paths)


def test_functions_whose_metrics_are_silenced_fail_synthesis() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    cheap = logs.LogGroupClass.INFREQUENT_ACCESS
    logs.LogGroup(stack, "ByName", log_group_name="/aws/lambda/named", log_group_class=cheap)
    producers: dict[str, Any] = {
        "Dev": {"environment": {"POWERTOOLS_DEV": "1"}},
        "NotDev": {"environment": {"POWERTOOLS_DEV": "false"}},
        "DevWithMetrics": {"environment": {"POWERTOOLS_DEV": "true", "POWERTOOLS_METRICS_DISABLED": "false"}},
        "Disabled": {"environment": {"POWERTOOLS_METRICS_DISABLED": "True"}},
        "Logging": {"log_group": logs.LogGroup(stack, "Given", log_group_class=cheap)},
        "Named": {"function_name": "named"},
    }
    for name, options in producers.items():
        pipeline.add_producer(make_function(stack, name, **options), library_layer=False)
    unrelated = logs.LogGroup(stack, "UnrelatedLog", log_group_class=cheap)
    make_function(stack, "Unrelated", environment={"POWERTOOLS_DEV": "1"}, log_group=unrelated)
    assert silenced(stack) == ["ByName", "Dev", "Disabled", "Given"]


def test_a_worker_fails_synthesis_when_its_log_group_class_is_infrequent_access() -> None:
    stack = make_stack()
    apps.worker(stack)
    (group,) = [child for child in stack.node.find_all() if isinstance(child, logs.CfnLogGroup)]
    group.add_property_override("LogGroupClass", "INFREQUENT_ACCESS")
    (path,) = silenced(stack)
    assert path in group.node.path


def test_a_producer_whose_log_level_drops_metrics_gets_a_warning() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")

    def function(name: str, level: lambda_.ApplicationLogLevel, **options: Any) -> lambda_.Function:
        json = lambda_.LoggingFormat.JSON
        return make_function(stack, name, logging_format=json, application_log_level_v2=level, **options)

    pipeline.add_producer(function("Quiet", lambda_.ApplicationLogLevel.WARN))
    pipeline.add_producer(function("Verbose", lambda_.ApplicationLogLevel.INFO))
    function("Reader", lambda_.ApplicationLogLevel.WARN, environment=pipeline.state_environment())
    (warning,) = warnings_of(stack, "log-level")
    assert "'Stack/Quiet/Resource': ApplicationLogLevel = WARN" in warning
