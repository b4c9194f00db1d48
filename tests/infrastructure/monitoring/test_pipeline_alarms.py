"""`PipelineAlarms` has the right thresholds and descriptions, and watches real metrics."""

from __future__ import annotations

from typing import Any, Final

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check.errors import ERROR_CODES, ErrorCode, LostLease
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check.spec.backoff import Backoff
from claim_check_cdk import ClaimCheckPipeline, FifoOptions, MessageQueue, PipelineAlarms, S3Ingest
from claim_check_cdk.monitoring.alarm_set import RUNBOOK_CONTEXT
from claim_check_cdk.monitoring.pipeline_alarms import ALARMED_CODES
from tests.support.metric_sources import emits, watched
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    errors_of,
    findings,
    make_function,
    make_stack,
    new_stack,
    resources,
)

UNALARMED_CODES: Final = {
    ErrorCode.PAYLOAD_TOO_LARGE: "Affects one message, which is dead-lettered: see DeadLetters.",
    ErrorCode.INVALID_PAYLOAD: "Affects one message, which is dead-lettered: see DeadLetters.",
    ErrorCode.UNSUPPORTED_CONTENT_TYPE: "Affects one message, which is dead-lettered: see DeadLetters.",
    ErrorCode.UNVERIFIED_PAYLOAD: "Affects one message of a foreign client, which is dead-lettered: see DeadLetters.",
    ErrorCode.INVALID_NOTIFICATION: "Affects one message of an ingest, which is dead-lettered: see IngestDeadLetters.",
    ErrorCode.ALREADY_STAGED: "Informs the caller of an outbox that its work was committed before.",
    ErrorCode.OUTBOX_FULL: "Asks the caller of an outbox to wait: see OutboxLag.",
    ErrorCode.HANDLER_FAILED: "Is retried, and dead-lettered if it keeps failing: see DeadLetters, or GroupBlocked on "
    "a queue that blocks.",
    ErrorCode.ENDPOINT_FAILED: "Affects one endpoint of webhooks. Its events are retried, then dead-lettered: see "
    "DeadLetters.",
    ErrorCode.ENDPOINT_PAUSED: "Affects one endpoint of webhooks, whose events wait: see WorkAge.",
    ErrorCode.ENDPOINT_REFUSED: "Affects one event for one endpoint, which is dead-lettered: see DeadLetters.",
    ErrorCode.DEADLINE_EXCEEDED: "Is retried, and dead-lettered if it keeps failing: see DeadLetters.",
    "LostLease": "Another worker took over the message, as intended.",
}
"""Why each other code has no alarm."""


