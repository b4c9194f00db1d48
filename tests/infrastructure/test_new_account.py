"""The example application fits into the quotas of a new account, and its idle cost can be calculated."""

import json
from pathlib import Path

import pytest
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_kms as kms
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Template

from claim_check_cdk.stores.postgres_store import DATABASE_CONTEXT
from docs import generate_costs
from stacks.settings import ENVIRONMENT_CONTEXT, ENVIRONMENTS_CONTEXT
from tests.support.templates import call_app, flags, make_stack

pytestmark = pytest.mark.slow

MEMORY_MB = 512
MORE_MEMORY_MB = {"Evidence": 1024, "Orders": 1769}
"""The production guide names the constructs for which these stacks need more than the lowest quota."""
CONCURRENCY = 10
STACK_RESOURCES = 500
TEMPLATE_BYTES = 1_000_000
RESERVING = ("ReservedConcurrentExecutions", "ProvisionedConcurrencyConfig")
"""Lambda refuses these as long as the account's quota is 10."""

ENVIRONMENTS = flags()[ENVIRONMENTS_CONTEXT]


def synthesize(folder: Path, environment: str) -> Path:
    """All stacks of an environment; a finding of cdk-nag fails this."""
    call_app(folder, **{ENVIRONMENT_CONTEXT: environment, DATABASE_CONTEXT: "database"})
    return folder


@pytest.fixture(params=ENVIRONMENTS)
def stacks(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, generate_costs.Resources]:
    """The resources of each stack, in each environment. Environments with equal settings share a synthesis."""
    environment = request.param
    if ENVIRONMENTS[environment] == ENVIRONMENTS["development"]:
        return generate_costs.stacks_of(request.getfixturevalue("development"))
    if environment != "production":
        return generate_costs.stacks_of(synthesize(tmp_path, environment))
    return generate_costs.stacks_of(request.getfixturevalue("production"))


def of_type(resources: generate_costs.Resources, kind: str) -> list[dict]:
    return [resource for resource in resources.values() if resource["Type"] == kind]


def test_every_stack_can_be_deployed_to_a_new_account(stacks) -> None:
    assert "Plain" in stacks
    for name, resources in stacks.items():
        memory = [one["Properties"].get("MemorySize", 128) for one in of_type(resources, "AWS::Lambda::Function")]
        assert max(memory) <= MORE_MEMORY_MB.get(name, MEMORY_MB), name
        assert len(resources) < STACK_RESOURCES, name  # the CDK's command line adds one
        text = json.dumps(resources, indent=1)
        assert len(text) < TEMPLATE_BYTES, name
        assert [setting for setting in RESERVING if setting in text] == [], name


def test_each_consumer_in_the_development_app_takes_at_most_half_the_concurrency_of_a_new_account(
    development: Path,
) -> None:
    limits = [
        mapping["Properties"]["ScalingConfig"]["MaximumConcurrency"]
        for resources in generate_costs.stacks_of(development).values()
        for mapping in of_type(resources, "AWS::Lambda::EventSourceMapping")
        if "StartingPosition" not in mapping["Properties"]
    ]
    assert max(limits) <= CONCURRENCY // 2


def test_disposable_buckets_are_emptied_when_their_stack_is_deleted(tmp_path: Path) -> None:
    for name, resources in generate_costs.stacks_of(synthesize(tmp_path, "disposable")).items():
        emptiers = of_type(resources, "Custom::S3AutoDeleteObjects")
        assert len(emptiers) == len(of_type(resources, "AWS::S3::Bucket")) > 0, name


@pytest.mark.parametrize("environment", ["development", "production"])
def test_other_buckets_are_retained_and_never_emptied(environment: str, request: pytest.FixtureRequest) -> None:
    stacks = generate_costs.stacks_of(request.getfixturevalue(environment))
    assert "auto-delete" not in json.dumps(stacks)
    policies = {bucket["DeletionPolicy"] for stack in stacks.values() for bucket in of_type(stack, "AWS::S3::Bucket")}
    assert policies == {"RetainExceptOnCreate"}


def test_idle_cost_includes_a_monthly_fee_for_each_alarm_metric_kms_key_and_secret() -> None:
    stack = make_stack()
    metrics = {name: cloudwatch.Metric(namespace="Shop", metric_name=name) for name in ("paid", "sent")}
    for name, metric in {
        **metrics,
        "ratio": cloudwatch.MathExpression(expression="paid / sent", using_metrics=metrics),
    }.items():
        metric.create_alarm(stack, name, threshold=1, evaluation_periods=1)
    kms.Key(stack, "Key")
    secretsmanager.Secret(stack, "Secret")
    cost = generate_costs.idle_cost(Template.from_stack(stack).to_json()["Resources"])
    assert cost == pytest.approx({"alarms": 0.4, "dashboards": 0, "metrics": 0, "polling": 0, "other": 1.4})


def test_idle_cost_raises_for_a_resource_type_without_a_price() -> None:
    with pytest.raises(ValueError, match="AWS::EC2::NatGateway has no price"):
        generate_costs.idle_cost({"Gateway": {"Type": "AWS::EC2::NatGateway"}})
