"""`PipelineAlarms` has the right thresholds and descriptions, and watches real metrics."""

import inspect
import json
from collections.abc import Mapping
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import Duration
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template
from aws_cdk.aws_cloudwatch_actions import SnsAction

from claim_check.metrics import METRIC_DIMENSION, Metric
from claim_check.spec.backoff import Backoff
from claim_check_cdk import (
    AlarmTopic,
    ClaimCheckPipeline,
    FifoOptions,
    MessageQueue,
    PipelineAlarms,
    ProducerFunction,
    S3Ingest,
    UploadApi,
)
from claim_check_cdk.monitoring.alarm_set import RUNBOOK_CONTEXT
from claim_check_cdk.monitoring.pipeline_alarms import add_publisher_alarms
from claim_check_cdk.monitoring.pipeline_metrics import MetricOptions
from tests.support.metric_sources import emits, of_alarm, watched
from tests.support.paging import apps
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    errors_of,
    findings,
    imported_queue,
    make_function,
    make_stack,
    only,
    resources,
    with_silent_alarms,
)


class Sample:
    """Alarms with a topic, and alarms of a queue that blocks."""

    def __init__(self) -> None:
        self.stack = make_stack()
        function = make_function(self.stack)
        self.queue = MessageQueue(self.stack, "Queue")
        self.topic = sns.Topic(self.stack, "Topic", enforce_ssl=True)
        self.alarms = PipelineAlarms(
            self.stack,
            "Alarms",
            service="documents",
            function=function,
            dead_letter_queue=self.queue.dead_letter_queue,
            queue=self.queue.queue,
            topic=self.topic,
        )
        self.blocking_queue = MessageQueue(
            self.stack, "Blocking", fifo=FifoOptions(on_poison="block"), retention=cdk.Duration.days(5)
        )
        self.blocking = PipelineAlarms(
            self.stack,
            "BlockingAlarms",
            service="orders",
            function=function,
            dead_letter_queue=self.blocking_queue.dead_letter_queue,
            queue=self.blocking_queue.queue,
            blocking_retention=cdk.Duration.days(5),
            max_age=cdk.Duration.days(2),
        )
        self.bare = PipelineAlarms(
            self.stack,
            "BareAlarms",
            service="bare",
            function=function,
            dead_letter_queue=None,
            least_payload_retention=cdk.Duration.hours(60),
        )
        self.findings = [found for found in findings(self.stack) if "Alarms/" in found[1]]
        self.template = Template.from_stack(self.stack)
        self.found = resources(self.template, "AWS::CloudWatch::Alarm")

    def alarm(self, alarm_id: str, alarms: PipelineAlarms | None = None) -> dict[str, Any]:
        child = (alarms or self.alarms).alarms[alarm_id].node.default_child
        assert isinstance(child, cdk.CfnResource)
        return dict(self.found[self.stack.get_logical_id(child)])


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def test_each_configuration_creates_the_expected_alarms(sample: Sample) -> None:
    always = {"Failing", "FrequentFailures", "FunctionErrors", "PayloadRetention", "Tampering", "WorkAge"}
    of_dlq = {"DeadLetters", "NewDeadLetters", "DeadLettersExpiring"}
    assert sample.alarms.alarms.keys() == always | of_dlq | {"ConsumerStopped"}
    assert sample.blocking.alarms.keys() == always | {"ConsumerStopped", "GroupBlocked", "HalfOfRetention"}
    assert sample.bare.alarms.keys() == always


def condition(alarm: dict[str, Any]) -> tuple[str, int, int]:
    """An alarm's metric or expression, and in how many of how many minutes it must be at least 1."""
    assert (alarm["ComparisonOperator"], alarm["Threshold"]) == ("GreaterThanOrEqualToThreshold", 1)
    assert {metric.period for metric in of_alarm("", alarm)} == {60}
    metric = alarm.get("MetricName") or alarm["Metrics"][0]["Expression"]
    return metric, alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]


@pytest.mark.parametrize(
    "alarm_id, expected",
    [
        # Not the hidden or the sent messages: cdklabs/cdk-monitoring-constructs#109, and cdklabs/construct-hub#1779
        ("DeadLetters", ("ApproximateNumberOfMessagesVisible", 1, 20)),
        ("Failing", ("Failing", 2, 70)),
        ("FunctionErrors", ("errors + throttles", 2, 70)),
        ("Tampering", ("Tampering", 1, 65)),
        ("WorkAge", ("(age >= 3600) + (oldest >= 5400) + (hidden >= 96000)", 3, 60)),
    ],
)
def test_each_alarm_has_the_expected_condition(sample: Sample, alarm_id: str, expected: tuple[str, int, int]) -> None:
    assert condition(sample.alarm(alarm_id)) == expected


