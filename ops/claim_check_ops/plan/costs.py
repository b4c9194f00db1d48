"""Calculates the cost of a workload, and finds the changes that would lower it."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from claim_check.spec.limits import (
    DAY_SECONDS,
    DEFAULT_MAX_CONCURRENCY,
    DEFAULT_MEMORY_MIB,
    GIB,
    KIB,
    SQS_MAX_BATCH_ENTRIES,
)
from claim_check_ops.plan import assumptions as assumed
from claim_check_ops.plan import units
from claim_check_ops.plan.assumptions import AWS, MONTH_SECONDS
lazy from claim_check_ops.plan.workload import Workload

_LEAST_SHARE: Final = 0.01
"""The smallest saving that is worth listing, as a fraction of the total cost."""


def costs(work: Workload) -> dict[str, float]:
    """Return the steady-state cost per message in USD, by service, without free tiers or discounts."""
    usd = AWS["usd"]
    gb_seconds = work.invocation_seconds(work.batch) * DEFAULT_MEMORY_MIB / KIB
    invocations = work.consumers / work.batch
    batch_log_bytes = assumed.PLATFORM_LOG_BYTES + assumed.INVOCATION_LOG_BYTES + work.in_s3 * assumed.CLAIM_LOG_BYTES
    log_bytes = assumed.PUBLISH_LOG_BYTES + invocations * batch_log_bytes
    return {
        "S3 storage": work.in_s3 * _storage(work),
        "S3 requests": units.puts(work) * usd["S3 PUT or LIST"] + work.consumers * units.gets(work) * usd["S3 GET"],
        "SQS and SNS": _messaging(work),
        "Lambda": invocations * (usd["Lambda request"] + gb_seconds * usd["Lambda GB-second"]),
        "DynamoDB": work.consumers * dynamodb_cost(units.writes(work), units.row_bytes(work), work.retention_days),
        **({"outbox": _outbox(work)} if work.delay else {}),
        "logs": log_bytes / GIB * usd["CloudWatch Logs GB"],
        "X-Ray": work.consumers * units.traces(work) * usd["X-Ray trace"],
        "alarms and metrics": _monitoring_per_month(work) / (work.rate * MONTH_SECONDS),
    }


def _storage(work: Workload) -> float:
    """Return the cost of keeping one payload, including its move to Glacier Instant Retrieval."""
    usd: dict[str, float] = AWS["usd"]
    moved_at = work.cold_after_days
    standard_days = (moved_at or work.retention_days) + assumed.EXPIRY_DELAY_DAYS
    standard = gb_months(work.object_bytes, standard_days) * usd["S3 GB-month"]
    if moved_at is None:
        return standard
    cold = gb_months(work.object_bytes, max(work.retention_days - moved_at, assumed.BILLED_COLD_DAYS))
    return (
        standard + cold * usd["S3 Glacier Instant Retrieval GB-month"] + usd["S3 Glacier Instant Retrieval transition"]
    )


def gb_months(size: float, days: float) -> float:
    return size / GIB * days * DAY_SECONDS / MONTH_SECONDS


def dynamodb_cost(write_units: float, row_bytes: float, days: float) -> float:
    """Return the cost in USD of the write units, plus storing one row with backups for ``days`` days."""
    usd: dict[str, float] = AWS["usd"]
    stored = gb_months(row_bytes + assumed.ITEM_OVERHEAD_BYTES, days)
    return write_units * usd["DynamoDB write"] + stored * usd["DynamoDB GB-month with backups"]


def _outbox(work: Workload) -> float:
    """Return the cost of a delayed event's row. While it waits, the index holds a second copy of it."""
    waiting = 2 * dynamodb_cost(0, units.outbox_row_bytes(work), work.delay / DAY_SECONDS)
    return waiting + dynamodb_cost(units.delayed_writes(work), assumed.SENT_OUTBOX_ROW_BYTES, work.retention_days)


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
    metrics = work.consumers * assumed.CUSTOM_METRICS
    alarms = work.consumers * assumed.ALARM_METRICS
    return metrics * usd["CloudWatch metric month"] + alarms * usd["CloudWatch alarm metric month"]


@dataclass(frozen=True, slots=True)
class Saving:
    """A configuration change, its precondition, and the USD per message that it would save on its own."""

    change: str
    condition: str
    usd: float


def savings(work: Workload) -> list[Saving]:
    total = sum(costs(work).values())
    found = [Saving(change, condition, total - sum(costs(then).values())) for change, condition, then in _changes(work)]
    worthwhile = [saving for saving in found if saving.usd >= _LEAST_SHARE * total]
    return sorted(worthwhile, key=lambda saving: saving.usd, reverse=True)


def retention_advice(work: Workload) -> str:
    """Name the settings to change for a shorter retention, which is derived and can't be set directly."""
    days = _short_retention_days(work)
    advice = (
        f"To get a {days}-day retention, set retention=Duration.days(1), dead_letter_retention=Duration.days(3), and "
        "retention_terms=RetentionTerms(redrive_rounds=0)."
    )
    if work.consumers > 1:
        advice += " This assumes an SNS topic; an event bus allows a shorter retention."
    if work.retention_days < days:
        advice += f" Even these settings do not reach the {work.retention_days}-day retention that you asked for."
    return f"{advice} In a running pipeline, the change deletes older messages and payloads, so process them first."


def _short_retention_days(work: Workload) -> int:
    days = assumed.SHORT_RETENTION_DAYS if work.consumers == 1 else assumed.SHORT_TOPIC_RETENTION_DAYS
    return days + work.outbox_days


def _changes(work: Workload) -> Iterator[tuple[str, str, Workload]]:
    if work.compression_ratio == 1:
        ratio = assumed.JSON_COMPRESSION_RATIO
        yield 'set compression="gzip"', f"payloads shrink {ratio}x", replace(work, compression_ratio=ratio)
    days = _short_retention_days(work)
    yield f"shorten the retention to {days} days", "fixes take under 3 days", replace(work, retention_days=days)
    yield "set keep_messages=False", "you never rerun events", replace(work, keep_messages=False)
    yield "set tracing=False", "you don't need traces", replace(work, tracing=False)
    if not work.delay:  # the outbox's sweep does the sending
        yield "use publish_batch", "you send 10 at a time", replace(work, publish_batch=SQS_MAX_BATCH_ENTRIES)
    yield from _batch_changes(work)


def _batch_changes(work: Workload) -> Iterator[tuple[str, str, Workload]]:
    largest = replace(work, batch_size=SQS_MAX_BATCH_ENTRIES)
    yield "set batch_size=10", "handler is thread-safe", largest
    filled = replace(largest if work.batch_size == 1 else work, full_batches=True)
    waiting = DEFAULT_MAX_CONCURRENCY * filled.batch_size / work.rate  # each invocation gathers its own batch
    if work.groups or waiting > assumed.MAX_BATCHING_SECONDS:
        return
    wait = f"{max(1, waiting):.0f} s"
    if work.batch_size > 1:
        yield "set max_batching_window", f"thread-safe, {wait} wait", filled
    elif filled.batch > largest.batch:
        yield "set batch_size=10 and a window", f"thread-safe, {wait} wait", filled
