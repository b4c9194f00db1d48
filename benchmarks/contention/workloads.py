"""Handlers whose messages compete for rows, and a control whose messages rarely do.

Each payload is a list of keys, and each handler adds one to the ``amount`` of each key. So once a backlog has drained,
the amounts must add up to the number of keys in it.
"""

import random
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from psycopg import IsolationLevel

from claim_check import Message, Table, Transaction, sql

TABLE: Final = "totals"
CREATE_TABLE: Final = b"CREATE TABLE totals (key int PRIMARY KEY, amount int NOT NULL)"
WORK_SECONDS: Final = 0.05
"""How long the control's handler waits between its read and its write, as if it called another service."""

_TOTALS: Final = Table(TABLE, "pk")
_ROWS: Final = Table("rows", "pk")
_ADD: Final = "INSERT INTO totals VALUES (%s, 1) ON CONFLICT (key) DO UPDATE SET amount = totals.amount + 1"
_SET: Final = "INSERT INTO totals VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET amount = excluded.amount"


@dataclass(frozen=True, slots=True)
class Workload:
    """A handler, and the messages that it gets.

    Attributes:
        store: The database that holds the inbox and the totals.
        handler: The handler.
        keys: The number of distinct keys to pick from at random, or a function from a message's number to its keys.
        keys_per_message: How many keys each message has.
        message_seconds: Roughly how long one message takes on its own, for sizing a backlog.
    """

    store: Literal["PostgreSQL", "DynamoDB"]
    handler: Callable[[Message, Any], None]
    keys: int | Callable[[int], list[int]]
    keys_per_message: int
    message_seconds: float

    def payload(self, number: int) -> list[int]:
        """Return the keys of a message, which are the same in every run."""
        if callable(self.keys):
            return self.keys(number)
        return random.Random(number).sample(range(self.keys), self.keys_per_message)  # noqa: S311 - not for secrets

    def messages_for(self, seconds: float) -> int:
        """Return the size of a backlog that takes about this long at concurrency 1."""
        return max(1, round(seconds / self.message_seconds))


def _upsert(keys: list[int], tx: sql.Transaction) -> None:
    for key in keys:
        tx.connection.execute(_ADD, [key])


def _upsert_all(message: Message, tx: sql.Transaction) -> None:
    _upsert(message.json(), tx)


def _upsert_in_batches(message: Message, tx: sql.Transaction) -> None:
    tx.load(message.json(), _upsert)


def _increment_serializably(message: Message, tx: sql.Transaction) -> None:
    [key] = message.json()
    tx.connection.isolation_level = IsolationLevel.SERIALIZABLE
    row = tx.connection.execute("SELECT amount FROM totals WHERE key = %s", [key]).fetchone()
    tx.connection.execute(_SET, [key, row[0] + 1 if row else 1])


def _add(message: Message, tx: Transaction) -> None:
    [key] = message.json()
    tx.update(_TOTALS, {"pk": str(key)}, "ADD amount :n", values={":n": 1})


def _load_with_shared_total(message: Message, tx: Transaction) -> None:
    def save(keys: list[int], tx: Transaction) -> None:
        for key in keys:
            tx.put(_ROWS, {"pk": f"{message.message_id}#{key}"})
        tx.update(_TOTALS, {"pk": "all"}, "ADD amount :n", values={":n": len(keys)})

    tx.load(message.json(), save, size=10)


def _increment_item(work_seconds: float) -> Callable[[Message, Transaction], None]:
    def handle(message: Message, tx: Transaction) -> None:
        [key] = message.json()
        item = tx.get(_TOTALS, {"pk": str(key)}) or {"pk": str(key), "amount": 0}
        time.sleep(work_seconds)
        tx.put(_TOTALS, item | {"amount": item["amount"] + 1})

    return handle


CONTENDED: Final[Mapping[str, Workload]] = {
    "upserts": Workload("PostgreSQL", _upsert_all, 2000, 200, 0.33),
    "upsert-loads": Workload("PostgreSQL", _upsert_in_batches, 2000, 200, 0.33),
    "transfers": Workload("PostgreSQL", _upsert_all, 10, 2, 0.012),
    "serializable": Workload("PostgreSQL", _increment_serializably, 1, 1, 0.012),
    "add": Workload("DynamoDB", _add, 1, 1, 0.027),
    "shared-total": Workload("DynamoDB", _load_with_shared_total, 100, 100, 0.17),
    "get-put": Workload("DynamoDB", _increment_item(0), 1, 1, 0.04),
}
WORKLOADS: Final = {**CONTENDED, "rare-dynamodb": Workload("DynamoDB", _increment_item(WORK_SECONDS), 300, 1, 0.09)}
