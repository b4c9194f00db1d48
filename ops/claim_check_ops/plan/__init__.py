"""``claim-check plan``, which estimates a pipeline's monthly cost and maximum throughput."""

from claim_check_ops.plan.assumptions import (
    AWS,
    HANDLER_WRITES,
    INDEX_WRITES,
    MONTH_SECONDS,
    ROW_WRITES,
    STEADY_RATE,
    TOPIC_RETENTION_DAYS,
)
from claim_check_ops.plan.command import plan

__all__ = [
    "AWS",
    "HANDLER_WRITES",
    "INDEX_WRITES",
    "MONTH_SECONDS",
    "ROW_WRITES",
    "STEADY_RATE",
    "TOPIC_RETENTION_DAYS",
    "plan",
]
