"""Describes what a run will create, and calculates its cost."""

from collections import Counter

from claim_check_ops.plan.assumptions import AWS, MONTH_SECONDS
from docs.generate_costs import idle_cost

_BILLED_HOURS = 2
"""Alarms and metrics are billed for each hour that they're used in, and a run can straddle two."""

_CONFIG_USD_PER_RESOURCE = 2 * 0.003
"""With continuous recording, AWS Config bills one item when a resource is created, and one when it's deleted."""

_FREE_WHEN_IDLE = {"AWS::CDK::Metadata", "AWS::Events::EventBus"}

_USAGE = {
    "CloudWatch Logs GB": 0.01,
    "CloudWatch metric month": 120 * _BILLED_HOURS * 3600 / MONTH_SECONDS,
    "DynamoDB read": 20_000,
    "DynamoDB write": 5_000,
    "EventBridge event": 500,
    "Lambda GB-second": 1_000,
    "Lambda request": 1_000,
    "S3 GET": 1_000,
    "S3 PUT or LIST": 1_000,
    "SNS request": 100,
    "SQS FIFO request": 10_000,
    "X-Ray trace": 1_000,
}
"""Generous allowances for what the checks use, in the units of the price list."""


def monthly_cost(resources):
    """Return the idle stack's monthly cost in US dollars. A resource type without a known price raises `ValueError`."""
    billed = {name: resource for name, resource in resources.items() if resource["Type"] not in _FREE_WHEN_IDLE}
    return sum(idle_cost(billed).values())


def cost(resources):
    """Return a run's cost in US dollars."""
    idle = monthly_cost(resources) * _BILLED_HOURS * 3600 / MONTH_SECONDS
    return idle + sum(amount * AWS["usd"][unit] for unit, amount in _USAGE.items())


def describe(account, name, resources):
    counts = Counter(resource["Type"] for resource in resources.values())
    return "\n".join(
        [
            f"This run uploads its code to {account.asset_bucket}, and creates the stack {name}, with:",
            *(f"{count:5} {kind}" for kind, count in sorted(counts.items())),
            f"Estimated cost: {cost(resources):.2f} USD, at {AWS['region']} prices and without the free tier.",
            f"If AWS Config records every change, add about {len(resources) * _CONFIG_USD_PER_RESOURCE:.2f} USD.",
            f"If the stack is left behind, it costs {monthly_cost(resources):.2f} USD a month.",
        ]
    )
