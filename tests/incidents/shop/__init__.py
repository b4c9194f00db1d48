"""Handlers of a shop: correct ones, and one for each incident."""

import threading
from functools import cache

from claim_check import Event, Message, PermanentError, Producer, Table, Transaction

EFFECTS = Table("effects", partition_key="pk")


class Cancelled(PermanentError):
    """The order can never be booked."""

    code = "Cancelled"


def handle(message: Message, tx: Transaction) -> None:
    """Count how often an event is applied."""
    if message.json() == "cancelled":
        raise Cancelled
    tx.update(EFFECTS, {"pk": message.message_id}, "ADD applied :one", values={":one": 1})


def defective(message: Message, tx: Transaction) -> None:
    """Fail in three places."""
    if message.json() == "no price":
        raise KeyError
    if message.json() == "no items":
        raise ZeroDivisionError
    if message.json() == "bad date":
        raise ValueError
    handle(message, tx)


def hangs(*_: object) -> None:
    """Never return."""
    threading.Event().wait()


def loops(message: Message, _: Transaction) -> None:
    """Publish to its own queue."""
    _producer().publish(Event.json("again", event_type=message.event_type, tenant_id=message.tenant_id))


def ignore(*_: object) -> None:
    """Leave an object to the ledger."""


_producer = cache(Producer.from_environment)
