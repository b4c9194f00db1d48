"""Taking turns resolves conflicts on PostgreSQL, and no fault or other wait leaves a message stuck."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from threading import Barrier, Event

import psycopg
import pytest

from claim_check import PermanentError
from claim_check.consume.held_lease import HeldLease
from claim_check.handler.unit_of_work import unit_of
from claim_check.sharing import congestion
from claim_check.spec.limits import MIB
from claim_check.testing.clock import ManualClock
from tests.support.busy_pool import busy_pool
from tests.support.contention import add, lose_a_deadlock, running, stock, turn_locks, url_with_empty_stock
from tests.support.worker_world import PATIENCE_SECONDS, wait_for

pytestmark = pytest.mark.integration

FOREVER = 10 * PATIENCE_SECONDS


@pytest.fixture
def url(database):
    yield url_with_empty_stock(database)
    wait_for(lambda: not turn_locks(database), "every turn has released its lock")


@pytest.fixture(autouse=True)
def no_time_limits(monkeypatch):
    """A wait that would never end must fail its test, instead of ending at one of these limits."""
    for name in (
        "MIN_TURN_SECONDS",
        "MAX_CONGESTION_SECONDS",
        "MAX_CONGESTION_SECONDS_AFTER_DEADLOCK",
        "_CONGESTION_PER_LOSS",
        "_MAX_WORK_TO_CANCEL",
    ):
        monkeypatch.setattr(congestion, name, 1000 * FOREVER)


@pytest.fixture
def one_loss_is_enough(monkeypatch):
    monkeypatch.setattr(congestion, "_RECENT_CALLS", 1)
    monkeypatch.setattr("claim_check.handler.call_loop._LOSSES_BEFORE_TURN", 1)


@pytest.fixture
def pool():
    with ThreadPoolExecutor(4) as threads:
        yield threads


def invoke(pool, process):
    return pool.submit(process.invoke, remaining=FOREVER)


def line_of(process):
    return process.function.processor._permits.line.get()


def plainly(tx, article):
    add(tx, article)


def skipping_errors(tx, article):
    with suppress(psycopg.Error), tx.connection.transaction():
        add(tx, article)


def blaming_the_file(tx, article):
    try:
        add(tx, article)
    except psycopg.Error:
        raise PermanentError("a bad row") from None


def in_a_pipeline(tx, article):
    with tx.connection.pipeline():
        add(tx, article)


@pytest.mark.parametrize("add_second", [plainly, skipping_errors, blaming_the_file, in_a_pipeline])
def test_two_deadlocks_release_the_others_and_no_row_is_lost(database, url, pool, add_second):
    """The messages form four deadlocks, and PostgreSQL looks for only two of them."""
    all_hold_a_row = Barrier(8, timeout=PATIENCE_SECONDS)

    def handle(_, tx, number, call):
        tx.connection.execute(f"SET LOCAL deadlock_timeout = '{'50ms' if number < 4 else '1h'}'")
        add(tx, number)
        if call == 1:
            all_hold_a_row.wait()
        add_second(tx, number ^ 1)

    with running(url, handle, max_attempts=1) as process:
        process.send_numbers(range(8))
        assert invoke(pool, process).result(PATIENCE_SECONDS) == 0
    assert stock(database) == dict.fromkeys(range(8), 2)


def test_a_single_deadlock_cancels_no_other_statement(database, url, pool):
    all_have_begun = Barrier(2, timeout=PATIENCE_SECONDS)

    def handle(_, tx, number, call):
        if call == 1:
            all_have_begun.wait()
        if number == 1:
            tx.connection.execute("SELECT pg_sleep(1)")
        elif call == 1:
            lose_a_deadlock(tx)
        add(tx, number)

    with running(url, handle) as process:
        process.send_numbers(range(2))
        assert invoke(pool, process).result(PATIENCE_SECONDS) == 0
    assert (stock(database), process.handled) == ({0: 1, 1: 1}, {0: 2, 1: 1})
    assert "Fix: sort the rows" in str(process.telemetry.lines)


def test_before_any_conflict_a_long_wait_costs_no_call_and_no_connection(database, url, pool):
    waited = b"SELECT FROM pg_locks WHERE NOT granted AND waitstart < clock_timestamp() - interval '1.2 s'"
    with running(url, lambda _, tx, *__: add(tx, 1)) as process, psycopg.connect(url) as other:
        other.execute("INSERT INTO stock VALUES (1, 10)")
        process.send_numbers([0])
        failed = invoke(pool, process)
        wait_for(lambda: database.execute(waited), "the handler has waited for the row")
        other.commit()
        assert failed.result(PATIENCE_SECONDS) == 0
    assert (stock(database), process.handled[0], len(process.connections)) == ({1: 11}, 1, 1)


@pytest.mark.parametrize("is_pooled", [False, True], ids=["direct", "three pooled sessions"])
@pytest.mark.usefixtures("one_loss_is_enough")
def test_after_a_deadlock_processes_take_turns(database, url, pool, is_pooled):
    all_have_lost = Barrier(4, timeout=PATIENCE_SECONDS)

    def handle(_, tx, _number, call):
        if call == 1:
            all_have_lost.wait()
            lose_a_deadlock(tx)
        tx.connection.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        tx.connection.execute("LOCK TABLE stock NOWAIT")  # fails if another handler is running
        tx.connection.execute("SELECT pg_sleep(0.05)")
        add(tx, 1)

    with ExitStack() as stack:
        address = stack.enter_context(busy_pool(url, "SELECT"))[0] if is_pooled else url
        processes = [stack.enter_context(running(address, handle)) for _ in range(4)]
        for process in processes:
            process.send_numbers([0])
        assert [failed.result(PATIENCE_SECONDS) for failed in [invoke(pool, one) for one in processes]] == [0] * 4
    assert (stock(database), [process.handled[0] for process in processes]) == ({1: 4}, [2] * 4)


class Hanging:
    """A handler whose messages lose a deadlock once. The first to be called again hangs until the test resumes it."""

    def __init__(self, messages=1):
        self.all_have_begun = Barrier(messages, timeout=PATIENCE_SECONDS)
        self.hangs = Event()
        self.resumes = Event()
        self._first = [True]

    def __call__(self, _message, tx, number, call):
        if call == 1:
            self.all_have_begun.wait()
            lose_a_deadlock(tx)
        with suppress(IndexError):
            self._first.pop()
            self.hangs.set()
            self.resumes.wait(2 * PATIENCE_SECONDS)
        add(tx, number)


@pytest.mark.parametrize("others_are", ["in its process", "in another process"])
@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_hung_handler_does_not_block_the_others(database, url, pool, monkeypatch, others_are):
    monkeypatch.setattr(congestion, "MIN_TURN_SECONDS", 0.3)
    handler = Hanging(3)
    with running(url, handler) as first, running(url, handler) as second:
        first.send_numbers([0])
        (first if others_are == "in its process" else second).send_numbers([1, 2])
        invocations = [invoke(pool, process) for process in (first, second) if process.queued()]
        wait_for(lambda: len(stock(database)) == 2, "the other two have committed")
        handler.resumes.set()
        assert not any(failed.result(PATIENCE_SECONDS) for failed in invocations)
    assert stock(database) == {0: 1, 1: 1, 2: 1}


@pytest.mark.usefixtures("one_loss_is_enough")
def test_losing_the_connection_of_the_lock_costs_the_message_nothing(database, url, pool):
    handler = Hanging()
    with running(url, handler) as process:
        process.send_numbers([0])
        failed = invoke(pool, process)
        assert handler.hangs.wait(PATIENCE_SECONDS)
        database.execute(b"SELECT pg_terminate_backend(%s, 60000)", turn_locks(database))
        handler.resumes.set()
        assert failed.result(PATIENCE_SECONDS) == 0
    assert (stock(database), process.handled[0]) == ({0: 1}, 2)


@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_turn_goes_ahead_if_the_database_denies_the_lock(database, url, monkeypatch):
    monkeypatch.setattr("claim_check.sql.inbox._FIRST_KEY", "no_such_function()")
    handler = Hanging()
    handler.resumes.set()
    with running(url, handler) as process:
        process.send_numbers([0])
        assert process.invoke() == 0
    assert stock(database) == {0: 1}


@pytest.mark.usefixtures("one_loss_is_enough")
def test_the_lock_leaves_the_last_connection_to_the_handler(database, url):
    handler = Hanging()
    handler.resumes.set()
    database.execute(
        b"CREATE ROLE with_one_connection LOGIN CONNECTION LIMIT 1 IN ROLE pg_read_all_data, pg_write_all_data"
    )
    with running(psycopg.conninfo.make_conninfo(url, user="with_one_connection"), handler) as process:
        process.send_numbers([0])
        assert process.invoke() == 0
    assert stock(database) == {0: 1}


@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_message_that_runs_out_of_time_after_waiting_spends_no_attempt(database, url, pool):
    hanging = Hanging(2)

    def handle(message, tx, number, call):
        if call == 2 and hanging.resumes.is_set():
            unit_of(tx).deadline.close()
        hanging(message, tx, number, call)

    with running(url, handle, max_attempts=1) as process:
        process.send_numbers(range(2))
        failed = invoke(pool, process)
        wait_for(lambda: hanging.hangs.is_set() and line_of(process).waiting, "one message waits for the other")
        with line_of(process).lock:
            hanging.resumes.set()
        assert failed.result(PATIENCE_SECONDS) == 1
        process.settle(lambda: process.function)
    assert (stock(database), process.dead_lettered()) == ({0: 1, 1: 1}, [])
    assert sum("taking turns" in line for line in process.telemetry.events("info")) == 1


@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_worker_keeps_its_lease_between_calls_without_heartbeats(url, monkeypatch):
    leases = []
    are_stopped = []

    def hold(inbox, lease):
        leases.append(HeldLease(inbox, lease))
        return leases[0]

    monkeypatch.setattr("claim_check.consume.processor.HeldLease", hold)
    monkeypatch.setattr(ManualClock, "sleep", lambda *_: are_stopped.append(("between", leases[0].is_closed)))

    def handle(_, tx, number, call):
        if call == 1:
            leases[0].extend(60)  # a heartbeat
        are_stopped.append(("in a call", leases[0].is_closed))
        if call < 3:
            tx.connection.execute("DO $$ BEGIN RAISE serialization_failure; END $$")
        add(tx, number)

    with running(url, handle) as process:
        process.send_numbers([0])
        assert process.invoke() == 0
    assert are_stopped == [("in a call", False), *[("between", False), ("in a call", True)] * 2]


@pytest.mark.parametrize("end", ["time runs out", "the worker stops"])
@pytest.mark.parametrize("holder_is", ["in its process", "in another process"])
@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_message_that_gets_no_turn_spends_no_attempt(database, url, pool, end, holder_is):
    hanging = Hanging()
    deadlines = []

    def handle(message, tx, number, call):
        if number == 0:
            return hanging(message, tx, number, call)
        if call == 1:
            assert hanging.hangs.wait(PATIENCE_SECONDS)
            deadlines.append(unit_of(tx).deadline)
            lose_a_deadlock(tx)
        return add(tx, number)

    with running(url, handle, max_attempts=1) as first, running(url, handle, max_attempts=1) as second:
        waiter = first if holder_is == "in its process" else second
        has_begun = Barrier(2, timeout=PATIENCE_SECONDS)
        hanging.all_have_begun = has_begun
        first.send_numbers([0])
        waiter.send_numbers([1])
        invocations = [invoke(pool, process) for process in (first, second) if process.queued()]
        wait_for(lambda: waiter.handled[1], "the second message has begun")
        has_begun.wait()
        wait_for(lambda: deadlines and (line_of(waiter).waiting or line_of(second).holder), "it waits for its turn")
        if end == "the worker stops":
            deadlines[0].stopping = True
        else:
            deadlines[0].close()
        failed = b"SELECT attempts, last_code, last_message FROM claim_check.inbox WHERE state = 'FAILED'"
        wait_for(lambda: database.execute(failed), "it has given up")
        [(attempts, code, reason)] = database.execute(failed)
        hanging.resumes.set()
        assert sum(failures.result(PATIENCE_SECONDS) for failures in invocations) == 1
        waiter.settle(lambda: waiter.function)
    assert (attempts, "turn" in reason, stock(database)) == (0, True, {0: 1, 1: 1})
    assert code == ("WorkerStopped" if end == "the worker stops" else "DeadlineExceeded")


@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_message_that_needs_memory_passes_the_turn_to_the_one_that_holds_it(database, url, pool):
    both_have_begun = Barrier(2, timeout=PATIENCE_SECONDS)
    has_memory = Event()
    has_turn = Event()

    def handle(message, tx, number, call):
        if call == 1:
            both_have_begun.wait()
            if number == 1:
                message.read()
                has_memory.set()
            assert (has_turn if number == 1 else has_memory).wait(PATIENCE_SECONDS)
            lose_a_deadlock(tx)
        has_turn.set()
        message.read()
        add(tx, number)

    with running(url, handle, memory_budget_bytes=6 * MIB) as process:
        process.send_numbers(range(2), content=bytes(4 * MIB))
        assert invoke(pool, process).result(PATIENCE_SECONDS) == 0
    assert stock(database) == {0: 1, 1: 1}


@pytest.mark.usefixtures("one_loss_is_enough")
def test_a_load_passes_on_the_turn_between_its_batches(database, url, pool):
    """Each load waits for the other between two batches."""
    halfway = Barrier(2, timeout=PATIENCE_SECONDS / 2)

    def handle(_, tx, number, call):
        if call == 1:
            lose_a_deadlock(tx)

        def items():
            yield number
            halfway.wait()
            yield number + 10

        tx.load(items(), lambda batch, tx: add(tx, *batch), size=1)

    with running(url, handle, max_attempts=1) as process:
        process.send_numbers(range(2))
        assert invoke(pool, process).result(PATIENCE_SECONDS) == 0
    assert stock(database) == dict.fromkeys([0, 1, 10, 11], 1)


@pytest.mark.usefixtures("one_loss_is_enough")
def test_writes_after_a_load_have_the_turn(database, url):
    locks = []

    def handle(_, tx, number, call):
        tx.load([number], lambda batch, tx: add(tx, *batch))
        locks.append(len(turn_locks(database)))
        if call == 1:
            lose_a_deadlock(tx)

    with running(url, handle) as process:
        process.send_numbers([0])
        assert process.invoke() == 0
    assert (locks, stock(database)) == ([0, 1], {0: 1})


@pytest.mark.usefixtures("one_loss_is_enough")
def test_fifo_groups_keep_their_order_while_they_take_turns(database, url, pool):
    def handle(_, tx, number, call):
        tx.connection.execute("INSERT INTO written VALUES (%s)", [number])
        if call == 1:
            lose_a_deadlock(tx)
        assert tx.connection.execute(
            "SELECT count(*) FROM written WHERE number %% 3 = %s", [number % 3]
        ).fetchone() == (number // 3 + 1,)
        add(tx, 0)

    with running(url, handle, fifo=True, max_attempts=1) as process:
        process.send_numbers(range(9), group=lambda number: f"group-{number % 3}")
        assert invoke(pool, process).result(PATIENCE_SECONDS) == 0
    assert stock(database) == {0: 9}
