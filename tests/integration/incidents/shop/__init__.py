"""Handlers of a shop: correct ones, and one for each incident."""

import threading
from functools import cache

from claim_check import Event, Message, PermanentError, Producer, Table, Transaction

EFFECTS = Table("effects", partition_key="pk")


class Cancelled(PermanentError):
    code = "Cancelled"


def handle(message: Message, tx: Transaction) -> None:
    """Count how often an event is applied."""
    _book(message, message.json(), tx)


def defective(message: Message, tx: Transaction) -> None:
    match content := message.json():
        case "no price":
            raise KeyError
        case "no items":
            raise ZeroDivisionError
        case "bad date":
            raise ValueError
    _book(message, content, tx)


def _book(message: Message, content: str, tx: Transaction) -> None:
    if content == "cancelled":
        raise Cancelled
    tx.update(EFFECTS, {"pk": message.message_id}, "ADD applied :one", values={":one": 1})


def loads(message: Message, tx: Transaction) -> None:
    """Count the rows of a CSV file, and add up their amounts."""

    def save(rows: list[dict[str, str]], tx: Transaction) -> None:
        if not all(row["amount"].isdigit() for row in rows):
            raise Cancelled
        for name, value in {"rows": len(rows), "amount": sum(int(row["amount"]) for row in rows)}.items():
            tx.update(EFFECTS, {"pk": name}, "ADD applied :value", values={":value": value})

    tx.load(message.rows(), save)


def hangs(*_: object) -> None:
    threading.Event().wait()


def loops(message: Message, _: Transaction) -> None:
    """Publish to its own queue."""
    _producer().publish(Event.json("again", event_type=message.event_type, tenant_id=message.tenant_id))


def refuse(*_: object) -> None:
    raise Cancelled


def ignore(*_: object) -> None:
    """Leave an object to the ledger."""


_producer = cache(Producer.from_environment)
