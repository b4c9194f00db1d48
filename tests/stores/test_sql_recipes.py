"""The guides' recipes for skipping a row and choosing an isolation level, in a load that is interrupted."""

from contextlib import suppress

import psycopg
import pytest
import sqlalchemy as sa
from psycopg.errors import UniqueViolation
from sqlalchemy.orm import Session

from claim_check.testing import run
from tests.support.examples import load
from tests.support.sql_loads import Written, url_with_empty_table, written

pytestmark = pytest.mark.integration

AT_ONCE_AND_INTERRUPTED = pytest.mark.parametrize(
    "options", [{"interruptions": 0}, {"crashes": 1}], ids=["at once", "interrupted"]
)
GOOD_ROWS = [b"p-%d,%d\n" % (cents, cents) for cents in range(30)]
PAYMENTS = b"".join([b"id,cents\n", *GOOD_ROWS[:10], b"p-3,99\n", *GOOD_ROWS[10:20], b"a,n/a\nb,\n", *GOOD_ROWS[20:]])


@pytest.fixture
def url(database):
    url = url_with_empty_table(database)
    database.execute(b"ALTER TABLE written ADD PRIMARY KEY (number)")
    database.execute(
        b"DROP TABLE IF EXISTS payment; CREATE TABLE payment (id text PRIMARY KEY, cents int, tenant text)"
    )
    return url


def payments(database):
    return [cents for (cents,) in database.execute(b"SELECT cents FROM payment ORDER BY cents")]


@AT_ONCE_AND_INTERRUPTED
def test_a_block_for_each_item_skips_only_the_bad_rows(database, url, options):
    result = run(load("loads/skip_bad_rows.py").handle, PAYMENTS, database=url, **options)
    assert (result.dead_lettered, payments(database)) == (None, list(range(30)))


def test_a_block_around_the_loop_skips_only_the_bad_rows(database, url):
    def save(rows, tx):
        with suppress(UniqueViolation, ValueError), tx.connection.transaction():
            for row in rows:
                tx.connection.execute("INSERT INTO payment VALUES (%s, %s)", [row["id"], int(row["cents"])])

    result = run(lambda message, tx: tx.load(message.rows(), save, size=16), PAYMENTS, database=url, interruptions=0)
    assert (result.dead_lettered, payments(database)) == (None, list(range(30)))


@AT_ONCE_AND_INTERRUPTED
def test_a_nested_sqlalchemy_transaction_skips_only_the_bad_row(database, url, options):
    database.execute(b"INSERT INTO written VALUES (6)")
    session_in = load("postgres/session.py").session_in

    def save(numbers, tx):
        with session_in(tx) as session:
            for number in numbers:
                session.add(Written(number=100 + number))  # not flushed when the savepoint begins
                with suppress(sa.exc.IntegrityError), session.begin_nested():
                    session.add(Written(number=number))

    assert run(lambda _, tx: tx.load(range(10), save), database=url, **options).dead_lettered is None
    assert written(database) == [*range(10), *range(100, 110)]


def test_a_psycopg_savepoint_also_undoes_an_object_that_sqlalchemy_had_not_flushed(database, url):
    session_in = load("postgres/session.py").session_in

    def handle(_message, tx):
        with session_in(tx) as session:
            for cents in ("1", "n/a", "3"):
                with suppress(ValueError), tx.connection:
                    session.scalar(sa.select(Written))  # flushes the previous row
                    session.add(Written(number=int(cents)))

    assert (run(handle, database=url).dead_lettered, written(database)) == (None, [3])


@pytest.mark.parametrize("place", ["apply", "engine", "handler"])
def test_a_loads_batches_use_the_isolation_level_of_apply_its_engine_or_the_handler(url, place):
    levels = set()

    def save(_numbers, tx):
        if place == "apply":
            tx.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        if place == "engine":
            engine = sa.create_engine("postgresql+psycopg://", creator=tx.join, isolation_level="SERIALIZABLE")
            with Session(engine) as session:
                session.scalar(sa.select(Written))
                session.commit()
        levels.update(tx.connection.execute("SHOW transaction_isolation").fetchone())

    def handle(_message, tx):
        if place == "handler":
            tx.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        tx.load(range(5), save)

    assert (run(handle, database=url).dead_lettered, levels) == (None, {"serializable"})
