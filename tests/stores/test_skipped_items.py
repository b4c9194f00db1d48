"""The library chooses a load's batches, so an ``apply`` that catches an error must not lose good items."""

from contextlib import suppress
from unittest.mock import Mock

import pytest
from psycopg import ClientCursor
from psycopg.errors import CardinalityViolation, UndefinedTable, UniqueViolation

from claim_check.sql import PostgresInbox
from claim_check.testing import run
from tests.stores.apply_programs import INSERT, UNNEST, Outcome, Program, copy, outcome_of, program_of
from tests.support.effort import effort
from tests.support.examples import load
from tests.support.harness import Fakes
from tests.support.sql_loads import insert, url_with_empty_table, written

pytestmark = pytest.mark.integration

NUMBERS = list(range(20))


@pytest.fixture
def url(database):
    """A database whose table rejects the numbers 3 and 13 as duplicates."""
    url = url_with_empty_table(database)
    database.execute(b"ALTER TABLE written ADD UNIQUE (number)")
    database.execute(b"INSERT INTO written VALUES (3), (13)")
    return url


def batches_of(apply, url):
    batches = []

    def counted(batch, tx):
        batches.append(batch)
        apply(batch, tx)

    result = run(lambda _, tx: tx.load(NUMBERS, counted, size=10), database=url, interruptions=0)
    assert result.dead_lettered is None
    return len(batches)


@pytest.mark.partly_slow(keep_every=8)
@pytest.mark.parametrize("seed", range(effort(600, sample=40)))
def test_a_generated_program_loses_rows_only_to_an_error_that_never_reached_the_database(url, seed):
    program = program_of(seed)
    outcome = outcome_of(program, url, seed=seed, count=30)
    assert not outcome.is_taken_for_stateful, program
    if program.is_right:
        assert (outcome.lost, outcome.has_failed) == (0, False), program
    elif program.error == "sql":
        assert outcome.has_failed or not outcome.lost, program


@pytest.mark.parametrize(
    "program",
    [
        Program("copy", "batch"),
        Program("loop", "batch", error="python"),
        Program("unnest", "batch", catch="inside"),
        Program("executemany", "chunk"),
        Program("orm", "batch"),
        Program("copy", "chunk", after="event"),
        Program("staging", "batch"),
    ],
    ids=lambda program: program.after or program.write,
)
def test_a_batch_that_one_error_has_emptied_is_split(url, program):
    assert outcome_of(program, url)[:2] == (0, False)


def with_plain_rollback(batch, tx):
    try:
        tx.connection.execute(UNNEST, [batch])
    except UniqueViolation:
        tx.connection.rollback()


def with_nested_blocks(batch, tx):
    with suppress(UniqueViolation), tx.connection, tx.connection.transaction():
        tx.connection.execute(UNNEST, [batch])


def with_savepoints_in_an_undone_block(batch, tx):
    with suppress(UniqueViolation), tx.connection:
        for number in batch:
            with suppress(UniqueViolation), tx.connection.transaction():
                insert(tx, number)
        if 3 in batch:
            insert(tx, 3)


def with_savepoint_statements(batch, tx):
    tx.connection.execute("SAVEPOINT own")
    try:
        tx.connection.execute(UNNEST, [batch])
    except UniqueViolation:
        tx.connection.execute("ROLLBACK TO own; RELEASE own")


def with_its_own_cursor(batch, tx):
    cursor = ClientCursor(tx.connection).execute("SAVEPOINT own")
    try:
        cursor.execute(UNNEST, [batch])
    except UniqueViolation:
        cursor.execute("ROLLBACK TO own")


def with_loop_that_fails_early(batch, tx):
    with suppress(UniqueViolation), tx.connection:
        for number in sorted(batch):
            insert(tx, number)


def with_loop_that_is_sorted_in_place(batch, tx):
    batch.sort(reverse=True)
    with suppress(UniqueViolation), tx.connection:
        for number in batch:
            insert(tx, number)


@pytest.mark.parametrize(
    "apply",
    [
        with_loop_that_is_sorted_in_place,
        with_plain_rollback,
        with_nested_blocks,
        with_savepoints_in_an_undone_block,
        with_savepoint_statements,
        with_its_own_cursor,
        with_loop_that_fails_early,
    ],
)
def test_other_ways_to_undo_a_batch_lose_no_row(database, url, apply):
    batches_of(apply, url)
    assert written(database) == NUMBERS


def test_a_statement_that_runs_twice_for_a_batch_loses_no_row(database, url):
    def apply(batch, tx):
        for numbers in ([100 + number for number in batch], batch):
            with suppress(UniqueViolation), tx.connection:
                tx.connection.execute(UNNEST, [numbers])

    batches_of(apply, url)
    assert written(database) == [*NUMBERS, *range(100, 120)]


@pytest.mark.parametrize("error", ["sql", "python"])
@pytest.mark.parametrize("bad", ["few", "all"])
@pytest.mark.parametrize("write", ["loop", "orm"])
def test_a_savepoint_for_each_item_keeps_its_batch(url, write, bad, error):
    assert outcome_of(Program(write, "row", bad=bad, error=error, size=1000), url) == Outcome(
        0, has_failed=False, transactions=1
    )


