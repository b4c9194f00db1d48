"""Checks that ``retry_for`` also holds for a consumer that keeps crashing."""

from collections.abc import Iterator

from claim_check.spec.limits import SQS_MAX_RECEIVE_COUNT
from claim_check_cdk.base.durations import format_seconds
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.consumers.retry_for import CrashRetries
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule


@rule(CrashRetries)
def check_crashes_are_retried(_: Templates, retries: CrashRetries) -> Iterator[ConstructFinding]:
    if retries.receives > SQS_MAX_RECEIVE_COUNT:
        yield ConstructFinding(
            "retry-for",
            retries.consumer,
            f"retry_for = {format_seconds(retries.seconds)} is guaranteed only for errors. If the consumer keeps "
            f"crashing instead, a message can return every {format_seconds(retries.interval)}, and SQS dead-letters it "
            f"earlier, after {SQS_MAX_RECEIVE_COUNT} receives. Fix: shorten retry_for, or acknowledge this warning.",
        )
