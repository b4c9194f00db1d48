"""``with tx.connection:`` is a savepoint. Each account starts at 100."""

import asyncio
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from textwrap import indent
from unittest.mock import Mock

import psycopg
import pytest

from claim_check import PermanentError, RetryLater
from claim_check.sql import PostgresInbox
from tests.support.effort import effort
from tests.support.harness import Fakes
from tests.support.sql_loads import session_of
from tests.support.worker_world import make_worker


@pytest.fixture(params=["threads", "one message", "worker"])
def consume(request, database):
    """Gives a function of the transaction one attempt. Returns the balance, and the error or None."""

    def run(steps):
        database.execute(b"DROP TABLE IF EXISTS account")
        database.execute(b"CREATE TABLE account (balance int CHECK (balance >= 0))")
        database.execute(b"INSERT INTO account VALUES (100)")
        database.execute(b"TRUNCATE claim_check.inbox")
        world = Fakes()
        table = PostgresInbox(database)
        sent = world.send()
        options = {"table": table, "max_attempts": 1, "one_message": request.param == "one message"}
        if request.param == "worker":
            make_worker(world, lambda _, tx: steps(tx), consumer=options).run()
        else:
            world.settle(lambda: world.consumer(lambda _, tx: steps(tx), **options))
        (row,) = table.rows([world.key(sent.envelope)]).values()
        [(balance,)] = database.execute(b"SELECT balance FROM account")
        return balance, row.last_message

    return run


def debit(connection, amount=10):
    connection.execute("UPDATE account SET balance = balance - %s", [amount])


def debit_in_a_block(tx):
    with tx.connection as connection:
        debit(connection)


def test_a_retried_block_debits_once(consume):
    notify = Mock(side_effect=[ConnectionError, None])

    def steps(tx):
        for _ in range(2):
            with suppress(ConnectionError), tx.connection:
                debit(tx.connection)
                notify()

    assert consume(steps) == (90, None)


@pytest.mark.parametrize("in_a_load", [False, True])
def test_a_failed_statement_undoes_only_its_block(consume, in_a_load):
    def save(amounts, tx):
        for amount in amounts:
            debit(tx.connection, 1)
            with suppress(psycopg.IntegrityError), tx.connection:
                debit(tx.connection, 2)
                debit(tx.connection, amount)

    amounts = [10, 500, 10]
    assert consume(lambda tx: tx.load(amounts, save) if in_a_load else save(amounts, tx)) == (73, None)


def test_a_block_does_not_commit(consume):
    check = Mock(side_effect=[RetryLater("not yet", seconds=5, waiting=True), None])

    def steps(tx):
        debit_in_a_block(tx)
        check()

    assert consume(steps) == (90, None)


def test_a_savepoint_can_be_nested_in_a_block(consume):
    def steps(tx):
        with tx.connection:
            debit(tx.connection)
            with suppress(KeyError), tx.connection.transaction():
                debit(tx.connection)
                raise KeyError

    assert consume(steps) == (90, None)


def nested(tx):
    with tx.connection, suppress(ValueError):
        debit(tx.connection)
        debit_in_a_block(tx)


def on_two_threads(tx):
    with tx.connection, ThreadPoolExecutor() as pool:
        debit(tx.connection)
        pool.submit(debit_in_a_block, tx)


async def in_two_tasks(tx):
    async def task():
        with tx.connection:
            debit(tx.connection)
            await asyncio.sleep(0)

    await asyncio.gather(task(), task(), return_exceptions=True)


def continued_after_a_rollback(tx):
    with tx.connection, suppress(Exception):
        debit(tx.connection)
        tx.connection.rollback()


def around_a_load(tx):
    with tx.connection:
        tx.load([1], lambda _, tx: debit(tx.connection))


def joined_and_undone(tx):
    with suppress(KeyError), tx.join() as connection:
        debit(connection)
        raise KeyError


@pytest.mark.parametrize(
    "steps, text",
    [
        (nested, "overlap"),
        (on_two_threads, "overlap"),
        (in_two_tasks, "overlap"),
        (continued_after_a_rollback, "continued after a rollback"),
        (around_a_load, "left a savepoint"),
        (joined_and_undone, "rolled back or closed with writes"),
    ],
)
def test_a_block_that_cannot_keep_its_meaning_fails_the_attempt(consume, steps, text):
    balance, error = consume(steps)
    assert balance == 100
    assert text in error