class Sample:
    """Alarms with a topic, and alarms of a queue that blocks."""

    def __init__(self) -> None:
        self.stack = make_stack()
        function = make_function(self.stack)
        self.queue = MessageQueue(self.stack, "Queue")
        self.table = dynamodb.Table(
            self.stack, "Inbox", partition_key=dynamodb.Attribute(name="pk", type=dynamodb.AttributeType.STRING)
        )
        self.topic = sns.Topic(self.stack, "Topic", enforce_ssl=True)
        self.alarms = PipelineAlarms(
            self.stack,
            "Alarms",
            service="documents",
            function=function,
            dead_letter_queue=self.queue.dead_letter_queue,
            queue=self.queue.queue,
            inbox_table=self.table,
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
    assert list(sample.alarms.alarms) == [
        "DeadLetters",
        "NewDeadLetters",
        "DeadLettersExpiring",
        "WorkAge",
        "AccessDenied",
        "MissingPayload",
        "ChecksumMismatch",
        "ClaimMismatch",
        "UntrustedReference",
        "Conflict",
        "InvalidEnvelope",
        "UnsupportedVersion",
        "Stale",
        "HandlerCrashed",
        "CommitFailed",
        "Unavailable",
        "PayloadRetention",
        "RedriveRunning",
        "FrequentFailures",
        "InFlight",
        "ConsumerStopped",
        "QueueAge",
        "InboxThrottles",
        "FunctionErrors",
        "FunctionThrottles",
    ]
    without = sample.alarms.alarms.keys() - {*OF_DLQ, "InboxThrottles"}
    assert sample.blocking.alarms.keys() == {"GroupBlocked", "HalfOfRetention"} | without
    assert len(sample.bare.alarms) == len(sample.alarms.alarms) - len({*OF_DLQ, *PARTS})


OF_DLQ: Final = ("DeadLetters", "NewDeadLetters", "DeadLettersExpiring")
PARTS: Final = ("InFlight", "ConsumerStopped", "QueueAge", "InboxThrottles")


def test_every_error_code_has_an_alarm_or_a_documented_exemption() -> None:
    """Codes without an alarm name the alarm that covers them."""
    codes = ERROR_CODES | {LostLease.code}
    assert ALARMED_CODES.keys() | UNALARMED_CODES.keys() == codes
    assert not ALARMED_CODES.keys() & UNALARMED_CODES.keys()
    assert all(reason.endswith(".") for reason in UNALARMED_CODES.values())


@pytest.mark.parametrize(
    "alarm_id, metric, statistic, threshold, datapoints, periods",
    [
        ("DeadLetters", "ApproximateNumberOfMessagesVisible", "Maximum", 1, 2, 3),
        ("WorkAge", "MessageAgeSeconds", "Maximum", 3600, 3, 60),
        ("FunctionErrors", "Errors", "Sum", 1, 2, 70),
        ("FunctionThrottles", "Throttles", "Sum", 1, 3, 60),
        ("AccessDenied", "AccessDenied", "Sum", 1, 1, 65),
        ("MissingPayload", "MissingPayload", "Sum", 1, 1, 65),
        ("ChecksumMismatch", "ChecksumMismatch", "Sum", 1, 1, 65),
        ("ClaimMismatch", "ClaimMismatch", "Sum", 1, 1, 65),
        ("UntrustedReference", "UntrustedReference", "Sum", 1, 1, 65),
        ("Conflict", "Conflict", "Sum", 1, 1, 65),
        ("InvalidEnvelope", "InvalidEnvelope", "Sum", 1, 1, 65),
        ("UnsupportedVersion", "UnsupportedVersion", "Sum", 1, 1, 65),
        ("Stale", "Stale", "Sum", 1, 1, 65),
        ("HandlerCrashed", "HandlerCrashed", "Sum", 1, 1, 65),
        ("CommitFailed", "LastingCommitFailed", "Sum", 1, 2, 70),
        ("Unavailable", "LastingUnavailable", "Sum", 1, 2, 70),
        ("RedriveRunning", "Redriven", "Sum", 1, 1, 15),
        ("InFlight", "ApproximateNumberOfMessagesNotVisible", "Maximum", 96_000, 3, 5),
        ("QueueAge", "ApproximateAgeOfOldestMessage", "Maximum", 5400, 3, 5),
    ],
)
def test_each_alarm_has_the_expected_metric_threshold_and_window(
    sample: Sample, *, alarm_id: str, metric: str, statistic: str, threshold: int, datapoints: int, periods: int
) -> None:
    alarm = sample.alarm(alarm_id)
    assert alarm["MetricName"] == metric
    assert alarm["Statistic"] == statistic
    assert alarm["Threshold"] == threshold
    assert alarm["ComparisonOperator"] == "GreaterThanOrEqualToThreshold"
    assert (alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"], alarm["Period"]) == (datapoints, periods, 60)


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


HALF_OF_RETENTION: Final = 5 * 86_400 // 2


@pytest.mark.parametrize(
    "alarm_id, namespace, metric, statistic, threshold, datapoints, periods",
    [
        ("GroupBlocked", METRIC_NAMESPACE, "GroupBlocked", "Sum", 1, 1, 30),
        ("HalfOfRetention", METRIC_NAMESPACE, "MessageAgeSeconds", "Maximum", HALF_OF_RETENTION, 1, 30),
        ("QueueAge", "AWS/SQS", "ApproximateAgeOfOldestMessage", "Maximum", HALF_OF_RETENTION, 3, 5),
    ],
)
def test_blocking_queue_alarms_have_the_expected_metric_threshold_and_window(
    sample: Sample,
    *,
    alarm_id: str,
    namespace: str,
    metric: str,
    statistic: str,
    threshold: int,
    datapoints: int,
    periods: int,
) -> None:
    alarm = sample.alarm(alarm_id, sample.blocking)
    assert (alarm["Namespace"], alarm["MetricName"], alarm["Statistic"]) == (namespace, metric, statistic)
    assert alarm["Threshold"] == threshold
    assert alarm["ComparisonOperator"] == "GreaterThanOrEqualToThreshold"
    assert (alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"], alarm["Period"]) == (datapoints, periods, 60)


def test_blocked_group_alarm_windows_are_longer_than_the_longest_backoff(sample: Sample) -> None:
    for alarm_id in ("GroupBlocked", "HalfOfRetention"):
        alarm = sample.alarm(alarm_id, sample.blocking)
        assert alarm["EvaluationPeriods"] * alarm["Period"] > Backoff().cap + alarm["Period"]


def test_blocking_queue_alarms_explain_the_risk_of_expiry_and_the_fix(sample: Sample) -> None:
    texts = {name: sample.alarm(name, sample.blocking)["AlarmDescription"] for name in sample.blocking.alarms}
    assert "other groups continue" in texts["GroupBlocked"]
    assert "fix the cause" in texts["GroupBlocked"]
    for name in ("HalfOfRetention", "QueueAge"):
        assert "half of the queue's retention of 5 d" in texts[name]
        assert "a message that expires is lost" in texts[name]
        assert "lengthen the retention of the queue" in texts[name]
    assert "event source mapping" in texts["QueueAge"]


def test_the_queue_age_alarm_of_a_fifo_pipeline_watches_the_source_queue(sample: Sample) -> None:
    name = sample.stack.resolve(sample.blocking_queue.queue.queue_name)
    assert sample.alarm("QueueAge", sample.blocking)["Dimensions"] == [{"Name": "QueueName", "Value": name}]


def test_no_alarm_flaps_or_treats_missing_data_as_breaching(sample: Sample) -> None:
    for alarm in sample.found.values():
        assert alarm["TreatMissingData"] == "notBreaching"
        assert alarm["EvaluationPeriods"] >= 3


def test_the_dlq_alarm_watches_the_dlq(sample: Sample) -> None:
    dead_letters = sample.queue.dead_letter_queue
    assert dead_letters is not None
    (dimension,) = sample.alarm("DeadLetters")["Dimensions"]
    assert dimension == {"Name": "QueueName", "Value": sample.stack.resolve(dead_letters.queue_name)}


def test_the_work_age_alarm_uses_the_consumers_metric(sample: Sample) -> None:
    for alarms, service, threshold in ((sample.alarms, "documents", 3600), (sample.blocking, "orders", 172_800)):
        alarm = sample.alarm("WorkAge", alarms)
        assert alarm["Namespace"] == METRIC_NAMESPACE
        assert alarm["Dimensions"] == [{"Name": METRIC_DIMENSION, "Value": service}]
        assert alarm["Threshold"] == threshold


def test_every_alarm_uses_a_known_metric_with_the_correct_dimensions(sample: Sample) -> None:
    assert [metric.kind for metric in watched(sample.template.to_json()) if not emits(*metric.kind)] == []


def test_every_alarm_description_names_its_service_and_fits_the_length_limit(sample: Sample) -> None:
    descriptions = [alarm["AlarmDescription"] for alarm in sample.found.values()]
    assert all(len(description) > 100 for description in descriptions)
    assert all(len(description) <= 1024 for description in descriptions)
    assert all(description.startswith(("documents: ", "orders: ", "bare: ")) for description in descriptions)


def test_every_alarm_links_its_section_of_the_runbook(sample: Sample) -> None:
    for alarm_id in sample.alarms.alarms:
        link = f" Runbook: docs/runbook.md#alarm-{alarm_id.lower()}"
        assert sample.alarm(alarm_id)["AlarmDescription"].endswith(link)


def test_the_runbook_link_can_be_a_url_from_the_context() -> None:
    stack = make_stack()
    stack.node.set_context(RUNBOOK_CONTEXT, "https://git.example.com/docs/runbook.md")
    PipelineAlarms(stack, "Alarms", service="s", function=make_function(stack), dead_letter_queue=None)
    found = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm")
    assert all("https://git.example.com/docs/runbook.md#alarm-" in one["AlarmDescription"] for one in found.values())


def test_the_topic_is_notified_on_alarm_and_on_ok(sample: Sample) -> None:
    topic = [sample.stack.resolve(sample.topic.topic_arn)]
    for alarm_id in sample.alarms.alarms.keys() - {"RedriveRunning"}:
        alarm = sample.alarm(alarm_id)
        assert (alarm["AlarmActions"], alarm["OKActions"]) == (topic, topic)
    assert "AlarmActions" not in sample.alarm("WorkAge", sample.blocking)


def test_the_alarm_for_a_redrive_in_progress_sends_no_notifications(sample: Sample) -> None:
    assert not {"AlarmActions", "OKActions"} & sample.alarm("RedriveRunning").keys()


# Regression test for cdklabs/cdk-monitoring-constructs#109, cdklabs/construct-hub#1779, and getlift/lift#337.
def test_the_dlq_alarm_counts_visible_messages_in_two_of_three_periods(sample: Sample) -> None:
    """Sent does not count what SQS moves, NotVisible counts who only looks, and an idle queue sends nothing."""
    alarm = sample.alarm("DeadLetters")
    assert (alarm["MetricName"], alarm["Statistic"]) == ("ApproximateNumberOfMessagesVisible", "Maximum")
    assert (alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]) == (2, 3)
    assert alarm["TreatMissingData"] == "notBreaching"


def test_default_alarms_use_no_composite_alarms(sample: Sample) -> None:
    sample.template.resource_count_is("AWS::CloudWatch::CompositeAlarm", 0)


def test_cdk_nag_finds_nothing(sample: Sample) -> None:
    assert sample.findings == []


@pytest.mark.medium(keep_every=2)
@pytest.mark.parametrize("days, fails", [(2, False), (3, True)])
def test_a_max_age_that_puts_queue_age_beyond_the_retention_fails(days: int, fails: bool) -> None:
    stack = new_stack()
    times = {"max_age": cdk.Duration.days(days), "retention": cdk.Duration.days(4)}
    ClaimCheckPipeline(stack, "Orders", **times)
    S3Ingest(stack, "Files", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **times)
    assert len(errors_of(stack, "message-retention")) == (2 if fails else 0)


@pytest.mark.medium(keep_every=3)
@pytest.mark.parametrize("limits, count", [({"default": 345_600}, 1), ({"max_value": 345_600}, 1), ({}, 0)])
def test_a_retention_parameter_that_ends_before_queue_age_fails(limits: dict[str, int], count: int) -> None:
    stack = new_stack()
    seconds = cdk.CfnParameter(stack, "Retention", type="Number", **limits).value_as_number
    ClaimCheckPipeline(stack, "Orders", retention=cdk.Duration.seconds(seconds), fifo=FifoOptions(on_poison="block"))
    assert len(errors_of(stack, "message-retention")) == count


def test_the_alarms_of_an_alias_watch_its_function() -> None:
    stack = new_stack()
    alias = make_function(stack).add_alias("live")
    alarms = PipelineAlarms(stack, "Alarms", service="orders", function=alias, dead_letter_queue=None)
    (dimension,) = stack.resolve(alarms.alarms["FunctionErrors"].node.default_child.dimensions)
    assert dimension["value"] == {"Fn::Select": [0, {"Fn::Split": [":", stack.resolve(alias.function_name)]}]}
