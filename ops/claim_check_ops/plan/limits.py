"""Calculates the limits on a workload's throughput, and warns of the ceilings in ``docs/limits.md``."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Final

from claim_check.spec.limits import DAY_SECONDS, DEFAULT_MAX_CONCURRENCY, DEFAULT_RETENTION_SECONDS, SQS_MAX_IN_FLIGHT
from claim_check.spec.tables import OPEN_SHARDS
from claim_check_ops.plan import units
from claim_check_ops.plan.assumptions import AWS, INDEX_WRITES, MOST_CONCURRENCY
from claim_check_ops.shell.text import format_duration
lazy from claim_check_ops.plan.workload import Workload

_INDEX_WRITE_UNITS: Final[int] = OPEN_SHARDS * AWS["quotas"]["DynamoDB writes to a partition"]
_TABLE_WRITE_UNITS: Final = 40_000
_FIFO_LOOKAHEAD_MESSAGES: Final = 120_000
_PIPELINES_IN_STACK: Final = 22
_PIPELINES_WITH_DASHBOARD_STACK: Final = 12

_FAILURE_INDEX_WRITES: Final = 48
"""The write units in the inbox's index for a message that fails throughout the default ``retry_for`` of 15 minutes."""

_OUTBOX_INDEX_WRITES: Final = 3
"""An outbox row's index entry is written when the row is staged, leased, and sent."""

_RECONCILED_PER_DAY: Final = 29_000_000
"""48 invocations of 810 seconds, with 0.29 of a vCPU, at 0.39 CPU seconds for 1,000 objects and one inbox."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limit:
    """A limit on throughput, in messages per second, and how to go higher."""

    name: str
    rate: float
    fix: str


def limits(work: Workload) -> list[Limit]:
    """Return a workload's throughput limits, lowest first, rounded to two significant digits."""
    found = sorted(_candidates(work), key=attrgetter("rate"))
    return [replace(limit, rate=float(f"{limit.rate:.2g}")) for limit in found]


def concurrency_setting(invocations: int) -> str:
    return f"set max_concurrency={invocations}" if invocations <= MOST_CONCURRENCY else "set provisioned_pollers"


def _candidates(work: Workload) -> Iterator[Limit]:
    quotas = AWS["quotas"]
    function = work.batch_size / work.invocation_seconds(work.batch_size)
    setting = concurrency_setting(max(math.ceil(work.rate / function), 2 * DEFAULT_MAX_CONCURRENCY))
    yield Limit(name="pipeline concurrency", rate=DEFAULT_MAX_CONCURRENCY * function, fix=setting)
    yield Limit(
        name="account's Lambda quota",
        rate=quotas["concurrent Lambda executions"] * function / work.consumers,
        fix="request a quota increase",
    )
    yield Limit(
        name="new DynamoDB table",
        rate=quotas["DynamoDB writes to a new table"] / units.row_writes(work),
        fix="ramp up, or pre-warm it",
    )
    yield Limit(
        name="inbox index during scale-up",
        rate=OPEN_SHARDS * quotas["DynamoDB writes to a partition"] / INDEX_WRITES,
        fix="ramp up gradually",
    )
    if work.in_s3:
        written = quotas["S3 PUT to a partition"] / units.puts(work)
        read = quotas["S3 GET from a partition"] / (work.consumers * units.gets(work))
        yield Limit(name="new S3 bucket", rate=min(written, read), fix="ramp up gradually")
    if work.groups:
        yield Limit(name="FIFO message groups", rate=work.groups / work.invocation_seconds(1), fix="use more groups")


def warnings(work: Workload) -> list[str]:
    return [
        f"Warning: {text}" for check in (_dynamodb, _sqs, _fifo_backlog, _reconciler, _stack) for text in check(work)
    ]


def _dynamodb(work: Workload) -> Iterator[str]:
    row_units = units.outbox_row_units(work)
    staged = _INDEX_WRITE_UNITS / (_OUTBOX_INDEX_WRITES * row_units)
    if work.rate > staged:
        has_large_rows = row_units > units.outbox_row_units(replace(work, inline=0))
        fix = "lower inline_limit, or use several outboxes" if has_large_rows else "use several outboxes"
        yield (
            f"If you use a DynamoDB outbox, it throttles your own transactions above about {_rounded(staged)} events "
            f"per second. Fix: {fix}."
        )
    failing = _INDEX_WRITE_UNITS / _FAILURE_INDEX_WRITES
    if work.rate > failing:
        yield (
            f"If more than about {_rounded(failing)} messages per second fail, the inbox's index throttles the whole "
            "pipeline. Fix: split the traffic across pipelines, or accept a backlog during an outage."
        )
    if (written := work.rate * units.row_writes(work)) > _TABLE_WRITE_UNITS:
        yield (
            f"Each inbox needs {written:,.0f} write units per second, and a table's default quota is "
            f"{_TABLE_WRITE_UNITS:,}. Fix: request a quota increase."
        )


def _sqs(work: Workload) -> Iterator[str]:
    if (in_flight := work.rate * work.invocation_seconds(work.batch)) > SQS_MAX_IN_FLIGHT:
        yield (
            f"About {_rounded(in_flight)} messages would be in flight, and a queue allows {SQS_MAX_IN_FLIGHT:,}. "
            "Fix: split the traffic across pipelines."
        )
    if work.groups and work.groups > 1:
        seconds = _FIFO_LOOKAHEAD_MESSAGES * work.groups / work.rate
        if seconds < DEFAULT_RETENTION_SECONDS:
            yield (
                f"A blocked FIFO group reaches {_FIFO_LOOKAHEAD_MESSAGES:,} messages after {format_duration(seconds)}, "
                "and then stops the other groups. Fix: use more groups, or unblock it sooner."
            )


def _fifo_backlog(work: Workload) -> Iterator[str]:
    if work.batch_size == 1 or work.groups is None:
        return
    # At twice the rate, a backlog drains as fast as it grew. A group never uses more than one invocation.
    needed = min(math.ceil(2 * work.rate * work.seconds), work.groups)
    if needed > DEFAULT_MAX_CONCURRENCY:
        yield (
            "In a backlog, SQS fills a FIFO batch from one group, so each invocation handles one message at a time. "
            f"Catching up takes {needed:,} concurrent invocations, which replaces the figures for max_concurrency "
            f"above. Fix: {concurrency_setting(needed)}."
        )


def _reconciler(work: Workload) -> Iterator[str]:
    objects = work.rate * work.in_s3 * work.retention_days * DAY_SECONDS
    if objects > _RECONCILED_PER_DAY:
        yield (
            f"If you use a Reconciler, it checks at most about {_rounded(_RECONCILED_PER_DAY / 1e6)} million of the "
            f"bucket's {_rounded(objects / 1e6)} million objects a day. Fix: shorten the retention, or give several "
            "reconcilers a prefix each."
        )


def _stack(work: Workload) -> Iterator[str]:
    if work.consumers > _PIPELINES_WITH_DASHBOARD_STACK:
        yield (
            f"A stack holds {_PIPELINES_IN_STACK} pipelines, or {_PIPELINES_WITH_DASHBOARD_STACK} if their dashboards "
            "are in a second stack. Fix: put any more in another stack."
        )


def _rounded(number: float) -> str:
    significant = float(f"{number:.2g}")
    return f"{significant:,.0f}"
