"""Counts the write units that DynamoDB would bill, from the items before and after each write to the emulator."""

import math
from typing import TYPE_CHECKING, Any

from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.items import item_size
from claim_check.spec.limits import KIB
from claim_check.spec.tables import OPEN_SHARD, PARTITION_KEY

if TYPE_CHECKING:
    from mypy_boto3_dynamodb import DynamoDBClient


class WriteUnits:
    """Counts the DynamoDB write units that one client uses, including writes to the index of unfinished rows.

    Each table's only key must be ``pk``.
    """

    def __init__(self, client: DynamoDBClient, *, reader: DynamoDBClient) -> None:
        """Start counting ``client``'s writes. Items are looked up with ``reader``, which must be another client."""
        self._reader = reader
        self._units: list[int] = []
        for operation in ("PutItem", "UpdateItem", "TransactWriteItems"):
            client.meta.events.register(f"provide-client-params.dynamodb.{operation}", self._before)
            client.meta.events.register(f"after-call.dynamodb.{operation}", self._after)

    def take(self) -> int:
        """Return the units used since the last call, and reset the count."""
        units = sum(self._units)
        self._units.clear()
        return units

    def average_bytes(self, table: str) -> float:
        """Return the average size of a table's items."""
        items = self._reader.scan(TableName=table)["Items"]
        return sum(item_size(from_dynamodb(item)) for item in items) / len(items)

    def _before(self, params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
        in_transaction = [write for entry in params.get("TransactItems", []) for write in entry.values()]
        context["factor"] = 2 if in_transaction else 1
        context["writes"] = [(write, self._stored(write)) for write in in_transaction or [params]]

    def _after(self, context: dict[str, Any], **_: object) -> None:
        for write, before in context["writes"]:
            items = (before, self._stored(write))
            self._units.append(context["factor"] * max(map(_units, items)))
            self._units.extend(
                _units(item) for item in items if OPEN_SHARD in item
            )  # one index entry is deleted, and one is written

    def _stored(self, write: dict[str, Any]) -> dict[str, Any]:
        key = {PARTITION_KEY: (write.get("Key") or write["Item"])[PARTITION_KEY]}
        answer = self._reader.get_item(TableName=write["TableName"], Key=key, ConsistentRead=True)
        return from_dynamodb(answer.get("Item", {}))


def _units(item: dict[str, Any]) -> int:
    return math.ceil(item_size(item) / KIB)
