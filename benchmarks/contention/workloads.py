"""Handlers whose messages compete for rows, and controls whose messages rarely or never do.

Each payload is a list of keys, and each handler adds one to the ``amount`` of each key. So once a backlog has drained,
the amounts must add up to the number of keys in it.
"""

from __future__ import annotations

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
"""How long a control's handler waits between its read and its write, as if it called another service."""

SLOW_WORK_SECONDS: Final = 0.4
"""The same wait in the partly contended workloads."""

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


def _own_key(number: int) -> list[int]:
    return [number]


def _ten_in_a_hundred_share_a_key(number: int) -> list[int]:
    return [0 if number % 100 in range(10) else number]


def _three_share_each_key(number: int) -> list[int]:
    return [number // 3]


def _one_pair_in_fifty_deadlocks(number: int) -> list[int]:
    if number % 50 == 1:
        return [2 * number - 1, 2 * number - 2]  # the previous message's keys, reversed
    return [2 * number, 2 * number + 1]


def _upsert(keys: list[int], tx: sql.Transaction) -> None:
    for key in keys:
        tx.connection.execute(_ADD, [key])


def _upsert_all(message: Message, tx: sql.Transaction) -> None:
    _upsert(message.json(), tx)


def _upsert_two_slowly(message: Message, tx: sql.Transaction) -> None:
    first, second = message.json()
    _upsert([first], tx)
    time.sleep(SLOW_WORK_SECONDS)
    _upsert([second], tx)


def _upsert_in_batches(message: Message, tx: sql.Transaction) -> None:
    tx.load(message.json(), _upsert)


def _increment_row(isolation: IsolationLevel, work_seconds: float) -> Callable[[Message, sql.Transaction], None]:
    def handle(message: Message, tx: sql.Transaction) -> None:
        [key] = message.json()
        tx.connection.isolation_level = isolation
        row = tx.connection.execute("SELECT amount FROM totals WHERE key = %s", [key]).fetchone()
        time.sleep(work_seconds)
        tx.connection.execute(_SET, [key, row[0] + 1 if row else 1])

    return handle


def _add(message: Message, tx: Transaction) -> None:
    [key] = message.json()
    tx.update(_TOTALS, {"pk": str(key)}, "ADD amount :n", values={":n": 1})


def _load_with_shared_total(message: Message, tx: Transaction) -> None:
    def save(keys: list[int], tx: Transaction) -> None:
        for key in keys:
            tx.put(_ROWS, {"pk": f"{message.message_id}#{key}"})
        tx.update(_TOTALS, {"pk": "all"}, "ADD amount :n", values={":n": len(keys)})

    tx.load(message.json(), save, size=10)


def _compute(seconds: float) -> None:
    ends_at = time.thread_time() + seconds
    while time.thread_time() < ends_at:
        pass


def _increment_item(
    work_seconds: float, work: Callable[[float], None] = time.sleep
) -> Callable[[Message, Transaction], None]:
    def handle(message: Message, tx: Transaction) -> None:
        [key] = message.json()
        item = tx.get(_TOTALS, {"pk": str(key)}) or {"pk": str(key), "amount": 0}
        work(work_seconds)
        tx.put(_TOTALS, item | {"amount": item["amount"] + 1})

    return handle


_SLOW_ROW: Final = _increment_row(IsolationLevel.REPEATABLE_READ, WORK_SECONDS)
_SLOW_ITEM: Final = _increment_item(WORK_SECONDS)

CONTENDED: Final[Mapping[str, Workload]] = {
    "upserts": Workload("PostgreSQL", _upsert_all, 2000, 200, 0.33),
    "upsert-loads": Workload("PostgreSQL", _upsert_in_batches, 2000, 200, 0.33),
    "transfers": Workload("PostgreSQL", _upsert_all, 10, 2, 0.012),
    "serializable": Workload("PostgreSQL", _increment_row(IsolationLevel.SERIALIZABLE, 0), 1, 1, 0.012),
    "add": Workload("DynamoDB", _add, 1, 1, 0.027),
    "shared-total": Workload("DynamoDB", _load_with_shared_total, 100, 100, 0.17),
    "get-put": Workload("DynamoDB", _increment_item(0), 1, 1, 0.04),
}
CONTROLS: Final[Mapping[str, Workload]] = {
    "independent-postgres": Workload("PostgreSQL", _SLOW_ROW, _own_key, 1, 0.062),
    "rare-postgres": Workload("PostgreSQL", _SLOW_ROW, 300, 1, 0.062),
    "independent-dynamodb": Workload("DynamoDB", _SLOW_ITEM, _own_key, 1, 0.09),
    "rare-dynamodb": Workload("DynamoDB", _SLOW_ITEM, 300, 1, 0.09),
}
PARTLY_CONTENDED: Final[Mapping[str, Workload]] = {
    "bursts": Workload("DynamoDB", _increment_item(SLOW_WORK_SECONDS), _ten_in_a_hundred_share_a_key, 1, 0.44),
    "orders": Workload("DynamoDB", _increment_item(SLOW_WORK_SECONDS), _three_share_each_key, 1, 0.44),
    "few-deadlocks": Workload("PostgreSQL", _upsert_two_slowly, _one_pair_in_fifty_deadlocks, 2, 0.42),
}
COMPUTING: Final[Mapping[str, Workload]] = {
    "get-compute-put": Workload("DynamoDB", _increment_item(0.2, _compute), 1, 1, 0.24),
}
WORKLOADS: Final = {**CONTENDED, **CONTROLS, **PARTLY_CONTENDED, **COMPUTING}
