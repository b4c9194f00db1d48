"""The endpoints of webhooks in DynamoDB."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from claim_check import tables
from claim_check.aws.dynamodb import get_item, query, scan, to_dynamodb, update
from claim_check.tables import PARTITION_KEY, SORT_KEY
from claim_check.webhooks.endpoints import FAILURES, OPEN_SECONDS, Endpoint
from claim_check.webhooks.https import TIMEOUT, TIMEOUT_SECONDS

if TYPE_CHECKING:
    from mypy_boto3_dynamodb import DynamoDBClient

    from claim_check.webhooks.https import Answer

_RECORD_EVERY_SECONDS: Final = 60.0
"""Successes of a healthy endpoint are recorded so often."""

_REMOVED: Final = "removed#"
"""Begins the partition key of a tombstone; no tenant does."""


class DynamoDbEndpoints:
    """`claim_check.webhooks.endpoints.EndpointTable` on a table with the tenant and the endpoint's id as its keys."""

    def __init__(self, client: DynamoDBClient, table: str) -> None:
        self._client = client
        self._table = table

    def add(self, endpoint: Endpoint) -> None:
        """Add an endpoint, or replace the one with the same id."""
        item = {**tables.to_item(endpoint), SORT_KEY: endpoint.endpoint_id}
        self._client.put_item(TableName=self._table, Item=to_dynamodb(item))

    def remove(self, tenant_id: str, endpoint_id: str) -> bool:
        """Remove an endpoint; events that wait for it are not delivered. Returns whether there was one.

        A tombstone keeps its id, which is needed to find the deliveries of an event and erase them.
        """
        if self.find(tenant_id, endpoint_id) is None:
            return False
        self._client.put_item(TableName=self._table, Item=_key(_REMOVED + tenant_id, endpoint_id))
        self._client.delete_item(TableName=self._table, Key=_key(tenant_id, endpoint_id))
        return True

    def erase(self, tenant_id: str, endpoint_id: str) -> None:
        """Delete an endpoint, and its tombstone."""
        for partition in (tenant_id, _REMOVED + tenant_id):
            self._client.delete_item(TableName=self._table, Key=_key(partition, endpoint_id))

    def ids(self, tenant_id: str) -> set[str]:
        """The ids of the endpoints that a tenant has, or had."""
        return {item[SORT_KEY] for partition in (tenant_id, _REMOVED + tenant_id) for item in self._items(partition)}

    def every(self, *, failures: int = 0) -> Iterator[Endpoint]:
        """The endpoints of all tenants with at least so many failures in a row. Reads the whole table."""
        names = {"#failures": "failures"}
        return map(_endpoint, scan(self._client, self._table, "#failures >= :least", {":least": failures}, names=names))

    def of(self, tenant_id: str) -> Sequence[Endpoint]:
        return [_endpoint(item) for item in self._items(tenant_id)]

    def find(self, tenant_id: str, endpoint_id: str) -> Endpoint | None:
        item = get_item(self._client, self._table, {PARTITION_KEY: tenant_id, SORT_KEY: endpoint_id})
        return _endpoint(item) if item else None

    def pause(self, endpoint: Endpoint, *, now: float) -> float:
        if not endpoint.one_at_a_time:
            return 0.0
        if endpoint.open_until > now:
            return endpoint.pause(now)
        values = {":seen": endpoint.open_until, ":until": now + TIMEOUT_SECONDS}
        return 0.0 if self._update(endpoint, "SET openUntil = :until", values, condition="openUntil = :seen") else 1.0

    def mark_slow(self, endpoint: Endpoint) -> Endpoint:
        self._update(endpoint, "SET lastAnswer = :answer", {":answer": TIMEOUT})
        return replace(endpoint, last_answer=TIMEOUT)

    def record(self, endpoint: Endpoint, answer: Answer, *, now: float) -> None:
        change, values = "SET lastAnswer = :answer, answeredAt = :now", {":answer": answer.text, ":now": now}
        if not (answer.accepted or answer.is_final):
            if endpoint.failures + 1 >= FAILURES:
                change, values[":until"] = f"{change}, openUntil = :until", now + OPEN_SECONDS
            self._update(endpoint, f"{change} ADD failures :one", {**values, ":one": 1})
        elif endpoint.failures or endpoint.one_at_a_time or now - endpoint.answered_at > _RECORD_EVERY_SECONDS:
            self._update(endpoint, f"{change}, failures = :none", {**values, ":none": 0})

    def _items(self, partition: str) -> Iterator[dict[str, Any]]:
        return query(self._client, self._table, "pk = :partition", {":partition": partition})

    def _update(
        self, endpoint: Endpoint, change: str, values: Mapping[str, Any], *, condition: str = "attribute_exists(pk)"
    ) -> bool:
        """Change an endpoint; returns False if it was removed, or the condition does not hold."""
        key = {PARTITION_KEY: endpoint.key, SORT_KEY: endpoint.endpoint_id}
        return update(self._client, self._table, key, change, condition=condition, values=values) is not None


def _key(partition: str, endpoint_id: str) -> dict[str, Any]:
    return to_dynamodb({PARTITION_KEY: partition, SORT_KEY: endpoint_id})


def _endpoint(item: Mapping[str, Any]) -> Endpoint:
    return tables.from_item(Endpoint, item, event_types=tuple(item["eventTypes"]))
