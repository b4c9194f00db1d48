"""A pipeline's ``metric_*`` methods return CloudWatch metrics for a user's own alarms and dashboards."""

import inspect
import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline
from claim_check_cdk.monitoring.pipeline_metrics import MetricOptions
from tests.support.templates import make_stack, only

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
