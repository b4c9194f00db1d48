"""Enforces the upload API's hourly quota for each tenant, with counters in the pipeline's inbox table."""

from collections.abc import Callable
from typing import Final

from claim_check.dynamodb.client import update
from claim_check.spec.tables import PARTITION_KEY, upload_quota_key
lazy from claim_check.stub_types import DynamoDBClient

HOUR_SECONDS: Final = 3600


def hourly_quota(
    client: DynamoDBClient, table: str, limit: int, *, now: Callable[[], float], name: str = ""
) -> Callable[[str], bool]:
    """Return a function that counts a tenant's request to the API ``name``, and says whether it's allowed."""
    suffix = f"#{name}" if name else ""

    def take(tenant_id: str) -> bool:
        hour = int(now()) // HOUR_SECONDS
        counted = update(
            client,
            table,
            {PARTITION_KEY: upload_quota_key(f"{tenant_id}#{hour}{suffix}")},
            "ADD #requests :one SET #ttl = :ttl",
            condition="attribute_not_exists(#requests) OR #requests < :limit",
            values={":one": 1, ":limit": limit, ":ttl": (hour + 2) * HOUR_SECONDS},
        )
        return counted is not None

    return take
