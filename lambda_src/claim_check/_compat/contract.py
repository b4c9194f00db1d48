"""The names from release 0.1's ``claim_check.contract`` that no current module defines.

CDK apps written for 0.1 import these names, and so do users' copies of the 0.1 constructs.
"""

from __future__ import annotations

from typing import Final

from claim_check import tables

SQS_MIN_RETENTION_SECONDS: Final = 60


class InboxAttribute:
    """The attribute names that are used to define an inbox or outbox table."""

    KEY: Final = tables.PARTITION_KEY
    TTL: Final = tables.TTL
    OPEN_SHARD: Final = tables.OPEN_SHARD
    OPEN_SINCE: Final = tables.OPEN_SINCE


OutboxAttribute = InboxAttribute


class LedgerAttribute:
    """The attribute names that are used to define a ledger table."""

    SHARD: Final = tables.PARTITION_KEY
    KEY: Final = tables.SORT_KEY
    TTL: Final = tables.TTL


def producer_service(pipeline: str | None) -> str:
    """Return the service name that release 0.1 used for the metrics of a pipeline's producers."""
    return f"{pipeline}-producer" if pipeline else "producer"


def uploads_service(pipeline: str | None) -> str:
    """Return the service name that release 0.1 used for the metrics of a pipeline's upload API."""
    return f"{pipeline}-uploads" if pipeline else "uploads"
