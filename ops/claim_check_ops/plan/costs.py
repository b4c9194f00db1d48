"""Calculates the cost of a workload."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claim_check.spec.limits import DAY_SECONDS, GIB, KIB
from claim_check_ops.plan import assumptions as assumed
from claim_check_ops.plan import units
from claim_check_ops.plan.assumptions import AWS, MONTH_SECONDS

if TYPE_CHECKING:
    from claim_check_ops.plan.workload import Workload


def costs(work: Workload) -> dict[str, float]:
    """Return the cost per message in USD, by service.

    This is the steady-state cost, once payloads have begun to expire, without free tiers or discounts.
    """
    usd = AWS["usd"]
    stored = gb_months(work.in_s3 * work.object_bytes, work.retention_days + assumed.EXPIRY_DELAY_DAYS)
    gb_seconds = work.invocation_seconds(work.batch) * assumed.MEMORY_MIB / KIB
    invocations = work.consumers / work.batch
    batch_log_bytes = assumed.PLATFORM_LOG_BYTES + assumed.INVOCATION_LOG_BYTES + work.in_s3 * assumed.CLAIM_LOG_BYTES
    log_bytes = assumed.PUBLISH_LOG_BYTES + invocations * batch_log_bytes
    return {
        "S3 storage": stored * usd["S3 GB-month"],
        "S3 requests": units.puts(work) * usd["S3 PUT or LIST"] + work.consumers * units.gets(work) * usd["S3 GET"],
        "SQS and SNS": _messaging(work),
        "Lambda": invocations * (usd["Lambda request"] + gb_seconds * usd["Lambda GB-second"]),
        "DynamoDB": work.consumers * dynamodb_cost(units.writes(work), units.row_bytes(work), work.retention_days),
        "logs": log_bytes / GIB * usd["CloudWatch Logs GB"],
        "X-Ray": work.consumers * units.traces(work) * usd["X-Ray trace"],
        "alarms and metrics": _monitoring_per_month(work) / (work.rate * MONTH_SECONDS),
    }


def gb_months(size: float, days: float) -> float:
    return size / GIB * days * DAY_SECONDS / MONTH_SECONDS


def dynamodb_cost(write_units: float, row_bytes: float, days: float) -> float:
    """Return the cost in USD of the write units, plus storing one row with backups for ``days`` days."""
    usd: dict[str, float] = AWS["usd"]
    stored = gb_months(row_bytes + assumed.ITEM_OVERHEAD_BYTES, days)
    return write_units * usd["DynamoDB write"] + stored * usd["DynamoDB GB-month with backups"]


def _messaging(work: Workload) -> float:
    fifo = " FIFO" if work.groups else ""
    sqs: float = AWS["usd"][f"SQS{fifo} request"]
    sns: float = AWS["usd"][f"SNS{fifo} request"]
    consuming = units.queue_requests(work) + max(0, assumed.IDLE_RECEIVES_PER_SECOND / work.rate - 1 / work.batch)
    if work.consumers == 1:
        return (units.sends(work) + consuming) * sqs
    return units.sends(work) * sns + work.consumers * (1 + consuming) * sqs  # SQS bills each delivery from SNS


def _monitoring_per_month(work: Workload) -> float:
    usd: dict[str, float] = AWS["usd"]
    metrics = work.consumers * assumed.CUSTOM_METRICS + (assumed.BUCKET_METRICS if work.in_s3 else 0)
    alarms = work.consumers * assumed.ALARM_METRICS
    return metrics * usd["CloudWatch metric month"] + alarms * usd["CloudWatch alarm metric month"]
