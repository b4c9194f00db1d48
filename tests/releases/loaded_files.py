"""The files and handlers of the recorded loads. The samples hold hashes of these items, so never change them."""

import csv
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import claim_check
from claim_check import AlreadyStaged, Event, PermanentError, Table

ROWS = 8
PAUSED_AFTER = 4
IDS = [f"row-{number}" for number in range(1, ROWS + 1)]

# Only the last rows show that the day comes first, and that the comma is the decimal mark.
ORDERS = "id;day;amount\n" + "".join(
    f"{name};0{number}/02/2026;{number},250\n" for number, name in enumerate(IDS[:-1], 1)
)
ORDERS += f"{IDS[-1]};13/02/2026;8,5\n"
PLAIN_ORDERS = "id,day,amount\n" + "".join(f"{name},2026-02-0{number},{number}\n" for number, name in enumerate(IDS, 1))


@dataclass
class Order:
    id: str
    day: date
    amount: Decimal


class Handlers:
    """Handlers that load a file, one row in each batch, and count in the table ``applied`` how often they saw each row.

    Attributes:
        table: The table's name in DynamoDB.
        pause_after: The ID of the row after which the load pauses, as it does when a worker stops.
    """

    def __init__(self, table, pause_after=None):
        self.table = Table(table, partition_key="pk")
        self.pause_after = pause_after

    def count(self, tx, name):
        if hasattr(tx, "connection"):
            tx.connection.execute("INSERT INTO applied VALUES (%s)", [name])
        else:
            tx.update(self.table, {"pk": name}, "ADD times :one", values={":one": 1})

    def load(self, message, tx, items, write=None):
        def apply(batch, tx):
            (item,) = batch
            name = item["id"] if isinstance(item, dict) else item.id
            (write or self.count)(tx, name)
            message._deadline.stopping = name == self.pause_after

        tx.load(items, apply, 1)

    def items(self, message, tx):
        """Run two loads, over values of the kinds that the digest encodes in its own way."""
        rows = list(csv.DictReader(message.open_text()))
        orders = [Order(row["id"], date.fromisoformat(row["day"]), Decimal(row["amount"])) for row in rows[:2]]
        self.load(message, tx, orders)
        self.load(message, tx, [row | {"tags": {"é", "a"}, "raw": b"\0", "pair": (1.5, None)} for row in rows[2:]])

    def rows(self, message, tx):
        self.load(message, tx, message.rows(Order))

    def rows_in_a_format(self, message, tx):
        stated = claim_check.FileFormat(date_format="%d/%m/%Y", decimal=",")  # 0.4 can't import this name
        self.load(message, tx, message.rows(Order, format=stated))

    def aliased_rows(self, message, tx):
        """Load a model with a ``type`` alias for a number, whose digest has been marked as revised since 0.22."""
        from typing import TypeAliasType

        from pydantic import create_model  # only this load needs them

        model = create_model("AliasedOrder", id=str, day=date, amount=TypeAliasType("Money", Decimal))
        self.load(message, tx, message.rows(model))

    def rows_as_text(self, message, tx):
        """Fail for good at the first row without a date."""

        def checked():
            for row in csv.DictReader(message.open_text()):
                if not row["day"][0].isdigit():
                    raise PermanentError("not a date")
                yield row

        self.load(message, tx, checked())

    def staging(self, outbox):
        """Return a handler that writes nothing but an event for each row."""

        def stage(tx, name):
            with suppress(AlreadyStaged):
                outbox.stage(event_for_row(name), tx)

        return lambda message, tx: self.load(message, tx, message.rows(), stage)


def event_for_row(name):
    return Event.json({"id": name}, tenant_id="acme", event_type="RowLoaded", message_id=name)
