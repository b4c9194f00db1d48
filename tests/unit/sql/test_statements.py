"""Which SQL statements end a transaction, and which have effects that can outlast it."""

import tracemalloc

import pytest

from claim_check.spec.limits import MIB
from claim_check.sql import statements
from claim_check.sql.statements import ends_transaction, may_change_session


@pytest.mark.parametrize(
    "text",
    [
        "commit",
        " END WORK;",
        "ROLLBACK",
        "rollback transaction and chain",
        "PREPARE TRANSACTION 'name'",
        "/* note */ COMMIT",
        "-- note\rCOMMIT",
        "-- it's a note\nCOMMIT",
        "INSERT INTO t VALUES ('it''s'); COMMIT; SELECT ''",
        r"SELECT '\'; COMMIT; SELECT ''",
        "SELECT 1 AS a$b$; COMMIT; SELECT 1 AS a$b$",
        "DO $$ BEGIN END $$; COMMIT",
    ],
)
def test_statements_that_end_the_transaction_are_detected(text):
    assert ends_transaction(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "ROLLBACK TO SAVEPOINT one",
        "rollback work to one",
        "SELECT CASE WHEN true THEN 1 END",
        "CREATE TEMP TABLE t (a int) ON COMMIT DROP",
        "SELECT 'a; COMMIT'",
        r"SELECT E'a\'; COMMIT'",
        'SELECT 1 AS "a; END"',
        "SELECT 1 -- ; COMMIT",
        "SELECT 1 /* ; COMMIT */",
        "SELECT 1 /* a /* nested */ comment; COMMIT */",
        "DO $body$ BEGIN PERFORM $$;$$; END $body$",
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END",
        "PREPARE transactions AS SELECT 1",
    ],
)
def test_lookalike_statements_do_not_count_as_ending_the_transaction(text):
    assert not ends_transaction(text)


@pytest.mark.parametrize(
    "text",
    [
        "set search_path = acme",
        "SET SESSION ROLE acme",
        "/* SET LOCAL */ SET app.tenant = 'set local'",
        "SET local.tenant = 'acme'",
        "SET app.tenant = 'acme'; SET LOCAL lock_timeout = 1",
        "SELECT set_config('app.tenant', %s, %s)",
        "SELECT set_config('app.tenant', 'a, true)', 'f')",
        "SELECT set_config('app.tenant', 'acme', false), set_config('app.user', 'ann', true)",
        "SELECT set_config('app.tenant', set_config('app.user', 'ann', false), true)",
        "SELECT \"set_config\"('app.tenant', 'acme', false)",
        "UPDATE login SET tenant = set_config('app.tenant', 'acme', NOT true)",
        "CREATE TEMP TABLE a () ON COMMIT DROP; CREATE TEMP TABLE b ()",
        "CREATE TABLE pg_temp.scratch ()",
        "SELECT 1 INTO TEMPORARY scratch",
        "SELECT pg_try_advisory_lock_shared(1)",
    ],
)
def test_statements_that_may_change_the_session_are_detected(text):
    assert may_change_session(text)


@pytest.mark.parametrize(
    "text",
    [
        "SET LOCAL app.tenant = 'acme'; SET TRANSACTION READ ONLY; SET CONSTRAINTS ALL DEFERRED",
        "SELECT set_config('app.tenant', %(tenant)s, true)",
        "SELECT pg_catalog.set_config('app.tenant', lower(%s), TRUE)",
        "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET temp = 1",
        "SELECT 'a; SET b = 1'",
        "CREATE TEMP TABLE scratch () ON COMMIT DROP",
        "SELECT pg_advisory_xact_lock(1)",
    ],
)
def test_transaction_scoped_statements_do_not_count_as_changing_the_session(text):
    """A reset would pin the connection in RDS Proxy."""
    assert not may_change_session(text)


def test_a_repeated_statement_is_not_searched_again_even_if_its_row_count_differs(monkeypatch):
    text = "SELECT set_config('app.tenant', 'acme', false), pg_notify('loads', 'END')"
    of_text = [ends_transaction, may_change_session, statements.notifies, statements.names_reset_by]
    of_result = [statements.has_only_read, statements.has_lasting_setting, statements.has_local_effects]

    def facts(tag):
        return [find(text) for find in of_text] + [find(text, tag) for find in of_result]

    first = facts("SELECT 1")
    for name, value in vars(statements).items():
        if hasattr(value, "search"):
            monkeypatch.setattr(statements, name, None)
    assert facts("SELECT 2") == first == [False, True, True, set(), False, True, False]


@pytest.mark.parametrize("count, length", [(600, 4000), (10, MIB)], ids=["many", "huge"])
def test_past_statements_keep_little_memory(count, length):
    tracemalloc.start()
    try:
        assert not any(statements.notifies(f"SELECT {number}".ljust(length)) for number in range(count))
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept < 5 * MIB


def test_a_statement_that_is_too_long_for_the_cache_is_still_checked():
    assert ends_transaction(f"SELECT '{'x' * 20_000}'; COMMIT")


@pytest.mark.parametrize(
    "text, expected",
    [
        ('/* note */ SELECT count(*) FROM "t" WHERE a IN (%(a)s) AND EXISTS (SELECT 1)', True),
        ("SELECT count(book(1))", False),
        ("SELECT discount(1)", False),
        ('SELECT "book"(1)', False),
        ("SELECT shop.count(1)", False),
        ("SELECT max(a) INTO copy FROM t", False),
        ("SELECT now(); DELETE FROM t", False),
    ],
)
def test_a_plain_query_cannot_write(text, expected):
    assert statements.is_plain_query(text) is expected


def test_a_long_statement_is_scanned_once(monkeypatch):
    text = statements.remembering("INSERT INTO t VALUES " + "('the end; COMMIT', 1), " * 5000 + "('', 1); RESET ALL")
    assert not ends_transaction(text)
    monkeypatch.setattr(statements, "_NOT_CODE", None)
    assert statements.changes_rows(text)
    assert statements.names_reset_by(text) == {"all"}
