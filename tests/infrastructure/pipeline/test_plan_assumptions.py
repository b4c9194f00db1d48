"""The assumptions of ``claim-check plan`` match what a default pipeline deploys."""

import json

import pytest
from aws_cdk import Duration
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check.spec.limits import COLD_ABOVE_BYTES
from claim_check_cdk import ClaimCheckPipeline, FifoOptions, Outbox, RetentionTerms
from claim_check_ops.plan import assumptions as assumed
from docs import generate_costs
from tests.support.cli import run_cli
from tests.support.templates import make_stack, only


def test_the_assumed_alarm_cost_matches_a_default_pipeline() -> None:
    alarms = generate_costs.idle_cost(generate_costs._default_pipeline())["alarms"]
    assert alarms == pytest.approx(assumed.ALARM_METRICS * assumed.AWS["usd"]["CloudWatch alarm metric month"])


def test_plan_command_assumes_the_payload_retention_that_a_short_lived_pipeline_gets() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(
        stack,
        "Short",
        retention=Duration.days(1),
        dead_letter_retention=Duration.days(3),
        retention_terms=RetentionTerms(redrive_rounds=0),
    )
    assert pipeline.bucket.retention_plan().days == assumed.SHORT_RETENTION_DAYS  # type: ignore[attr-defined]
    pipeline.subscribe(sns.Topic(stack, "Topic"))
    assert pipeline.bucket.retention_plan().days == assumed.SHORT_TOPIC_RETENTION_DAYS  # type: ignore[attr-defined]


@pytest.mark.parametrize("hours", [1, 24, 36, 720])
def test_the_assumed_retention_with_a_delay_matches_an_outboxs_destination(hours: int) -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Reminders")
    Outbox(stack, "Outbox", destinations={"reminders": pipeline}, max_delay=Duration.hours(hours))
    printed = run_cli("plan", "--json", "--rate", "1", "--delay", f"{hours}h").stdout
    assert json.loads(printed)["retentionDays"] == pipeline.bucket.retention_plan().days  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    "consumers, hours, fifo", [(1, 0, False), (1, 36, False), (2, 0, False), (1, 25, True), (2, 0, True)]
)
def test_the_assumed_expiry_and_move_to_cold_storage_match_the_lifecycle_rules(consumers, hours, fifo):
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Videos", fifo=FifoOptions(on_poison="dead-letter") if fifo else None)
    options = ["--rate", "1", "--payload", "10MB", "--consumers", str(consumers), *["--groups", "9"] * fifo]
    if consumers > 1:
        pipeline.subscribe(sns.Topic(stack, "Topic", fifo=fifo))
    if hours:
        Outbox(stack, "Outbox", destinations={"videos": pipeline}, max_delay=Duration.hours(hours))
        options += ["--delay", f"{hours}h"]
    rule = only(Template.from_stack(stack), "AWS::S3::Bucket")["LifecycleConfiguration"]["Rules"][-1]
    planned = json.loads(run_cli("plan", "--json", *options).stdout)
    assert planned["retentionDays"] == pipeline.bucket.retention_plan().days
    assert planned["coldAfterDays"] == rule["Transitions"][0]["TransitionInDays"]
    assert int(rule["ObjectSizeGreaterThan"]) == COLD_ABOVE_BYTES
