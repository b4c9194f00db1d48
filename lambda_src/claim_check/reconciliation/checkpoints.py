"""Stores a reconciliation's checkpoint in DynamoDB."""

from collections.abc import Mapping
from typing import Any

from claim_check.dynamodb.client import update
from claim_check.errors import ReadRefused
from claim_check.spec.stored_formats import checkpoint_text
lazy from claim_check.stub_types import DynamoDBClient


class DynamoDbCheckpoint:
    """Implements `claim_check.reconciliation.runs.Checkpoint` on one DynamoDB item."""

    def __init__(self, client: DynamoDBClient, table: str, key: Mapping[str, str]) -> None:
        self._client = client
        self._table = table
        self._key = key

    def take(self, *, owner: str, now: float, until: float) -> str | None:
        return self._update(
            "SET #owner = :owner, leaseUntil = :until",
            "attribute_not_exists(leaseUntil) OR leaseUntil <= :now OR #owner = :owner",
            {":owner": owner, ":until": until, ":now": now},
        )

    def save(self, state: str, *, owner: str, until: float) -> bool:
        values = {":owner": owner, ":until": until, ":state": state}
        return self._update("SET leaseUntil = :until, #state = :state", "#owner = :owner", values) is not None

    def _update(self, change: str, condition: str, values: Mapping[str, Any]) -> str | None:
        """Apply a conditional update and return the saved state, or None if the condition fails."""
        item = update(
            self._client, self._table, self._key, change, condition=condition, values=values, refused=ReadRefused
        )
        return None if item is None else checkpoint_text(item)