def test_a_rollback_before_raising_keeps_the_handlers_error(consume):
    def steps(tx):
        with suppress(PermanentError), tx.connection:
            debit(tx.connection, 50)
            tx.connection.rollback()
            raise PermanentError
        debit_in_a_block(tx)

    assert consume(steps) == (90, None)


def test_following_the_advice_about_a_rollback_keeps_a_refused_debit_out(consume):
    def before(tx):
        debit(tx.connection, 50)
        tx.connection.execute("ROLLBACK AND CHAIN")
        debit(tx.connection, 1)

    def as_advised(tx):
        with suppress(PermissionError), tx.connection:
            debit(tx.connection, 50)
            raise PermissionError
        debit(tx.connection, 1)

    assert "raise an exception there" in consume(before)[1]
    assert consume(as_advised) == (99, None)


def commit_and_wrap_the_error(tx):
    try:
        tx.connection.commit()
    except ValueError as error:
        raise RuntimeError from error


def commit_and_fail_later(tx):
    with suppress(ValueError):
        tx.connection.commit()
    raise RuntimeError


@pytest.mark.parametrize(
    "commit",
    [
        lambda tx: tx.connection.commit(),
        lambda tx: tx.connection.execute("COMMIT"),
        commit_and_wrap_the_error,
        commit_and_fail_later,
    ],
    ids=["call", "statement", "wrapped", "ignored"],
)
def test_a_commit_in_a_block_fails_the_attempt_even_if_its_error_is_caught(consume, commit):
    def steps(tx):
        with suppress(Exception), tx.connection:
            debit(tx.connection)
            commit(tx)

    balance, error = consume(steps)
    assert balance == 100
    assert "leave out commit()" in error


def test_a_rollback_after_a_failed_block_does_not_lose_the_earlier_blocks(consume):
    def steps(tx, *, rolls_back):
        for amount in (10, 500, 1):
            try:
                with tx.connection:
                    debit(tx.connection, amount)
            except psycopg.IntegrityError:
                if rolls_back:
                    tx.connection.rollback()

    balance, error = consume(lambda tx: steps(tx, rolls_back=True))
    assert balance == 100
    assert "leave out the rollback" in error
    assert consume(lambda tx: steps(tx, rolls_back=False)) == (89, None)


def debit_or_skip(connection, amount, *, rolls_back=False, write=debit):
    try:
        write(connection, amount)
    except psycopg.Error:
        if rolls_back:
            connection.rollback()


def debit_many(connection, amount):
    connection.cursor().executemany("UPDATE account SET balance = balance - %s", [[0], [amount]])


def debit_after_reading(connection, amount):
    connection.execute("SELECT count(*) FROM account WHERE balance IN (1, 2)")
    debit(connection, amount)


def debit_in_a_savepoint(connection, amount):
    with connection.transaction():
        debit(connection, amount)


@pytest.mark.parametrize("rolls_back", [False, True])
def test_a_block_that_catches_its_error_skips_only_its_own_row(consume, rolls_back):
    def steps(tx):
        for write in (debit, debit_many, debit_after_reading, debit_in_a_savepoint):
            for amount in (1, 500, 2, "\0" if write is debit else 500, 3):
                with suppress(psycopg.Error), tx.connection:
                    debit_or_skip(tx.connection, amount, rolls_back=rolls_back, write=write)

    assert consume(steps) == (76, None)


def test_a_savepoint_that_catches_its_error_keeps_a_sessions_write_and_the_next_row(consume):
    def steps(tx):
        with tx.join() as joined:
            debit(joined)
        for amount in (500, 1, 500, 2):
            with tx.connection.transaction():
                debit_or_skip(tx.connection, amount)

    assert consume(steps) == (87, None)


@pytest.mark.parametrize("rolls_back", [False, True])
@pytest.mark.parametrize("other_write", ["before", "inside", "hidden", "joined", "savepoint"])
def test_a_caught_error_that_would_lose_another_write_fails_the_attempt(consume, other_write, rolls_back):
    def steps(tx):
        if other_write == "before":
            debit(tx.connection)
        with suppress(psycopg.Error), tx.connection:
            if other_write == "hidden":
                tx.connection.execute("WITH debit AS (UPDATE account SET balance = 90) SELECT count(*) FROM account")
            elif other_write == "savepoint":
                debit_in_a_savepoint(tx.connection, 10)
            elif other_write != "before":
                debit(tx.join() if other_write == "joined" else tx.connection)
            debit_or_skip(tx.connection, 500, rolls_back=rolls_back)
        with suppress(psycopg.Error):
            debit_in_a_block(tx)

    balance, error = consume(steps)
    assert balance == 100
    assert "outside the block" in error


