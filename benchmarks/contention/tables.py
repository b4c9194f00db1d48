"""DynamoDB tables that check conditions, cancel overlapping transactions, and count the write units to bill."""

import math
import threading
import time
from collections.abc import Sequence
from typing import Any

from benchmarks.contention.expressions import Item, holds, updated
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.items import item_size
from claim_check.spec.limits import KIB
from claim_check.spec.tables import PARTITION_KEY

type _Key = tuple[str, str]
type _Write = dict[str, Any]


class Tables:
    """Serves DynamoDB requests for any tables whose only key is ``pk``. An error response has a ``__type``.

    Attributes:
        write_units: The units billed so far, including rejected writes, but not including indexes.
    """

    def __init__(self, seconds: float) -> None:
        """Start with no items. ``seconds`` is each request's latency, and how long a transaction holds its items."""
        self._seconds = seconds
        self._items: dict[_Key, Item] = {}
        self._in_use: set[_Key] = set()
        self._lock = threading.Lock()
        self.write_units = 0

    def total(self, table: str, attribute: str) -> int:
        """Return the sum of an attribute over all items of a table."""
        with self._lock:
            return sum(int(item[attribute]["N"]) for (name, _), item in self._items.items() if name == table)

    def answer(self, action: str, request: dict[str, Any]) -> dict[str, Any]:
        """Carry out a request, and return the response body."""
        if action == "TransactWriteItems":
            return self._transact([write for entry in request["TransactItems"] for write in entry.values()])
        time.sleep(self._seconds / 2)
        with self._lock:
            response = self._get(request) if action == "GetItem" else self._write(request)
        time.sleep(self._seconds / 2)
        return response

    def _get(self, request: dict[str, Any]) -> dict[str, Any]:
        item = self._items.get(_key(request))
        return {"Item": item} if item else {}

    def _write(self, write: _Write) -> dict[str, Any]:
        self.write_units += self._units(write)
        reason = self._reason(write)
        if reason["Code"] != "None":
            return reason | {"__type": f"{reason['Code']}Exception"}
        before = self._items.get(_key(write))
        self._items[_key(write)] = self._after(write)
        return {"Attributes": before} if before and write.get("ReturnValues") == "ALL_OLD" else {}

    def _transact(self, writes: Sequence[_Write]) -> dict[str, Any]:
        keys = set(map(_key, writes))
        with self._lock:
            self.write_units += 2 * sum(map(self._units, writes))
            reasons = [self._reason(write) for write in writes]
            is_canceled = any(reason["Code"] != "None" for reason in reasons)
            if not is_canceled:
                self._in_use |= keys
        time.sleep(self._seconds)
        if is_canceled:
            return {"__type": "TransactionCanceledException", "CancellationReasons": reasons}
        with self._lock:
            self._items |= {_key(write): item for write in writes if (item := self._after(write))}
            self._in_use -= keys
        return {}

    def _reason(self, write: _Write) -> dict[str, Any]:
        if _key(write) in self._in_use:
            return {"Code": "TransactionConflict"}
        item = self._items.get(_key(write), {})
        if holds(write, item):
            return {"Code": "None"}
        returns_item = item and write.get("ReturnValuesOnConditionCheckFailure") == "ALL_OLD"
        return {"Code": "ConditionalCheckFailed"} | ({"Item": item} if returns_item else {})

    def _after(self, write: _Write) -> Item:
        before = self._items.get(_key(write), {})
        if "UpdateExpression" in write:
            return updated(write, before | write["Key"])
        return dict(write.get("Item", before))

    def _units(self, write: _Write) -> int:
        return max(1, math.ceil(item_size(from_dynamodb(self._after(write))) / KIB))


def _key(request: dict[str, Any]) -> _Key:
    return request["TableName"], (request.get("Key") or request["Item"])[PARTITION_KEY]["S"]
