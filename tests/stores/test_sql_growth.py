"""How much PostgreSQL reads for a relay or a command when a table grows tenfold, even with outdated statistics."""

import time
from collections.abc import Callable, Iterable
from functools import partial

import pytest

from claim_check.outbox.sweep import Sweep
from claim_check.sql import Database, PostgresInbox, PostgresOutbox, outbox_search
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.inbox.rerun import CompletedEvents
from tests.support.benchmark_code import CONSUMER, TENANT, block_groups, fill_inbox, fill_outbox, rows_read
from tests.support.benchmark_code import large_tables as tables
from tests.support.sql_outbox_world import SqlWorld

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ROWS = 2000
statistics = pytest.mark.parametrize("analyzed", [True, False], ids=["current statistics", "outdated statistics"])


@pytest.fixture(scope="module", autouse=True)
def orders(database: Database) -> None:
    database.execute(b"CREATE TABLE orders (id text)")


def begin(database: Database) -> None:
    """Set up tables whose statistics cover only finished work."""
    tables.empty(database)
    fill_inbox(database, ROWS, age=86_400)
    fill_outbox(database, ROWS, state="SENT", groups=100)
    tables.analyze(database)


# --- The relay ------------------------------------------------------------------------------------------------------

WAITING: dict[str, Callable[[Database, int], None]] = {
    "behind failed rows": partial(block_groups, groups=5),
    "after an outage": partial(fill_outbox, due_in=3600),
    "for another outbox": partial(fill_outbox, destination="audit"),
    "in groups of another outbox": partial(fill_outbox, destination="audit", groups=ROWS),
}


@statistics
@pytest.mark.parametrize("groups", [0, 3], ids=["standard", "fifo"])
@pytest.mark.parametrize("waiting", WAITING)
def test_a_relays_reads_do_not_grow_with_the_number_of_waiting_rows(
    database: Database, waiting, groups, analyzed
) -> None:
    read = []
    for rows in (ROWS // 4, 10 * ROWS // 4):
        world = SqlWorld(database, fifo=bool(groups))
        begin(database)
        WAITING[waiting](database, rows)
        if analyzed:
            tables.analyze(database)
        fill_outbox(database, 6, groups=groups)
        read.append(rows_read(database, partial(world.process().run, remaining_seconds=60, counts_pending=False)))
        assert len(world.queue.messages(world.queue_url)) == 6
    assert 0 < read[1] <= read[0] + 10 < 200  # planning reads the ends of some indexes


@pytest.mark.parametrize(
    "groups, analyzed",
    [(0, True), (0, False), (10 * ROWS, True)],
    ids=["standard", "standard with outdated statistics", "a group for each row"],
)
def test_one_relay_round_does_not_read_the_whole_backlog(database: Database, groups, analyzed) -> None:
    world = SqlWorld(database, fifo=bool(groups))
    begin(database)
    fill_outbox(database, 10 * ROWS, groups=groups)
    if analyzed:
        tables.analyze(database)
    relay = world.process()
    world.faults.on("send_batch", relay.stop)
    read = rows_read(database, partial(relay.run, remaining_seconds=60, counts_pending=False))
    assert world.queue.messages(world.queue_url)
    assert read < 2 * ROWS


def test_a_sweep_counts_the_waiting_rows_only_once(database: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    world = SqlWorld(database, fifo=True)
    begin(database)
    block_groups(database, ROWS, groups=1)
    relay, polls = world.process(), iter(range(9, -1, -1))
    monkeypatch.setattr(world.table, "wait", lambda _: bool(next(polls)))
    swept = []
    assert rows_read(database, lambda: swept.append(Sweep(relay).run(remaining_seconds=60))) < 3 * ROWS
    assert (swept[0].pending, swept[0].failed) == (ROWS, 1)


@pytest.mark.parametrize("blocked", [outbox_search.MAX_GROUPS - 3, outbox_search.MAX_GROUPS + 1])
def test_many_blocked_groups_do_not_stop_other_groups(database: Database, blocked: int) -> None:
    world = SqlWorld(database, fifo=True)
    block_groups(database, blocked, groups=blocked)
    fill_outbox(database, 30, groups=3)
    assert world.process().run(remaining_seconds=60).sent == 30
    assert {one.message.group_id for one in world.queue.messages(world.queue_url)} == {f"group-{n}" for n in range(3)}


def test_a_relay_skips_rows_locked_by_another_and_sends_the_rest(database: Database) -> None:
    world = SqlWorld(database)
    fill_outbox(database, 120)
    with world.connection() as other:
        other.execute("SELECT FROM claim_check.outbox ORDER BY staged_at LIMIT 100 FOR UPDATE")
        assert world.process().run(remaining_seconds=60).sent == 20


def test_the_relay_sends_overdue_retries_before_new_outbox_rows(database: Database) -> None:
    world = SqlWorld(database)
    fill_outbox(database, 100, due_in=-1)
    fill_outbox(database, 200)
    relay = world.process()
    world.faults.on("send_batch", relay.stop)
    assert relay.run(remaining_seconds=60).sent
    assert database.execute(b"SELECT FROM claim_check.outbox WHERE state = 'SENT' AND due_at IS NULL") == []


# --- Commands -------------------------------------------------------------------------------------------------------


def rerun(database: Database) -> Iterable[object]:
    events = CompletedEvents(selection=Selection(consumers=[CONSUMER]), after=time.time() - 3600, before=time.time())
    return events.find(PostgresInbox(database))[0]


LISTS: dict[str, tuple[Callable[[Database, int], None], Callable[[Database], Iterable[object]]]] = {
    "erase in the inbox": (fill_inbox, lambda database: PostgresInbox(database).tenant_rows(TENANT)),
    "erase in the outbox": (fill_outbox, lambda database: PostgresOutbox(database).tenant_rows(TENANT)),
    "inbox rerun": (fill_inbox, rerun),
    "inbox list": (partial(fill_inbox, state="FAILED"), lambda database: PostgresInbox(database).open_rows(CONSUMER)),
    "outbox list": (
        partial(fill_outbox, state="FAILED"),
        lambda database: PostgresOutbox(database).open_rows("FAILED", [tables.DESTINATION]),
    ),
}


@statistics
@pytest.mark.parametrize("name", LISTS)
def test_listing_inbox_or_outbox_rows_takes_a_linear_number_of_postgres_row_reads(
    database: Database, name: str, analyzed
) -> None:
    fill, listed = LISTS[name]
    for rows in (ROWS, 10 * ROWS):
        begin(database)
        fill(database, rows)
        if analyzed:
            tables.analyze(database)
        keys = []
        read = rows_read(database, lambda keys=keys: keys.extend(row.key for row in listed(database)))
        assert len(set(keys)) == len(keys) == rows + (ROWS if name.startswith("erase") else 0)
        assert read <= 3 * (rows + ROWS)


def test_erasing_a_small_tenant_reads_no_rows_of_others(database: Database) -> None:
    begin(database)
    fill_inbox(database, 20, tenant="small")
    tables.analyze(database)
    assert 20 <= rows_read(database, lambda: list(PostgresInbox(database).tenant_rows("small"))) < 40
