"""Handlers of many shapes that load deposits, each an account and an amount, into either store.

Each leaves the sum of each account, and returns nothing. `Accounts` has the two ways to write.
"""

import asyncio
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter

import sqlalchemy

from claim_check import Condition, Table, sql
from claim_check.dynamodb.client import from_dynamodb, get_item
from tests.support.sql_loads import session_of

TABLE = Table("accounts", partition_key="pk", sort_key="sk")


class Accounts:
    """The balances of one run. In PostgreSQL, a balance is the sum of an account's rows."""

    def __init__(self, run, *, dynamodb=None, database=None):
        """``run`` separates them from those of other runs."""
        self.run = run
        self._dynamodb = dynamodb
        self._database = database

    def add(self, tx, account, amount):
        """Add to a balance without reading it."""
        if isinstance(tx, sql.Transaction):
            tx.connection.execute("INSERT INTO entry VALUES (%s, %s, %s)", [self.run, account, amount])
        else:
            tx.update(TABLE, self._key(account), "ADD amount :amount", values={":amount": amount})

    def read_and_replace(self, tx, account, amount):
        """Add to a balance by reading it."""
        if isinstance(tx, sql.Transaction):
            removed = "DELETE FROM entry WHERE run = %s AND account = %s RETURNING amount"
            self.add(tx, account, amount + sum(row[0] for row in tx.connection.execute(removed, [self.run, account])))
            return
        before = (get_item(self._dynamodb, TABLE.name, self._key(account)) or {"amount": 0})["amount"]
        same = Condition(expression="attribute_not_exists(pk) OR amount = :before", values={":before": before})
        tx.put(TABLE, self._key(account) | {"amount": before + amount}, condition=same)

    def balances(self):
        if self._database is not None:
            sums = b"SELECT account, sum(amount) FROM entry WHERE run = %s GROUP BY account"
            return dict(self._database.execute(sums, [self.run]))
        found = self._dynamodb.query(
            TableName=TABLE.name,
            KeyConditionExpression="pk = :run",
            ExpressionAttributeValues={":run": {"S": self.run}},
            ConsistentRead=True,
        )
        return {item["sk"]: item["amount"] for item in map(from_dynamodb, found["Items"])}

    def _key(self, account):
        return {"pk": self.run, "sk": account}


def _adding(accounts):
    def apply(deposits, tx):
        for account, amount in deposits:
            accounts.add(tx, account, amount)

    return apply


def one_write_for_each_item(message, tx, accounts, size):
    """Batches write one key twice."""
    tx.load(message.json(), _adding(accounts), size)


def sums_of_each_batch(message, tx, accounts, size):
    def apply(deposits, tx):
        sums = Counter()
        for account, amount in deposits:
            sums[account] += amount
        _adding(accounts)(sums.items(), tx)

    tx.load(message.json(), apply, size)


def read_then_write(message, tx, accounts, size):
    """Each item depends on those before it."""

    def apply(deposits, tx):
        for account, amount in deposits:
            accounts.read_and_replace(tx, account, amount)

    tx.load(message.json(), apply, size)


def groups(message, tx, accounts, size):
    """The iterator reads one item ahead."""

    def apply(groups, tx):
        _adding(accounts)([(account, sum(amount for _, amount in group)) for account, group in groups], tx)

    tx.load(((account, list(group)) for account, group in groupby(message.json(), itemgetter(0))), apply, size)


def generator_with_a_buffer(message, tx, accounts, size):
    """The iterator holds items back."""

    def reversed_in_threes():
        buffer = []
        for deposit in message.json():
            buffer.append(deposit)
            if len(buffer) == 3:
                yield from reversed(buffer)
                buffer = []
        yield from buffer

    tx.load(reversed_in_threes(), _adding(accounts), size)


def a_thread_for_each_item(message, tx, accounts, size):
    """Threads share the transaction of a batch."""

    def apply(deposits, tx):
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda deposit: accounts.add(tx, *deposit), deposits))

    tx.load(message.json(), apply, size)


async def a_task_for_each_item(message, tx, accounts, size):
    """The handler and its function are asynchronous."""

    async def add(tx, deposit):
        await asyncio.sleep(0)
        accounts.add(tx, *deposit)

    async def apply(deposits, tx):
        await asyncio.gather(*(add(tx, deposit) for deposit in deposits))

    tx.load(message.json(), apply, size)


@dataclass
class Deposit:
    account: str
    amount: int


def changed_items(message, tx, accounts, size):
    def apply(deposits, tx):
        for deposit in deposits:
            amount, deposit.amount = deposit.amount, 0
            accounts.add(tx, deposit.account, amount)

    tx.load([Deposit(*deposit) for deposit in message.json()], apply, size)


def several_loads(message, tx, accounts, size):
    """The last deposit is written after the loads, and depends on their counts."""
    deposits = message.json()
    count = sum(tx.load(part, _adding(accounts), size) for part in (deposits[:2], [], deposits[2:-1]))
    accounts.add(tx, *deposits[count])


def catches_everything(message, tx, accounts, size):
    try:
        one_write_for_each_item(message, tx, accounts, size)
    except Exception:  # noqa: BLE001 - its shape
        accounts.add(tx, "failed", 1)


def copy(message, tx, accounts, size):
    """PostgreSQL only."""

    def apply(deposits, tx):
        with tx.connection.cursor().copy("COPY entry FROM STDIN") as stream:
            for deposit in deposits:
                stream.write_row([accounts.run, *deposit])

    tx.load(message.json(), apply, size)


def session(message, tx, accounts, size):
    """PostgreSQL only."""

    def apply(deposits, tx):
        rows = [{"run": accounts.run, "account": account, "amount": amount} for account, amount in deposits]
        with session_of(tx) as opened:
            opened.execute(sqlalchemy.text("INSERT INTO entry VALUES (:run, :account, :amount)"), rows)
            opened.commit()

    tx.load(message.json(), apply, size)


SHAPES = [
    one_write_for_each_item,
    sums_of_each_batch,
    read_then_write,
    groups,
    generator_with_a_buffer,
    a_thread_for_each_item,
    a_task_for_each_item,
    changed_items,
    several_loads,
    catches_everything,
]
SQL_SHAPES = [copy, session]
