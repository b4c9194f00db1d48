"""A random program of ``with connection:`` blocks stores what it does on plain psycopg, or its attempt fails.

It may fail only if a block catches an error, and psycopg then loses another write.
"""

import random
from contextlib import closing, suppress
from textwrap import indent

import psycopg

from claim_check.sql import PostgresInbox
from tests.support.effort import effort
from tests.support.harness import Fakes


class PlainConnection(psycopg.Connection):
    """Stays open after a block, as a pool's connection does, and notices if a caught error loses another write."""

    has_lost_write = False
    has_pending_write = False

    def execute(self, query):
        self.has_lost_write |= self.has_failed()
        cursor = super().execute(query)
        self.has_pending_write |= query.startswith("INSERT")
        return cursor

    def has_failed(self):
        return self.info.transaction_status is psycopg.pq.TransactionStatus.INERROR

    def rollback(self):
        self.has_lost_write |= self.has_pending_write
        super().rollback()

    def __exit__(self, kind, *_):
        if kind is None:
            self.has_lost_write |= self.has_failed() and self.has_pending_write
            self.commit()
        else:
            super().rollback()
        self.has_pending_write = False


def under(header, *lines):
    return f"{header}:\n" + indent("\n".join(lines), "    ")


def random_step(rng):
    insert = f"connection.execute('INSERT INTO number VALUES ({rng.randrange(6)})')"  # noqa: S608 - a number
    error = rng.choice(["psycopg.IntegrityError", "psycopg.Error"])
    weights = {
        insert: 2,
        under(f"with suppress({error})", insert): 4,
        under("try", insert) + "\n" + under(f"except {error}", "connection.rollback()"): 4,
        "connection.execute('SELECT count(*) FROM number')": 2,
        "raise KeyError": 1,
    }
    return rng.choices(list(weights), list(weights.values()))[0]


def random_program(seed):
    rng = random.Random(seed)
    blocks = [[random_step(rng) for _ in range(rng.choice([1, 1, 2, 3]))] for _ in range(rng.randint(2, 5))]
    return "\n".join(under("with suppress(psycopg.Error, KeyError), connection", *steps) for steps in blocks)


def execute(program, connection):
    names = {"__name__": __name__, "connection": connection, "psycopg": psycopg, "suppress": suppress}
    exec(program, names)  # noqa: S102 - generated above


def take_numbers(database):
    return sorted(database.execute(b"DELETE FROM number RETURNING value"))


def completes(program, database):
    database.execute(b"DELETE FROM claim_check.inbox")
    world = Fakes()
    world.send()
    consumer = world.consumer(lambda _, tx: execute(program, tx.connection), table=PostgresInbox(database))
    return world.deliver(consumer) == []


def test_random_blocks_store_what_they_do_on_plain_psycopg(database):
    database.execute(b"CREATE TABLE number (value int PRIMARY KEY)")
    with database.connection() as pooled:
        plain = PlainConnection.connect(pooled.info.dsn, password=pooled.info.password)
    with closing(plain):
        for program in map(random_program, range(effort(1500, sample=100))):
            plain.has_lost_write = False
            execute(program, plain)
            expected = take_numbers(database)
            if completes(program, database):
                assert take_numbers(database) == expected, program
            else:
                assert (take_numbers(database), plain.has_lost_write) == ([], True), program
