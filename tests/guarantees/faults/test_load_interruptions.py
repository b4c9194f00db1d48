"""Handlers of many shapes are interrupted at every commit, on both stores, and leave the uninterrupted result."""

import json
from collections import Counter
from contextlib import suppress
from itertools import cycle, islice
from random import Random
from uuid import uuid4

import pytest

from claim_check import Unavailable
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.sql import PostgresInbox
from claim_check.testing.faults import Crash
from tests.guarantees.faults.load_shapes import SHAPES, SQL_SHAPES, TABLE, Accounts
from tests.support.effort import effort
from tests.support.harness import Fakes

pytestmark = [pytest.mark.integration, pytest.mark.slow]

SEEDS = range(effort(20, sample=1))
SIZES = [None, 1, 2, 3, 5, 100]
INTERRUPTIONS = [
    "dies before",
    "dies after",
    "fails before",
    "loses the response",
    "loses every response",
    "is stopped",
]


@pytest.fixture(scope="module")
def dynamodb(embedded_aws):
    client = embedded_aws.client("dynamodb")
    for name, keys in (("inbox", {"pk": "HASH"}), (TABLE.name, {"pk": "HASH", "sk": "RANGE"})):
        client.create_table(
            TableName=name,
            KeySchema=[{"AttributeName": key, "KeyType": kind} for key, kind in keys.items()],
            AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"} for key in keys],
            BillingMode="PAY_PER_REQUEST",
        )
    return DynamoDbInbox(client, "inbox"), {"dynamodb": client}


@pytest.fixture(scope="module")
def postgres(database):
    database.execute(b"CREATE TABLE entry (run text, account text, amount int)")
    return PostgresInbox(database), {"database": database}


class Interrupted:
    """An inbox table whose commit number ``at`` is interrupted. Its attribute ``commits`` counts them."""

    def __init__(self, table, at, how):
        self._table = table
        self._at = at
        self._how = how
        self._deadline = None
        self._is_down = False
        self.commits = 0

    def __getattr__(self, name):
        return getattr(self._table, name)

    def take(self, *arguments, **options):
        """An outage ends with its attempt."""
        self._is_down = False
        return self._table.take(*arguments, **options)

    def transaction(self, deadline, end_reading):
        """Note the deadline, through which a worker stops a load."""
        self._deadline = deadline
        return self._table.transaction(deadline, end_reading)

    def complete(self, row, **options):
        """Commit. The tokens of the worlds are not unique."""
        how = self._how if self.commits == self._at else None
        self.commits += 1
        if how == "dies before":
            raise Crash
        if how == "fails before" or self._is_down:
            raise Unavailable("no response")
        reply = self._table.complete(row, **options | {"token": str(uuid4())})
        if how == "dies after":
            raise Crash
        self._deadline.stopping |= how == "is stopped"
        self._is_down = how == "loses every response"
        if how in {"loses the response", "loses every response"}:
            raise Unavailable("no response")
        return reply


def load(store, shape, deposits, sizes, *, at=None, how=None):
    """Returns the balances, and the number of commits. Each call of the handler takes the next size."""
    table, tables = store
    accounts = Accounts(str(uuid4()), **tables)
    inbox = Interrupted(table, at, how)
    world = Fakes()
    world.send(world.envelope(json.dumps(deposits).encode(), identity=accounts.run))
    for size in sizes:
        world.pass_time()
        consumer = world.consumer(lambda message, tx, size=size: shape(message, tx, accounts, size), table=inbox)
        with suppress(Crash):
            world.deliver(consumer)
        if not world.queued():
            break
    assert (world.queued(), world.dead_lettered()) == ([], [])
    return accounts.balances(), inbox.commits


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    "store, shape",
    [*(("dynamodb", shape) for shape in SHAPES), *(("postgres", shape) for shape in SHAPES + SQL_SHAPES)],
)
def test_a_load_interrupted_at_any_commit_gives_the_same_result(request, store, shape, seed):
    random = Random(f"{seed} {store} {shape.__name__}")
    store = request.getfixturevalue(store)
    deposits = [(random.choice("abcd"), random.randint(1, 999)) for _ in range(random.randint(8, 12))]
    expected = Counter()
    for account, amount in deposits:
        expected[account] += amount
    first_size = random.choice([None, 2, 3])
    balances, commits = load(store, shape, deposits, [first_size])
    assert balances == expected
    assert commits >= 3

    interruptions = cycle(random.sample(INTERRUPTIONS, len(INTERRUPTIONS)))
    for at in range(commits):
        for how in islice(interruptions, effort(len(INTERRUPTIONS), sample=1)):
            sizes = [first_size, *random.choices(SIZES, k=3)]
            balances, _ = load(store, shape, deposits, sizes, at=at, how=how)
            assert balances == expected, f"{how} at commit {at}, with the sizes {sizes}"