def test_a_write_after_a_caught_error_needs_a_rollback(consume):
    def steps(tx, *, rolls_back):
        with suppress(psycopg.Error), tx.connection:
            for amount in (500, 10):
                debit_or_skip(tx.connection, amount, rolls_back=rolls_back)

    assert "outside the block" in consume(lambda tx: steps(tx, rolls_back=False))[1]
    assert consume(lambda tx: steps(tx, rolls_back=True)) == (90, None)


@contextmanager
def server_side_cursor(tx):
    with tx.connection.cursor("amounts") as cursor:
        yield cursor.execute("VALUES (10)")


@contextmanager
def savepoint_of_a_session(tx):
    with session_of(tx) as session, session.begin_nested():
        yield session.connection()


@pytest.mark.parametrize("opened", [server_side_cursor, savepoint_of_a_session])
def test_a_rollback_leaves_what_the_block_still_has_to_close(consume, opened):
    def steps(tx, *, continues):
        with suppress(KeyError, psycopg.errors.InFailedSqlTransaction), tx.connection, opened(tx):
            debit_or_skip(tx.connection, 500, rolls_back=True)
            if not continues:
                raise KeyError
            debit(tx.connection)
        debit(tx.connection)

    assert consume(lambda tx: steps(tx, continues=False)) == (90, None)
    assert "continued after a rollback" in consume(lambda tx: steps(tx, continues=True))[1]


def skips_later_savepoints(tx):
    with suppress(psycopg.Error), tx.connection:
        for amount in (500, 10):
            with suppress(psycopg.Error), tx.connection.transaction():
                debit_or_skip(tx.connection, amount)


def catches_a_failed_fetch(tx):
    with tx.connection.cursor("ratios") as cursor:
        cursor.execute("SELECT 1 / (2 - number) FROM generate_series(1, 2) number")
        for _ in range(2):
            with suppress(psycopg.Error), tx.connection, suppress(psycopg.DataError):
                debit(tx.connection)
                cursor.fetchone()


@pytest.mark.parametrize("steps", [skips_later_savepoints, catches_a_failed_fetch])
def test_a_lost_write_does_not_pass_for_the_failed_statement(consume, steps):
    assert "a statement failed" in str(consume(steps)[1])


def test_a_block_can_follow_a_pipelines_recovery_from_an_error(consume):
    def steps(tx):
        tx.connection.execute("SAVEPOINT own")
        debit_or_skip(tx.connection, 500)
        with tx.connection.pipeline():
            tx.connection.execute("ROLLBACK TO own")
            tx.connection.execute("SELECT 1").fetchone()
            debit_in_a_block(tx)

    assert consume(steps) == (90, None)


def test_closing_a_generator_is_harmless_in_a_block_that_is_undone_anyway(consume):
    def amounts(tx):
        with tx.connection.transaction():
            yield from (10, 500)

    def steps(tx):
        with suppress(psycopg.IntegrityError), tx.connection:
            for amount in amounts(tx):
                debit(tx.connection, amount)

    assert consume(steps) == (100, None)


def test_closing_a_generator_fails_the_attempt_only_if_that_undoes_writes(consume):
    def amounts(tx):
        with tx.connection, tx.connection.cursor("amounts") as cursor:
            yield from cursor.execute("VALUES (10), (20)")

    def debit_first(rows, tx):
        with closing(rows):
            debit(tx.connection, *next(rows))

    balance, error = consume(lambda tx: debit_first(amounts(tx), tx))
    assert (balance, error.startswith("a generator was closed")) == (100, True)
    assert consume(lambda tx: debit(tx.connection, *next(amounts(tx)))) == (90, None)


# --- Random programs --------------------------------------------------------------------------------------------------
# A random program of ``with connection:`` blocks stores what it does on plain psycopg, or its attempt fails.
#
# It may fail only if a block catches an error, and psycopg then loses another write.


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
