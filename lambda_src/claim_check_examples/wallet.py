"""The *wallet* example applies deposits and withdrawals ("movements") in order, using one FIFO group per account.

An overdraft is a normal business outcome: it's recorded, and processing continues with the next movement. Only a
movement that can't be parsed is treated as a poison message.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Literal

from claim_check import Condition, ConsumeError, InvalidPayload, Message, Table, Transaction

if TYPE_CHECKING:
    from mypy_boto3_dynamodb import DynamoDBClient

WALLET_TABLE: Final = "WALLET_TABLE"
"""The environment variable that holds the name of the table for balances and movements."""

BALANCE: Final = "balance"
"""The sort key of an account's balance row."""

Result = Literal["applied", "overdraft"]


class UnreadableMovement(InvalidPayload):
    """The payload isn't a valid deposit or withdrawal, so retrying won't help."""

    code = "UnreadableMovement"


class BalanceMoved(ConsumeError):
    """Another worker changed the balance after it was read. The next attempt reads it again."""

    code = "BalanceMoved"


@dataclass(frozen=True, slots=True)
class Movement:
    """A deposit or a withdrawal.

    Attributes:
        account: The account's ID.
        cents: The amount, which is positive for a deposit and negative for a withdrawal.
    """

    account: str
    cents: int


@dataclass(frozen=True, slots=True)
class Balance:
    """An account's balance.

    Attributes:
        cents: The amount, which is never negative.
        movements: The number of movements so far, including overdrafts. This is also the sequence number of the latest
            movement.
    """

    cents: int = 0
    movements: int = 0


def apply(balance: Balance, movement: Movement) -> tuple[Balance, Result]:
    """Apply a deposit or withdrawal, and return the new balance with the result, ``applied`` or ``overdraft``.

    A withdrawal that would overdraw the account is counted, but leaves the amount of money unchanged.
    """
    cents = balance.cents + movement.cents
    if cents < 0:
        return Balance(balance.cents, balance.movements + 1), "overdraft"
    return Balance(cents, balance.movements + 1), "applied"


def parse(document: Any) -> Movement:
    """Convert a JSON document to a `Movement`.

    Raises:
        UnreadableMovement: The document doesn't have an account and a whole number of cents.
    """
    match document:
        case {"account": str(account), "cents": int(cents)} if account and not isinstance(cents, bool):
            return Movement(account, cents)
    raise UnreadableMovement('a movement looks like {"account": "acc-1", "cents": -250}')


def handle(message: Message, tx: Transaction) -> None:
    """Apply one deposit or withdrawal to an account.

    The new balance, a row for the deposit or withdrawal, and the inbox row are committed together.
    """
    try:
        document = message.json()
    except InvalidPayload as error:
        raise UnreadableMovement(str(error)) from error
    movement = parse(document)
    account = account_key(message.tenant_id, movement.account)
    before = _read(account)
    after, result = apply(before, movement)
    if before.movements:
        unchanged = Condition(expression="movements = :seen", values={":seen": before.movements})
    else:
        unchanged = Condition(expression="attribute_not_exists(pk)")
    tx.update(
        _wallet(),
        {"pk": account, "sk": BALANCE},
        "SET cents = :cents, movements = :movements",
        values={":cents": after.cents, ":movements": after.movements},
        condition=unchanged,
        if_condition_fails=BalanceMoved("the balance changed while the movement was applied"),
    )
    tx.put(
        _wallet(),
        {
            "pk": account,
            "sk": f"movement#{after.movements:012d}",
            "messageId": message.message_id,
            "cents": movement.cents,
            "result": result,
        },
    )


def account_key(tenant_id: str, account: str) -> str:
    """Return the partition key of an account's rows. It's unambiguous because tenant IDs can't contain ``#``."""
    return f"{tenant_id}#{account}"


def _read(account: str) -> Balance:
    answer = _client().get_item(
        TableName=_wallet().name, Key={"pk": {"S": account}, "sk": {"S": BALANCE}}, ConsistentRead=True
    )
    item = answer.get("Item")
    if not item:
        return Balance()
    return Balance(int(item["cents"]["N"]), int(item["movements"]["N"]))


@cache
def _wallet() -> Table:
    return Table(os.environ[WALLET_TABLE], partition_key="pk", sort_key="sk")


@cache
def _client() -> DynamoDBClient:
    from claim_check.aws.session import shared

    return shared().dynamodb
