"""Calculates the limits on a workload's throughput."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import TYPE_CHECKING

from claim_check.spec.tables import OPEN_SHARDS
from claim_check_ops.plan import units
from claim_check_ops.plan.assumptions import AWS, INDEX_WRITES, MAX_CONCURRENCY, MOST_CONCURRENCY

if TYPE_CHECKING:
    from claim_check_ops.plan.workload import Workload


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
    setting = concurrency_setting(max(math.ceil(work.rate / function), 2 * MAX_CONCURRENCY))
    yield Limit(
        name="pipeline concurrency",
        rate=MAX_CONCURRENCY * function,
        fix=setting,
    )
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
        yield Limit(
            name="new S3 bucket",
            rate=min(written, read),
            fix="ramp up gradually",
        )
    if work.groups:
        yield Limit(
            name="FIFO message groups",
            rate=work.groups / work.invocation_seconds(1),
            fix="use more groups",
        )