def test_the_payload_retention_threshold_defaults_to_the_dlq_retention(sample: Sample) -> None:
    """A message that is dead-lettered now is kept for the DLQ's retention."""
    alarm = sample.alarm("PayloadRetention")
    assert (alarm["MetricName"], alarm["Statistic"], alarm["Threshold"]) == (
        Metric.PAYLOAD_RETENTION_LEFT,
        "Minimum",
        14,
    )
    assert alarm["ComparisonOperator"] == "LessThanOrEqualToThreshold"
    assert "fetched 14 d or less before it expires" in alarm["AlarmDescription"]
    assert sample.alarm("PayloadRetention", sample.blocking)["Threshold"] == 1
    assert sample.alarm("PayloadRetention", sample.bare)["Threshold"] == 2.5


def test_blocking_queue_alarms_have_the_expected_conditions(sample: Sample) -> None:
    assert condition(sample.alarm("GroupBlocked", sample.blocking)) == ("GroupBlocked", 1, 30)
    half = 5 * 86_400 // 2
    expected = (f"(age >= {half}) + (oldest >= {half})", 1, 30)
    assert condition(sample.alarm("HalfOfRetention", sample.blocking)) == expected


def test_blocked_group_alarm_windows_are_longer_than_the_longest_backoff(sample: Sample) -> None:
    for alarm_id in ("GroupBlocked", "HalfOfRetention"):
        alarm = sample.alarm(alarm_id, sample.blocking)
        assert (alarm["EvaluationPeriods"] - 1) * 60 > Backoff().cap


def test_blocking_queue_alarms_explain_the_risk_of_expiry_and_the_fix(sample: Sample) -> None:
    texts = {name: sample.alarm(name, sample.blocking)["AlarmDescription"] for name in sample.blocking.alarms}
    assert "other groups continue" in texts["GroupBlocked"]
    assert "fix the cause" in texts["GroupBlocked"]
    assert "half of the queue's retention of 5 d" in texts["HalfOfRetention"]
    assert "a message that expires is lost" in texts["HalfOfRetention"]
    assert "lengthen the retention of the queue" in texts["HalfOfRetention"]


def test_no_alarm_flaps_or_treats_missing_data_as_breaching(sample: Sample) -> None:
    for alarm in sample.found.values():
        assert alarm["TreatMissingData"] == "notBreaching"
        assert alarm["EvaluationPeriods"] >= 3


def test_the_dlq_alarm_watches_the_dlq(sample: Sample) -> None:
    dead_letters = sample.queue.dead_letter_queue
    assert dead_letters is not None
    (dimension,) = sample.alarm("DeadLetters")["Dimensions"]
    assert dimension == {"Name": "QueueName", "Value": sample.stack.resolve(dead_letters.queue_name)}


def test_the_work_age_alarm_watches_the_consumer_and_its_source_queue(sample: Sample) -> None:
    of_queue = {"QueueName": sample.stack.resolve(sample.queue.queue.queue_name)}
    dimensions = [metric.dimensions for metric in of_alarm("", sample.alarm("WorkAge"))]
    assert dimensions == [{METRIC_DIMENSION: "documents"}, of_queue, of_queue]


def test_the_work_age_alarm_leaves_out_the_metrics_of_another_accounts_queue() -> None:
    stack = cdk.Stack(
        with_silent_alarms(cdk.App()), "Stack", env=cdk.Environment(account="111122223333", region="us-east-1")
    )
    queue = sqs.Queue.from_queue_arn(stack, "Queue", "arn:aws:sqs:us-east-1:444455556666:orders")
    PipelineAlarms(stack, "Alarms", service="s", queue=queue, dead_letter_queue=None)
    found = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm")
    assert [condition(alarm)[0] for name, alarm in found.items() if "WorkAge" in name] == ["(age >= 3600)"]


