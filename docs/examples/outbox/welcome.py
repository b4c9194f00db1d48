"""Gives each customer in a daily file one bonus and one event, however often the customer appears."""

from contextlib import suppress
from dataclasses import dataclass
from functools import cache

from claim_check import AlreadyStaged, Event, InvalidPayload, Message, Table, Transaction
from claim_check.outbox import Outbox

WELCOMED = Table("welcomed", partition_key="id")
ACCOUNTS = Table("accounts", partition_key="id")


@cache
def outbox() -> Outbox:
    return Outbox.from_environment()


@dataclass
class Row:
    customer: str

    def __post_init__(self) -> None:
        if not self.customer:
            raise InvalidPayload("the row has no customer")  # rejects the file before anything is written


def welcome(tenant: str, customers: list[str], tx: Transaction) -> None:
    events, keys = [], []
    for customer in customers:
        key = {"id": f"{tenant}#{customer}"}
        if tx.get(WELCOMED, key) is None:  # your own row also stops a rerun, and a repeat months later
            tx.put(WELCOMED, key)
            keys.append(key)
            events.append(
                Event.json({"id": customer}, event_type="Welcomed", tenant_id=tenant, message_id=f"Welcomed-{customer}")
            )
    with suppress(AlreadyStaged):
        outbox().stage_many(events, tx)
        for key in keys:
            tx.update(ACCOUNTS, key, "ADD cents :bonus", values={":bonus": 500})


def handle(message: Message, tx: Transaction) -> None:
    def save(rows: list[Row], tx: Transaction) -> None:
        welcome(message.tenant_id, [row.customer for row in rows], tx)

    tx.load(message.rows(Row), save)
