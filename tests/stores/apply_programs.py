"""Generates the ``apply`` functions with which people skip a load's bad rows, and runs them on PostgreSQL."""

import random
from contextlib import contextmanager, nullcontext
from typing import NamedTuple

import psycopg
import sqlalchemy

from claim_check import Event
from claim_check.testing import InMemoryOutbox, run
from tests.support.sql_loads import Written, session_of

INSERT = "INSERT INTO written VALUES (%s)"
UNNEST = "INSERT INTO written SELECT unnest(%s::int[])"
CAUGHT = (psycopg.errors.UniqueViolation, sqlalchemy.exc.IntegrityError, ValueError)
TABLES = """
DROP TABLE IF EXISTS written, staging, counter, marker, error_log;
CREATE TABLE written (number int PRIMARY KEY); CREATE TABLE staging (number int); CREATE TABLE error_log (cell text);
CREATE TABLE counter AS SELECT 0 AS items; CREATE TABLE marker (id int UNIQUE)
"""


class Program(NamedTuple):
    write: str
    block: str
    catch: str = "outside"
    error: str = "sql"
    bad: str = "few"
    before: str = ""
    after: str = ""
    on_error: str = ""
    filters: bool = False
    size: int | None = None

    @property
    def is_right(self):
        """Whether it stores every good row, wherever its batches end."""
        if self.catch in {"inside", "rollback"} and (self.before or self.write == "staging"):
            return False  # if a batch's first item is bad, psycopg would also undo the earlier write
        if self.catch == "inside" and self.on_error and (self.error == "sql" or self.write == "copy"):
            return False  # PostgreSQL rejects any statement in a block that has failed
        return (self.block == "row" and self.catch != "around loop") or self.on_error.startswith("fall back")

    def is_filtered(self, cell):
        return self.filters and cell[-1] in "258"


def program_of(seed):
    pick = random.Random(seed).choice
    write = pick(["loop", "loop", "executemany", "copy", "unnest", "staging", "orm"])
    return Program(
        write,
        block=pick(["batch", "batch", "chunk", *["row"] * 3 * (write in {"loop", "orm"})]),
        catch=pick(["outside", "outside", "outside", "around loop", *["inside", "rollback"] * (write != "orm")]),
        error=pick(["sql", "sql", "python"]),
        bad=pick(["none", "one", "one", "few", "few", "many", "all"]),
        before=pick(["", "", "", "counter", "marker"]),
        after=pick(["", "", "", "counter", "marker", "event"]),
        on_error=pick(["", "", "", "log", "log in block", "fall back to rows", "fall back to bulk"]),
        filters=pick([False, False, False, True]),
        size=pick([None, None, 1000]),
    )


def copy(connection, table, cells):
    with connection.cursor().copy(f"COPY {table} FROM STDIN") as rows:
        for cell in cells:
            rows.write_row([int(cell)])


class Batch:
    """One call of a program's ``apply``."""

    def __init__(self, program, tx, outbox):
        self.program, self.tx, self.outbox, self.connection = program, tx, outbox, tx.connection
        self.session = session_of(tx) if program.write == "orm" else None

    def apply(self, items):
        program = self.program
        cells = [cell for cell in items if not program.is_filtered(cell)]
        step = {"row": 1, "chunk": 25, "batch": len(items)}[program.block]
        self.also(program.before, items)
        with self.catching(cells, "around loop"):
            for part in (cells[start : start + step] for start in range(0, len(cells), step)):
                if program.write == "staging" and program.error == "sql":
                    self.fill_staging(part)
                block = self.session.begin_nested() if self.session else self.connection
                with self.catching(part, "outside"), block, self.catching(part, "inside", "rollback"):
                    self.write(part)
        self.also(program.after, items)
        if self.session:
            self.session.commit()

    def fill_staging(self, cells):
        self.connection.execute("DELETE FROM staging")
        copy(self.connection, "staging", cells)

    def write(self, cells):
        match self.program.write:
            case "loop":
                for cell in cells:
                    self.connection.execute(INSERT, [int(cell)])
            case "executemany":
                self.connection.cursor().executemany(INSERT, [[int(cell)] for cell in cells])
            case "copy":
                copy(self.connection, "written", cells)
            case "unnest":
                self.connection.execute(UNNEST, [[int(cell) for cell in cells]])
            case "staging":
                if self.program.error != "sql":
                    self.fill_staging(cells)
                self.connection.execute("INSERT INTO written SELECT number FROM staging")
            case "orm":
                self.session.add_all([Written(number=int(cell)) for cell in cells])

    def also(self, what, items):
        if what == "counter":
            self.connection.execute("UPDATE counter SET items = items + %s", [len(items)])
        elif what == "marker":
            self.try_once("INSERT INTO marker VALUES (%s)", "1")
        elif what == "event":
            for cell in items:
                self.outbox.stage(Event("Seen", tenant_id="acme", message_id=cell, payload=b"{}"), self.tx)

    def try_once(self, statement, cell):
        try:
            with self.connection.transaction():
                self.connection.execute(statement, [int(cell)])
        except CAUGHT:
            pass

    @contextmanager
    def catching(self, cells, *places):
        try:
            yield
        except CAUGHT:
            if self.program.catch not in places:
                raise
            if self.program.catch == "rollback":
                self.connection.rollback()
            self.recover(cells)

    def recover(self, cells):
        match self.program.on_error:
            case "log" | "log in block" as how:
                with nullcontext() if how == "log" else self.connection.transaction():
                    self.connection.execute("INSERT INTO error_log VALUES (%s)", cells[:1])
            case "fall back to rows":
                for cell in cells:
                    self.try_once(INSERT, cell)
            case "fall back to bulk":
                numbers = [int(cell) for cell in cells if cell.isdigit()]
                self.connection.execute(f"{UNNEST} ON CONFLICT DO NOTHING", [numbers])


class Outcome(NamedTuple):
    lost: int
    has_failed: bool
    transactions: int
    is_taken_for_stateful: bool = False


def outcome_of(program, url, *, seed=0, count=70):
    """Load ``count`` cells. A bad one either isn't a number, or is already in the table."""
    how_many = {"none": 0, "one": 1, "few": 3, "many": count // 3, "all": count}[program.bad]
    bad = set(random.Random(seed).sample(range(count), how_many))
    cells = [f"x{n}" if n in bad and program.error == "python" else str(n) for n in range(count)]
    outbox = InMemoryOutbox(database=url) if program.after == "event" else None
    calls = []

    def apply(items, tx):
        calls.append(len(items))
        Batch(program, tx, outbox).apply(items)

    with psycopg.connect(url, autocommit=True) as own:
        own.execute(TABLES)
        own.execute(UNNEST, [sorted(bad) if program.error == "sql" else []])
        result = run(lambda _, tx: tx.load(cells, apply, program.size), database=url, max_attempts=1, interruptions=0)
        stored = {number for (number,) in own.execute("SELECT number FROM written")}
    good = {number for number in range(count) if number not in bad and not program.is_filtered(str(number))}
    return Outcome(len(good - stored), bool(result.dead_lettered), len(calls), "wrote less" in str(result.error))