def test_ten_queues_of_undelivered_events_share_an_alarm_that_keeps_its_actions() -> None:
    stack = make_stack()
    alarms = PipelineAlarms(stack, "Alarms", service="s", dead_letter_queue=None)
    names = [f"undelivered-{number}" for number in range(12)]
    for name in names:
        alarms.add_undelivered(
            sqs.Queue.from_queue_arn(stack, name, f"arn:aws:sqs:us-east-1:111122223333:{name}"), name
        )
        if name == names[0]:
            alarms.alarms["UndeliveredEvents"].add_alarm_action(SnsAction(sns.Topic(stack, "Own")))

    found = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm")
    first, second = (alarm for name, alarm in found.items() if "UndeliveredEvents" in name)
    assert first["AlarmActions"]
    assert "purge" in first["AlarmDescription"]  # or one route's old events would hide another's new ones
    for alarm, expected in ((first, names[:10]), (second, names[10:])):
        assert [metric.dimensions["QueueName"] for metric in of_alarm("", alarm)] == expected
        total, *operands = alarm["Metrics"]
        assert total["Expression"] == " + ".join(operand["Id"] for operand in operands)
        assert [operand["Label"] for operand in operands] == expected


def test_every_alarm_uses_a_known_metric_with_the_correct_dimensions(sample: Sample) -> None:
    assert [metric.kind for metric in watched(sample.template.to_json()) if not emits(*metric.kind)] == []


def test_every_alarm_description_names_its_service_and_fits_the_length_limit(sample: Sample) -> None:
    descriptions = [alarm["AlarmDescription"] for alarm in sample.found.values()]
    assert all(len(description) > 100 for description in descriptions)
    assert all(len(description) <= 1024 for description in descriptions)
    assert all(description.startswith(("documents: ", "orders: ", "bare: ")) for description in descriptions)


def test_every_alarm_links_its_section_of_the_runbook(sample: Sample) -> None:
    for alarm_id in sample.alarms.alarms:
        link = f" docs/runbook.md#alarm-{alarm_id.lower()}"
        assert sample.alarm(alarm_id)["AlarmDescription"].endswith(link)


def test_the_runbook_link_can_be_a_url_from_the_context() -> None:
    stack = make_stack()
    stack.node.set_context(RUNBOOK_CONTEXT, "https://git.example.com/docs/runbook.md")
    PipelineAlarms(stack, "Alarms", service="s", function=make_function(stack), dead_letter_queue=None)
    found = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm")
    assert all("https://git.example.com/docs/runbook.md#alarm-" in one["AlarmDescription"] for one in found.values())


def test_the_topic_is_notified_on_alarm_and_on_ok(sample: Sample) -> None:
    topic = [sample.stack.resolve(sample.topic.topic_arn)]
    for alarm_id in sample.alarms.alarms:
        alarm = sample.alarm(alarm_id)
        assert (alarm["AlarmActions"], alarm["OKActions"]) == (topic, topic)
    assert "AlarmActions" not in sample.alarm("WorkAge", sample.blocking)


def test_default_alarms_use_no_composite_alarms(sample: Sample) -> None:
    sample.template.resource_count_is("AWS::CloudWatch::CompositeAlarm", 0)


def test_cdk_nag_finds_nothing(sample: Sample) -> None:
    assert sample.findings == []


@pytest.mark.partly_slow(keep_every=2)
@pytest.mark.parametrize("days, fails", [(2, False), (3, True)])
def test_a_max_age_that_puts_queue_age_beyond_the_retention_fails(days: int, fails: bool) -> None:
    stack = make_stack(bare=True)
    times = {"max_age": cdk.Duration.days(days), "retention": cdk.Duration.days(4)}
    ClaimCheckPipeline(stack, "Orders", **times)
    S3Ingest(stack, "Files", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **times)
    assert len(errors_of(stack, "message-retention")) == (2 if fails else 0)


@pytest.mark.partly_slow(keep_every=3)
@pytest.mark.parametrize("limits, count", [({"default": 345_600}, 1), ({"max_value": 345_600}, 1), ({}, 0)])
def test_a_retention_parameter_that_ends_before_queue_age_fails(limits: dict[str, int], count: int) -> None:
    stack = make_stack(bare=True)
    seconds = cdk.CfnParameter(stack, "Retention", type="Number", **limits).value_as_number
    ClaimCheckPipeline(stack, "Orders", retention=cdk.Duration.seconds(seconds), fifo=FifoOptions(on_poison="block"))
    assert len(errors_of(stack, "message-retention")) == count