def test_a_savepoint_for_each_item_keeps_its_batch_if_an_item_has_several_rows(url):
    def apply(batch, tx):
        for number in batch:
            with suppress(UniqueViolation), tx.connection:
                tx.connection.execute(UNNEST, [[100 + number, 200 + number]])
                insert(tx, number)

    assert batches_of(apply, url) == 2


@pytest.mark.parametrize("name", ["copy_good_rows", "skip_bad_rows"])
def test_the_guides_recipes_keep_their_batches(database, url, name):
    recipe = load(f"loads/{name}.py")
    database.execute(b"DROP TABLE IF EXISTS payment, reject")
    database.execute(load("loads/copy_good_rows.py").SCHEMA.encode())
    recipe.save = Mock(wraps=recipe.save)
    lines = [f"p-{0 if number % 100 == 99 else number},1" for number in range(300)]
    assert run(recipe.handle, "\n".join(["id,cents", *lines]).encode(), database=url, interruptions=0).error is None
    assert database.execute(b"SELECT count(*) FROM payment") == [(297,)]
    assert recipe.save.call_count <= 5  # batches of 1, 10, 100, and the rest, unless the machine is slow


@pytest.mark.parametrize("rolls_back", [False, True])
def test_a_block_that_gives_up_on_an_upsert_with_a_repeated_key_is_split(database, url, rolls_back):
    def apply(batch, tx):
        with tx.connection as connection:
            try:
                connection.execute(f"{UNNEST} ON CONFLICT (number) DO UPDATE SET number = excluded.number", [batch])
            except CardinalityViolation:
                if rolls_back:
                    connection.rollback()

    result = run(lambda _, tx: tx.load([0, *NUMBERS], apply, size=10), database=url, interruptions=0)
    assert (result.dead_lettered, written(database)) == (None, NUMBERS)


def copy_numbers(numbers, tx):
    copy(tx.connection, "written", numbers)


def insert_many(numbers, tx):
    tx.connection.cursor().executemany(INSERT, ([number] for number in numbers))


def insert_array(numbers, tx):
    tx.connection.execute(UNNEST, [numbers])


@pytest.mark.parametrize("write", [copy_numbers, insert_many, insert_array])
def test_a_set_of_seen_keys_is_rejected_instead_of_losing_a_split_batch(database, url, write):
    def apply(batch, tx):
        new = [number for number in batch if number not in seen]
        seen.update(new)
        with suppress(UniqueViolation), tx.connection:
            write(new, tx)

    seen = set()
    result = run(lambda _, tx: tx.load(NUMBERS, apply, size=10), database=url, interruptions=0)
    assert ("wrote less" in str(result.error), written(database)) == (True, [3, 13])


def new_by_lookup(numbers, tx):
    new = sorted(set(numbers) - {number for (number,) in tx.connection.execute("TABLE written")})
    insert_array(new, tx)
    return new


def new_by_returning(numbers, tx):
    return [number for (number,) in tx.connection.execute(f"{UNNEST} ON CONFLICT DO NOTHING RETURNING *", [numbers])]


def new_by_row_count(numbers, tx):
    return [
        number for number in numbers if tx.connection.execute(f"{INSERT} ON CONFLICT DO NOTHING", [number]).rowcount
    ]


def new_by_error(numbers, tx):
    new = []
    for number in numbers:
        with suppress(UniqueViolation), tx.connection:
            insert(tx, number)
            new.append(number)
    return new


@pytest.mark.parametrize("insert_new", [new_by_lookup, new_by_returning, new_by_row_count, new_by_error])
def test_rows_that_another_message_writes_before_a_repeat_are_not_mistaken_for_state(database, url, insert_new):
    def apply(batch, tx):
        calls.append(batch)
        if len(calls) == 2:
            database.execute(b"INSERT INTO written SELECT generate_series(4, 9)")
        for number in insert_new(batch, tx):
            insert_array([100 + number, 200 + number], tx)
        if len(calls) == 1:
            raise ConnectionError

    calls = []
    batches_of(apply, url)
    assert written(database)[:20] == NUMBERS


def test_a_query_for_an_optional_table_keeps_its_batch(url):
    def apply(batch, tx):
        with suppress(UndefinedTable), tx.connection:
            tx.connection.execute("SELECT * FROM optional")
        new_by_returning(batch, tx)

    assert batches_of(apply, url) == 2


def test_a_query_for_one_items_missing_table_costs_no_other_item(database, url):
    def apply(batch, tx):
        with suppress(UndefinedTable), tx.connection:
            tx.connection.execute("TABLE optional" if 3 in batch else "TABLE written")
            new_by_returning(batch, tx)

    batches_of(apply, url)
    assert written(database) == NUMBERS


@pytest.mark.usefixtures("url")
def test_a_load_that_keeps_being_split_logs_advice_once(database):
    def apply(batch, tx):
        with suppress(UniqueViolation), tx.connection:
            insert_array(batch, tx)

    world = Fakes()
    world.send()
    assert world.deliver(world.consumer(lambda _, tx: tx.load([3] * 60, apply), table=PostgresInbox(database))) == []
    [warning] = world.telemetry.events("warning")
    assert "ON CONFLICT DO NOTHING" in warning
