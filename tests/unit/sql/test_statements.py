"""Which texts end a transaction."""

import pytest

from claim_check.sql.statements import ends_transaction


@pytest.mark.parametrize(
    "text",
    [
        "commit",
        " END WORK;",
        "ROLLBACK",
        "rollback transaction and chain",
        "PREPARE TRANSACTION 'name'",
        "/* note */ COMMIT",
        "-- it's a note\nCOMMIT",
        "INSERT INTO t VALUES ('it''s'); COMMIT; SELECT ''",
        r"SELECT '\'; COMMIT; SELECT ''",
        "SELECT 1 AS a$b$; COMMIT; SELECT 1 AS a$b$",
        "DO $$ BEGIN END $$; COMMIT",
    ],
)
def test_these_end_it(text):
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
def test_these_do_not(text):
    assert not ends_transaction(text)