def test_the_alarms_of_an_alias_watch_its_function() -> None:
    stack = make_stack(bare=True)
    alias = make_function(stack).add_alias("live")
    alarms = PipelineAlarms(stack, "Alarms", service="orders", function=alias, dead_letter_queue=None)
    queries = stack.resolve(alarms.alarms["FunctionErrors"].node.default_child.metrics)
    names = [query["metricStat"]["metric"]["dimensions"][0]["value"] for query in queries[1:]]
    assert names == [{"Fn::Select": [0, {"Fn::Split": [":", stack.resolve(alias.function_name)]}]}] * 2


# --- Lasting failures and brief ones ----------------------------------------------------------------------------------


def resources_of(build: Any) -> dict[str, Any]:
    stack = make_stack()
    build(stack)
    return dict(Template.from_stack(stack).to_json()["Resources"])


def window_of_frequent_failures(build: Any) -> tuple[int, int]:
    (alarm,) = [one["Properties"] for name, one in resources_of(build).items() if "FrequentFailures" in name]
    return alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]


@pytest.mark.slow
@pytest.mark.parametrize("app, is_imported", [(apps.pipeline, False), (apps.pipeline, True), (apps.ingest, False)])
@pytest.mark.parametrize("minutes, window", [(14, (2, 70)), (15, (5, 12))])
def test_every_failure_counts_if_the_retention_is_under_15_minutes(
    app: Any, is_imported: bool, minutes: int, window: tuple[int, int]
) -> None:
    def build(stack: Any) -> None:
        existing = {"queue": imported_queue(stack), "dead_letter_queue": imported_queue(stack, "Dlq")}
        queue = MessageQueue(stack, "Queue", retention=Duration.minutes(minutes), **(existing if is_imported else {}))
        app(stack, queue=queue, timeout=Duration.minutes(1), retry_for=Duration.seconds(0))

    assert window_of_frequent_failures(build) == window


# --- Publishers' alarms -----------------------------------------------------------------------------------------------


class Publishers:
    """A pipeline with a producer function and an upload API."""

    def __init__(self) -> None:
        self.stack = make_stack()
        self.topic = AlarmTopic(self.stack, "Topic").topic
        pipeline = ClaimCheckPipeline(
            self.stack, "Pipeline", consumer_name="scans", handler="claim_check.handlers:consumer"
        )
        self.producer = ProducerFunction(self.stack, "Producer", pipeline=pipeline, alarm_topic=self.topic)
        self.uploads = UploadApi(self.stack, "Uploads", pipeline=pipeline, alarm_topic=self.topic)
        self.silent = ProducerFunction(self.stack, "Silent", pipeline=pipeline)
        self.template = Template.from_stack(self.stack)
        self.found = resources(self.template, "AWS::CloudWatch::Alarm")

    def alarms(self, alarms: Mapping[str, cloudwatch.Alarm]) -> dict[str, dict[str, Any]]:
        made = {}
        for name, alarm in alarms.items():
            child = alarm.node.default_child
            assert isinstance(child, cdk.CfnResource)
            made[name] = dict(self.found[self.stack.get_logical_id(child)])
        return made


@pytest.fixture(scope="module")
def publishers() -> Publishers:
    return Publishers()


def test_producer_and_upload_api_create_the_expected_alarms(publishers: Publishers) -> None:
    assert list(publishers.producer.alarms) == ["PublishFailed", "UndeliveredRequests"]
    assert list(publishers.uploads.alarms) == ["PublishFailed"]


def test_the_upload_apis_alarm_watches_5xx_responses(publishers: Publishers) -> None:
    alarm = publishers.alarms(publishers.uploads.alarms)["PublishFailed"]
    assert (alarm["Namespace"], alarm["MetricName"], alarm["Statistic"]) == ("AWS/ApiGateway", "5xx", "Sum")
    assert {one["Name"] for one in alarm["Dimensions"]} == {"ApiId", "Stage"}
    assert (alarm["Threshold"], alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]) == (1, 2, 130)


def test_one_invalid_event_does_not_trigger_the_producers_alarm(publishers: Publishers) -> None:
    """An invalid event fails the invocation too, so the alarm needs two breaching minutes."""
    alarm = publishers.alarms(publishers.producer.alarms)["PublishFailed"]
    assert [metric.name for metric in of_alarm("", alarm)] == ["Errors", "Throttles"]
    assert (alarm["Threshold"], alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]) == (1, 2, 130)
    assert "invalid events" in str(alarm["AlarmDescription"])


