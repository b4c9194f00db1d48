"""Loads customers into a table that has an index on their optional email address."""

from dataclasses import asdict, dataclass

from claim_check import Message, Table, Transaction
from claim_check.testing import run

CUSTOMERS = Table("customers", partition_key="id")


@dataclass
class Customer:
    id: str
    email: str | None = None

    def __post_init__(self) -> None:
        if not self.id:
            raise ValueError  # rejects the row before anything is written


def save(customers: list[Customer], tx: Transaction) -> None:
    for customer in customers:
        tx.put(CUSTOMERS, {name: value for name, value in asdict(customer).items() if value is not None})


def handle(message: Message, tx: Transaction) -> None:
    tx.load(message.rows(Customer, max_rejects=10), save)


def test_an_empty_cell_is_left_out() -> None:
    result = run(handle, b"id,email\nc-1,\n,bo@example.com\n")
    assert result.rows("customers") == [{"id": "c-1"}]
