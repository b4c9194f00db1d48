"""Stores webhook endpoints and their delivery histories in DynamoDB."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from botocore.exceptions import ClientError

from claim_check.dynamodb.client import get_item, query, scan, to_dynamodb, update, write
from claim_check.dynamodb.writes import TableWrite
from claim_check.spec import tables
from claim_check.spec.tables import PARTITION_KEY, SORT_KEY, TTL
from claim_check.webhooks.endpoints import FAILURES, Endpoint, HistoryEntry
from claim_check.webhooks.https import TIMEOUT
lazy from claim_check.stub_types import DynamoDBClient

_REMOVED: Final = "removed#"
"""The partition key prefix of a removed endpoint's tombstone. No tenant ID can start with it."""


class DynamoDbEndpoints:
    """Implements `claim_check.webhooks.endpoints.EndpointTable` on a table keyed by tenant and endpoint ID."""

    def __init__(self, client: DynamoDBClient, table: str) -> None:
        self._client = client
        self._table = table

    def add(self, endpoint: Endpoint) -> None:
        """Add an endpoint, or replace the existing endpoint with the same ID.

        The webhook IDs sent to a new endpoint include the tenant ID. A replacement keeps the ``tenant_in_id`` value of
        the stored endpoint, so that the IDs don't change and the receiver still recognizes a repeated delivery.
        """
        try:
            self._client.put_item(
                TableName=self._table,
                Item=_item(replace(endpoint, tenant_in_id=True)),
                ConditionExpression="attribute_not_exists(pk) OR tenantInId = :true",
                ExpressionAttributeValues={":true": {"BOOL": True}},
            )
        except ClientError as error:
            if error.response["Error"]["Code"] != "ConditionalCheckFailedException":
                raise
            self._client.put_item(TableName=self._table, Item=_item(replace(endpoint, tenant_in_id=False)))

    def remove(self, tenant_id: str, endpoint_id: str) -> bool:
        """Remove an endpoint, and return whether it existed. Events that are waiting for it won't be delivered.

        A tombstone keeps the endpoint's ID, which is needed to find and erase an event's deliveries.
        """
        if self.find(tenant_id, endpoint_id) is None:
            return False
        self._client.put_item(TableName=self._table, Item=_key(_REMOVED + tenant_id, endpoint_id))
        self._client.delete_item(TableName=self._table, Key=_key(tenant_id, endpoint_id))
        return True

    def erase(self, tenant_id: str, endpoint_id: str) -> None:
        """Delete a webhook endpoint, the history of each delivery to it, and any tombstone that `remove` left."""
        histories = _history_partition(tenant_id, endpoint_id)
        for item in self._items(histories):
            self._client.delete_item(TableName=self._table, Key=_key(histories, item[SORT_KEY]))
        for partition in (tenant_id, _REMOVED + tenant_id):
            self._client.delete_item(TableName=self._table, Key=_key(partition, endpoint_id))

    def ids(self, tenant_id: str) -> set[str]:
        """Return the IDs of a tenant's endpoints, including removed ones."""
        return {item[SORT_KEY] for partition in (tenant_id, _REMOVED + tenant_id) for item in self._items(partition)}

    def every(self, *, failures: int = 0) -> Iterator[Endpoint]:
        """Scan the whole table for endpoints, of any tenant, that have failed at least ``failures`` times in a row."""
        names = {"#failures": "failures"}
        return map(_endpoint, scan(self._client, self._table, "#failures >= :least", {":least": failures}, names=names))

    def of(self, tenant_id: str) -> Sequence[Endpoint]:
        return [_endpoint(item) for item in self._items(tenant_id)]

    def find(self, tenant_id: str, endpoint_id: str) -> Endpoint | None:
        item = get_item(self._client, self._table, {PARTITION_KEY: tenant_id, SORT_KEY: endpoint_id})
        return _endpoint(item) if item else None

    def take_turn(self, endpoint: Endpoint, *, until: float) -> bool:
        values = {":seen": endpoint.open_until, ":until": until}
        return self._update(endpoint, "SET openUntil = :until REMOVE nextRank", values, condition="openUntil = :seen")

    def reserve_turn(self, endpoint: Endpoint, rank: str) -> None:
        condition = "failures > :none AND (attribute_not_exists(nextRank) OR nextRank > :rank)"
        self._update(endpoint, "SET nextRank = :rank", {":rank": rank, ":none": 0}, condition=condition)

    def mark_slow(self, endpoint: Endpoint) -> None:
        self._update(endpoint, "SET lastAnswer = :answer", {":answer": TIMEOUT})

    def record_failure(self, endpoint: Endpoint, answer: str, *, now: float, open_until: float | None) -> None:
        change = "SET lastAnswer = :answer, answeredAt = :now"
        values = {":answer": answer, ":now": now, ":one": 1}
        if open_until is None:
            self._update(endpoint, f"{change} ADD failures :one", values)
            return
        change += ", openUntil = :until ADD failures :one"
        values[":until"] = open_until
        if endpoint.failures >= FAILURES:
            self._update(endpoint, change, values)
            return
        shortens_no_pause = "failures < :open OR openUntil <= :until"
        if not self._update(endpoint, change, values | {":open": FAILURES}, condition=shortens_no_pause):
            self.record_failure(endpoint, answer, now=now, open_until=None)

    def record_success(self, endpoint: Endpoint, answer: str, *, now: float) -> None:
        change = "SET lastAnswer = :answer, answeredAt = :now, failures = :none REMOVE nextRank"
        self._update(endpoint, change, {":answer": answer, ":now": now, ":none": 0})

    def add_history(self, endpoint: Endpoint, delivery_id: str, entry: HistoryEntry, *, expires_at: int) -> None:
        append = TableWrite(
            action="Update",
            table=self._table,
            key={PARTITION_KEY: _history_partition(endpoint.key, endpoint.endpoint_id), SORT_KEY: delivery_id},
            update="SET entries = list_append(if_not_exists(entries, :none), :entry), #ttl = :ttl",
            names={"#ttl": TTL},
            values={":none": [], ":entry": [tables.to_item(entry)], ":ttl": expires_at},
        )
        write(self._client, append)

    def history(self, tenant_id: str, endpoint_id: str, delivery_id: str) -> list[HistoryEntry]:
        """Return the responses to a delivery, oldest first. The list is empty if the first attempt succeeded."""
        key = {PARTITION_KEY: _history_partition(tenant_id, endpoint_id), SORT_KEY: delivery_id}
        item = get_item(self._client, self._table, key) or {}
        entries = (tables.from_item(HistoryEntry, entry) for entry in item.get("entries", []))
        return list(dict.fromkeys(entries))  # the SDK may have repeated a write

    def _items(self, partition: str) -> Iterator[dict[str, Any]]:
        return query(self._client, self._table, "pk = :partition", {":partition": partition}, ConsistentRead=True)

    def _update(
        self, endpoint: Endpoint, change: str, values: Mapping[str, Any], *, condition: str = "attribute_exists(pk)"
    ) -> bool:
        """Update an endpoint. Return False if it was removed, or if the condition fails."""
        key = {PARTITION_KEY: endpoint.key, SORT_KEY: endpoint.endpoint_id}
        return update(self._client, self._table, key, change, condition=condition, values=values) is not None


def _history_partition(tenant_id: str, endpoint_id: str) -> str:
    return f"history#{tenant_id}#{endpoint_id}"


def _key(partition: str, endpoint_id: str) -> dict[str, Any]:
    return to_dynamodb({PARTITION_KEY: partition, SORT_KEY: endpoint_id})


def _item(endpoint: Endpoint) -> dict[str, Any]:
    return to_dynamodb({**tables.to_item(endpoint), SORT_KEY: endpoint.endpoint_id})


def _endpoint(item: Mapping[str, Any]) -> Endpoint:
    return tables.from_item(Endpoint, item, event_types=tuple(item["eventTypes"]))