def test_each_distinct_name_of_a_pipelines_producers_is_watched() -> None:
    stack = make_stack()
    alarms = PipelineAlarms(stack, "Alarms", service="scans", dead_letter_queue=None)
    for service in ("scans-producer", "topic-producer", "scans-producer"):
        add_publisher_alarms(alarms, service)
    metrics = [one for one in watched(Template.from_stack(stack).to_json()) if one.name == "PublishFailed"]
    assert [one.dimensions["service"] for one in metrics] == ["scans-producer", "topic-producer"]
    assert alarms.alarms.keys() >= {"PublishFailed", "PublishFailed2"}


def test_an_imported_function_with_a_long_timeout_gets_the_longer_windows_too() -> None:
    def windows(*, is_imported: bool) -> dict[str, int]:
        stack = make_stack(bare=True)
        timeout = Duration.minutes(30)
        function = make_function(stack, timeout=timeout, memory_size=512)
        if is_imported:
            role = iam.Role.from_role_name(stack, "Role", "scans")
            arn = stack.format_arn(service="lambda", resource="function:scans")
            function = lambda_.Function.from_function_attributes(stack, "Imported", function_arn=arn, role=role)
        made = ClaimCheckPipeline(stack, "Scans", timeout=timeout)
        made.add_consumer(function)
        return {name: alarm.node.default_child.evaluation_periods for name, alarm in made.alarms.alarms.items()}

    assert windows(is_imported=True) == windows(is_imported=False)


def test_alarms_notify_an_sns_topic_only_when_a_topic_is_given(publishers: Publishers) -> None:
    topic = [publishers.stack.resolve(publishers.topic.topic_arn)]
    for alarms in (publishers.producer.alarms, publishers.uploads.alarms):
        assert all(alarm["AlarmActions"] == topic for alarm in publishers.alarms(alarms).values())
    assert not any("AlarmActions" in alarm for alarm in publishers.alarms(publishers.silent.alarms).values())


def test_every_watched_metric_is_emitted_by_aws_or_the_library(publishers: Publishers) -> None:
    assert all(emits(*one.kind) for one in watched(publishers.template.to_json()))


# --- Metrics for a user's own alarms ----------------------------------------------------------------------------------


COUNTS = {"metric_processed": "Processed", "metric_retried": "Retried", "metric_dead_lettered": "DeadLettered"}
METHODS = [*COUNTS, "metric_backlog"]


@pytest.fixture(scope="module")
def pipeline():
    stack = make_stack(env=cdk.Environment(account="111122223333", region="eu-west-1"))
    return ClaimCheckPipeline(stack, "Scans")


@pytest.mark.parametrize("method, name", COUNTS.items())
def test_count_metrics_default_to_the_consumers_sum_over_five_minutes(pipeline, method, name):
    metric = getattr(pipeline, method)()
    assert (metric.namespace, metric.metric_name, metric.statistic) == ("ClaimCheck", name, "Sum")
    assert metric.dimensions == {"service": pipeline.consumer_environment()["CLAIM_CHECK_SERVICE"]}
    assert metric.period.to_minutes() == 5


def test_metric_backlog_equals_the_queues_visible_messages_metric(pipeline):
    ours = pipeline.metric_backlog()
    theirs = pipeline.queue.queue.metric_approximate_number_of_messages_visible()
    for field in ("namespace", "metric_name", "dimensions", "statistic"):
        assert getattr(ours, field) == getattr(theirs, field)
    assert ours.period.to_seconds() == theirs.period.to_seconds()


def test_metric_options_have_the_same_fields_as_in_the_cdk():
    assert MetricOptions.__optional_keys__ == inspect.signature(cloudwatch.MetricOptions).parameters.keys()


@pytest.mark.parametrize("method", METHODS)
def test_options_replace_the_defaults(pipeline, method):
    metric = getattr(pipeline, method)(period=cdk.Duration.hours(1), statistic="Average", label="scans")
    assert (metric.period.to_hours(), metric.statistic, metric.label) == (1, "Average", "scans")


def test_a_dashboard_in_another_region_shows_the_region_of_the_pipeline(pipeline):
    stack = make_stack(env=cdk.Environment(account="111122223333", region="us-east-1"))
    cloudwatch.Dashboard(stack, "All", widgets=[[cloudwatch.GraphWidget(left=[pipeline.metric_processed()])]])
    body = json.dumps(only(Template.from_stack(stack), "AWS::CloudWatch::Dashboard"))
    assert "eu-west-1" in body
