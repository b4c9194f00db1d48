"""Without feature flags, `ProducerFunction` and `UploadApi` have the right alarms."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk.assertions import Template

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, PipelineAlarms, ProducerFunction, UploadApi
from claim_check_cdk.monitoring.pipeline_alarms import add_publisher_alarms
from tests.support.metric_sources import emits, of_alarm, watched
from tests.support.templates import make_stack, resources


class Sample:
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
def sample() -> Sample:
    return Sample()


def test_producer_and_upload_api_create_the_expected_alarms(sample: Sample) -> None:
    assert list(sample.producer.alarms) == ["PublishFailed", "UndeliveredRequests"]
    assert list(sample.uploads.alarms) == ["PublishFailed"]


def test_the_upload_apis_alarm_watches_5xx_responses(sample: Sample) -> None:
    alarm = sample.alarms(sample.uploads.alarms)["PublishFailed"]
    assert (alarm["Namespace"], alarm["MetricName"], alarm["Statistic"]) == ("AWS/ApiGateway", "5xx", "Sum")
    assert {one["Name"] for one in alarm["Dimensions"]} == {"ApiId", "Stage"}
    assert (alarm["Threshold"], alarm["DatapointsToAlarm"], alarm["EvaluationPeriods"]) == (1, 2, 130)


def test_one_invalid_event_does_not_trigger_the_producers_alarm(sample: Sample) -> None:
    """An invalid event fails the invocation too, so the alarm needs two breaching minutes."""
    alarm = sample.alarms(sample.producer.alarms)["PublishFailed"]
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


def test_alarms_notify_an_sns_topic_only_when_a_topic_is_given(sample: Sample) -> None:
    topic = [sample.stack.resolve(sample.topic.topic_arn)]
    for alarms in (sample.producer.alarms, sample.uploads.alarms):
        assert all(alarm["AlarmActions"] == topic for alarm in sample.alarms(alarms).values())
    assert not any("AlarmActions" in alarm for alarm in sample.alarms(sample.silent.alarms).values())


def test_every_watched_metric_is_emitted_by_aws_or_the_library(sample: Sample) -> None:
    assert all(emits(*one.kind) for one in watched(sample.template.to_json()))
