"""Under ``once_per="name"``, every row of a file is applied once, or the file is reported as unfinished.

Random histories mix uploads, lost, late and repeated notifications, crashes, catch-ups and redrives, and may begin
before the option is set. The inbox and the handler's table are in DynamoDB, in PostgreSQL, or in memory.
"""

from collections import Counter
from contextlib import suppress
from dataclasses import replace
from random import Random
from uuid import uuid4

import pytest

from claim_check import Table
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.sql import PostgresInbox
from claim_check.testing.faults import Crash
from tests.support.effort import effort
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.partner_world import PartnerWorld
from tests.support.replacements import BROKEN, CORRECTED, Negative, Row, csv_file
from tests.support.tables import create_table

GOOD = [CORRECTED, csv_file(11), csv_file(row2=7)]
"""The last one differs from the others in a row that each bad file commits."""

CONTENTS = [*GOOD, BROKEN, BROKEN, csv_file(row8=-1), b""]
WHOLE_FILES = [sorted(tuple(map(int, line.split(b","))) for line in content.splitlines()[1:]) for content in GOOD]


class Memory:
    """The in-memory inbox, and the writes that have been applied."""

    def __init__(self, world):
        self.world = world
        self.inbox = None
        self.table = Table("rows", partition_key="pk")

    def write(self, tx, row):
        """Add a row, which no earlier one can hide."""
        tx.put(self.table, {"pk": str(uuid4()), "id": row.id, "amount": row.amount})

    def rows(self):
        return sorted((item["id"], item["amount"]) for item in self.world.table.items(self.table.name))


class DynamoDb(Memory):
    def __init__(self, world, clients):
        super().__init__(world)
        self.client = clients.dynamodb
        self.inbox = DynamoDbInbox(self.client, create_table(clients))
        self.table = Table(create_table(clients), partition_key="pk")

    def rows(self):
        items = self.client.scan(TableName=self.table.name, ConsistentRead=True)["Items"]
        return sorted((int(item["id"]["N"]), int(item["amount"]["N"])) for item in items)


class Postgres:
    def __init__(self, database):
        self.database = database
        self.inbox = PostgresInbox(database)
        database.execute(b"CREATE TABLE IF NOT EXISTS uploaded (id int, amount int)")
        database.execute(b"TRUNCATE uploaded, claim_check.inbox")

    def write(self, tx, row):
        tx.connection.execute("INSERT INTO uploaded VALUES (%s, %s)", [row.id, row.amount])

    def rows(self):
        return sorted(self.database.execute(b"TABLE uploaded"))


class Crashing:
    """An inbox that can crash the process just before or after a write takes effect."""

    def __init__(self, inbox, faults):
        """Route the writes of ``inbox`` through ``faults``."""
        self._inbox = inbox
        self._faults = faults

    def __getattr__(self, name):
        method = getattr(self._inbox, name)

        def call(*arguments, **options):
            with self._faults.around(name):
                return method(*arguments, **options)

        return call if name in {"take", "replace", "complete"} else method


class History(PartnerWorld):
    """One file, and the actions that a random history can take on it."""

    def __init__(self, folder, seed, *, versioned, make_store):
        """The first upload may happen before the option is set."""
        self.random = Random(seed)
        super().__init__(folder, versioned=versioned, handler=self.load)
        self._tokens = iter(lambda: uuid4().hex[:24], None)  # DynamoDB remembers those of other histories
        self.store = make_store(self)
        self.notifications = []
        self.log = []
        if self.random.random() < 0.4:
            self.deploy(None)
            content = self.random.choice([CORRECTED, BROKEN])
            self.notifications.append(self.upload(content))
            self.deploy("name")
            if content == CORRECTED and not versioned:  # nothing else leads from a name to a finished upload
                self.catch_up()

    def load(self, message, tx):
        def save(rows, batch):
            for row in rows:
                if row.amount < 0:
                    raise Negative
                self.store.write(batch, row)

        tx.load(message.rows(Row), save, 2)

    def consumer(self, handler, **options):
        table = self.store.inbox and Crashing(self.store.inbox, self.faults)
        return super().consumer(handler, table=table, **options)

    def dlq(self, **options):
        return replace(super().dlq(**options), inbox=self.store.inbox or FakeInboxReader(self.table.rows))

    def step(self):
        steps = [self.upload_any] * 3 + [self.deliver_some] * 3
        steps += [self.notify_again, self.crash, self.catch_up, self.redrive, self.redrive_with_checks]
        step = self.random.choice(steps)
        self.log.append(step.__name__)
        step()

    def upload_any(self):
        """Upload a file. Its notification may be lost or delayed."""
        self.notifications.append(self.put(self.random.choice(CONTENTS)))
        if self.random.random() < 0.6:
            self.send_body(self.notifications[-1])

    def notify_again(self):
        """Send a late or duplicate notification."""
        if self.notifications:
            self.send_body(self.random.choice(self.notifications))

    def deliver_some(self):
        self.pass_time()
        with suppress(Crash):
            self.deliver(self.consumer(self.load, **self.options), count=self.random.randint(1, 3))

    def crash(self):
        """Run an invocation that crashes at one of its calls."""
        when = self.random.choice(["before", "after"])
        self.faults.fail(
            self.random.choice(["replace", "take", "complete"]), Crash(), when=when, skip=self.random.randrange(3)
        )
        self.deliver_some()
        self.faults.clear()

    def redrive_with_checks(self):
        """Redrive as ``dlq redrive --go`` does."""
        self.redriver(canary_seconds=None, settle_seconds=0).run()


@pytest.fixture(
    params=[
        "memory",
        pytest.param("dynamodb", marks=pytest.mark.integration),
        pytest.param("postgres", marks=pytest.mark.integration),
    ]
)
def stores(request):
    """A factory for each kind of store, and the number of histories to run on it."""
    if request.param == "dynamodb":
        return lambda world: DynamoDb(world, request.getfixturevalue("clients")), effort(150, sample=8)
    if request.param == "postgres":
        return lambda _: Postgres(request.getfixturevalue("database")), effort(500, sample=20)
    return Memory, effort(5000, sample=100)


@pytest.mark.slow
@pytest.mark.parametrize("versioned", [False, True])
def test_each_row_of_a_file_is_loaded_at_most_once_in_random_sequences_of_uploads(tmp_path, stores, versioned):
    make_store, histories = stores
    endings = Counter()
    for seed in range(histories):
        history = History(tmp_path, seed, versioned=versioned, make_store=make_store)
        for _ in range(20):
            history.step()
        history.notify(history.put(history.random.choice(CONTENTS[:-1])))
        history.catch_up()
        history.work()
        (state,) = history.catch_up()
        rows = history.store.rows()
        ids = [identity for identity, _ in rows]
        assert ids == list(range(1, len(ids) + 1)), (seed, history.log)
        if state == "unfinished":
            assert history.dead_ids(), (seed, history.log)
            history.upload(GOOD[2] if (2, 7) in rows else GOOD[1] if len(rows) > 9 else GOOD[0])
            assert history.catch_up() == ["loaded"], (seed, history.log)
        elif state == "changed":
            assert "Conflict" in history.reasons(), (seed, history.log)
        else:
            assert state == "loaded", (seed, history.log)
        assert history.store.rows() in WHOLE_FILES, (seed, history.log)
        endings[state] += 1
    assert len(endings) > 1
