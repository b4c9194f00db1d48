"""With one message at a time, which is the default, a handler runs as it would in a plain Lambda function."""

import sqlite3
import subprocess
import sys
import threading
from concurrent import futures
from contextlib import closing, suppress

import pytest

from claim_check import Event
from claim_check.consume.timeouts import BESIDE_OVERDUE
from claim_check.errors import ErrorCode, LostLease
from claim_check.handler.commit import TransactionConflict
from claim_check.messages.delivery import OutgoingMessage
from claim_check.metrics import Metric
from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check.spec.limits import LEASE_SLACK_SECONDS
from claim_check.testing import run, run_batch, run_ingest, run_uploads
from tests.support.harness import Fakes, documents
from tests.support.ingest_world import DLQ, SETTINGS, IngestWorld
from tests.support.serial_executor import HereAndNow
from tests.support.worker_world import PATIENCE_SECONDS, Gate, give_up_at_once, run_out_of_time, wait_for


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("count", [1, 10])
def test_every_message_runs_on_the_calling_thread_even_if_a_whole_batch_arrives(fifo, count):
    world = Fakes(fifo=fifo)
    sent = [world.send() for _ in range(count)]
    calls = []

    def handle(message, tx):
        calls.append((threading.current_thread(), message.message_id))
        documents(message, tx)

    assert world.deliver(world.consumer(handle, one_message=True, concurrency=10)) == []
    assert calls == [(threading.current_thread(), one.envelope.message_id) for one in sent]
    assert [world.effects(one) for one in sent] == [1] * count


REQUIRED = {
    ConsumerSettings: {"consumer": "c", "bucket": "b", "queue_url": "q", "inbox_table": "t", "inbox_ttl_seconds": 9},
    IngestSettings: {**SETTINGS, "apply_put": "m:put", "apply_delete": "m:delete"},
}


@pytest.mark.parametrize("kind", REQUIRED)
@pytest.mark.parametrize(
    "given, expected",
    [
        ({}, (True, 1)),
        ({"concurrency": 1}, (True, 1)),
        ({"concurrency": 2}, (False, 2)),
        ({"one_message": True}, (True, 1)),
        ({"one_message": True, "concurrency": 10}, (True, 1)),
        ({"one_message": False}, (False, 10)),
        ({"one_message": False, "concurrency": 1}, (False, 1)),
    ],
)
def test_threads_are_used_only_on_request(kind, given, expected):
    values = REQUIRED[kind] | given
    for chosen in (kind(**values), kind.from_environment(kind.to_environment(**values))):
        assert (chosen.one_message, chosen.concurrency) == expected


def test_a_message_that_may_crash_runs_after_the_rest_of_its_batch():
    world = Fakes()
    world.seed_row(world.send(), "IN_PROGRESS", lease_until=world.clock.now() - 1)
    world.send()
    order = []
    assert world.deliver(world.consumer(lambda message, _: order.append(message.message_id), one_message=True)) == []
    assert order == ["event-2", "event-1"]


def test_visibility_is_shortened_while_the_handler_runs_and_before_the_retry_delay_is_set():
    world = Fakes()
    sent = world.send()
    began = threading.Event()
    overlapped = []
    world.faults.on("change_visibility", lambda: overlapped.append(began.wait(PATIENCE_SECONDS)))

    def fail(*_):
        began.set()
        raise RuntimeError

    world.deliver(world.consumer(fail, one_message=True, visibility_seconds=1080))
    assert overlapped == [True]
    early, final = (change.seconds for change in world.queue.visibility_changes)
    assert world.hidden(sent.sqs_message_id) == final < early


def test_a_quick_message_after_a_quick_one_makes_no_visibility_call(monkeypatch):
    monkeypatch.setattr("claim_check.consume.visibility.QUICK_SECONDS", PATIENCE_SECONDS)
    world = Fakes()
    consumer = world.consumer(one_message=True, visibility_seconds=1080)
    for _ in range(3):
        world.send()
        world.deliver(consumer)
    assert world.faults.count("change_visibility") == 1


def test_quick_messages_wake_no_other_thread_until_the_next_tick(monkeypatch):
    submitted = []

    class Pool(HereAndNow):
        def submit(self, function):
            submitted.append(function.__name__)

    monkeypatch.setattr("claim_check.consume.watcher.ThreadPoolExecutor", Pool)
    world = Fakes()
    consumer = world.consumer(one_message=True)
    for _ in range(3):
        world.send()
        assert world.deliver(consumer) == []
    assert submitted == ["_tick"]


def test_the_visibility_of_an_unexpectedly_slow_message_is_shortened_while_it_runs():
    world = Fakes()
    shortened = threading.Semaphore(0)
    seen = []
    consumer = world.consumer(
        lambda *_: seen.append(shortened.acquire(timeout=PATIENCE_SECONDS)), one_message=True, visibility_seconds=1080
    )
    for _ in range(2):
        world.faults.on("change_visibility", shortened.release, when="after")
        world.send()
        world.deliver(consumer)
    assert seen == [True, True]


@pytest.mark.parametrize("one_message", [True, False])
def test_an_exit_after_a_quick_message_logs_its_line_and_shortens_the_visibility(monkeypatch, one_message):
    monkeypatch.setattr("claim_check.consume.visibility.QUICK_SECONDS", PATIENCE_SECONDS)
    world = Fakes()
    exits = lambda message, _: message.message_id == "event-1" or sys.exit("canary")  # noqa: E731 - one line
    consumer = world.consumer(exits, one_message=one_message, visibility_seconds=1080)
    world.send()
    world.deliver(consumer)
    sent = world.send()
    with pytest.raises(SystemExit, match="canary"):
        world.deliver(consumer, remaining=60)
    [line] = world.telemetry.events("error")
    assert line.startswith(f"SystemExit at test_one_message.py:{exits.__code__.co_firstlineno}:")
    assert "canary" not in str(world.telemetry.lines)
    assert world.hidden(sent.sqs_message_id) == 60 + LEASE_SLACK_SECONDS


def test_an_ingesters_exit_is_logged():
    world = IngestWorld()
    with pytest.raises(SystemExit):
        world.handle(world.bucket.put("a", b"x"), ingester=world.ingester(killed))
    assert world.telemetry.events("error")[0].startswith("SystemExit at test_one_message.py:")


def test_the_deadline_still_stops_the_commit():
    world = Fakes()
    sent = world.send()

    def slow(message, tx):
        documents(message, tx)
        world.clock.advance(message.remaining_seconds())

    world.deliver(world.consumer(slow, one_message=True))
    assert (world.effects(sent), world.row(sent).last_code) == (0, ErrorCode.DEADLINE_EXCEEDED)


# --- A handler that hangs ---------------------------------------------------------------------------------------------


def killed(*_):
    raise SystemExit


class Hang:
    """A call whose function's time is up as soon as it begins. It calls ``then`` once that has been reported."""

    def __init__(self, telemetry, then=killed):
        self._flushed = telemetry.flushed
        self._then = then
        self._has_begun = threading.Event()

    def hang(self, *arguments):
        flushes = len(self._flushed)
        wait_for(lambda: self._has_begun.set() or len(self._flushed) > flushes, "the report")
        self._then(*arguments)

    def watched(self, consumer):
        give_up_at_once(consumer)
        consumer._visibility.shorten = lambda *_: self._has_begun.wait(PATIENCE_SECONDS)
        return consumer


def time_out(world, **options):
    call = Hang(world.telemetry)
    with pytest.raises(SystemExit):
        world.deliver(call.watched(world.consumer(call.hang, one_message=True, **options)))


def test_a_hang_is_logged_and_recorded_with_its_line_before_the_process_ends():
    world = Fakes()
    sent = world.send()
    time_out(world)
    first = next(line for line in world.telemetry.lines if line.level == "error")
    assert "about to time out" in first.event
    assert " in hang\n" in first.fields["frames"]
    assert first.fields["sqsMessageId"] == sent.sqs_message_id
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 1, ErrorCode.DEADLINE_EXCEEDED)
    assert "TimedOut at " in row.last_message
    assert world.hidden(sent.sqs_message_id) == 2


@pytest.mark.parametrize("retry_for, attempts", [(0, 2), (15, 5)])
def test_a_handler_that_always_hangs_is_dead_lettered_once(retry_for, attempts):
    world = Fakes()
    sent = world.send()
    for _ in range(attempts):
        assert world.dead_lettered() == []
        time_out(world, max_attempts=2, retry_for_seconds=retry_for)
        world.pass_time()
    world.settle()
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.DEADLINE_EXCEEDED)]
    assert world.effects(sent) == 0


@pytest.mark.parametrize("retry_for", [0, 1])
def test_a_last_attempt_that_times_out_is_only_marked_so_a_kill_cannot_spoil_its_dead_letter(retry_for):
    world = Fakes()
    sent = world.send()
    options = {"max_attempts": 1, "retry_for_seconds": retry_for}
    if retry_for:
        time_out(world, **options)
        world.clock.advance(10)
    world.faults.clear()
    time_out(world, **options)
    assert world.faults.calls[-2:] == ["replace", "change_visibility"]
    assert (world.row(sent).state, world.dead_lettered()) == ("DEAD_LETTERING", [])
    world.telemetry.counts.clear()  # as if the kill had come before they were emitted
    world.settle(lambda: world.consumer(killed, one_message=True, **options))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.DEADLINE_EXCEEDED)]
    assert "TimedOut at " in world.row(sent).last_message
    assert world.telemetry.counts[ErrorCode.DEADLINE_EXCEEDED] == world.telemetry.counts[Metric.DEAD_LETTERED] == 1


def test_the_report_interrupts_a_computing_handler_sooner_than_python_would():
    world = Fakes()
    world.send()
    usual = sys.getswitchinterval()
    intervals = []
    world.faults.on("replace", lambda: intervals.append(sys.getswitchinterval()))
    time_out(world)
    assert intervals[0] < usual == sys.getswitchinterval()


@pytest.mark.parametrize("max_attempts, metric", [(1, Metric.DEAD_LETTERED), (5, Metric.RETRIED)])
def test_a_handler_that_returns_after_the_report_cannot_commit_and_fails_only_once(max_attempts, metric):
    world = Fakes()
    sent = world.send()
    call = Hang(world.telemetry, then=documents)
    consumer = call.watched(world.consumer(call.hang, one_message=True, max_attempts=max_attempts))
    assert world.deliver(consumer) == [sent.sqs_message_id]
    if metric == Metric.DEAD_LETTERED:
        world.settle()
    assert world.effects(sent) == 0
    assert world.telemetry.counts[ErrorCode.DEADLINE_EXCEEDED] == world.telemetry.counts[metric] == 1
    assert LostLease.code not in world.telemetry.counts


def test_the_place_of_a_hang_is_logged_before_the_inbox_is_called():
    world = Fakes()
    world.send()
    logged = []
    world.faults.on("replace", lambda: logged.extend(world.telemetry.events("error")))
    time_out(world)
    assert "about to time out" in logged[0]


@pytest.mark.parametrize("cause", ["commit", "conflict"])
def test_a_timeout_that_is_not_the_handlers_fault_spends_no_attempt(monkeypatch, cause):
    world = Fakes()
    monkeypatch.setattr("claim_check.sharing.turns.monotonic", world.clock.monotonic)
    sent = world.send()
    call = Hang(world.telemetry)
    conflicts = [TransactionConflict("another message")]

    def lose_once(*_):
        if conflicts:
            world.clock.advance(10)
            raise conflicts.pop()
        call.hang()

    if cause == "commit":
        world.faults.on("complete", call.hang)
    consumer = world.consumer(documents if cause == "commit" else lose_once, one_message=True, max_attempts=1)
    with pytest.raises(SystemExit):
        world.deliver(call.watched(consumer))
    assert (world.row(sent).state, world.row(sent).attempts) == ("FAILED", 0)
    world.settle()
    assert (world.effects(sent), world.dead_lettered()) == (1, [])


@pytest.mark.parametrize("then", [killed, lambda *_: None], ids=["killed", "returns"])
def test_an_ingest_that_always_hangs_is_dead_lettered_once_after_its_attempts(then):
    world = IngestWorld()
    url = world.ingester().queue_url
    body = world.delivery(world.bucket.put("a", b"x")).body
    world.queue.send_batch(url, [OutgoingMessage(body=body, attributes={})])
    counts = []
    for _ in range(2):
        call = Hang(world.telemetry, then)
        ingester = call.watched(world.ingester(call.hang, one_message=True, max_attempts=2))
        with suppress(SystemExit):
            ingester.handle_lambda(world.queue.lambda_event(url), remaining_seconds=60)
        counts.append((len(world.queue.messages(url)), len(world.queue.messages(DLQ))))
        world.clock.advance(2)
    assert counts == [(1, 0), (0, 1)]


FORKS = """
import os, signal, sys
from claim_check.testing import run

def handle(message, tx):
    child = os.fork()
    if child == 0:
        signal.alarm(30)
        sys.exit(3)
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))

run(handle)
"""


def test_a_forked_child_can_exit():
    assert subprocess.check_output([sys.executable, "-c", FORKS], text=True) == "3\n"


# --- A mapping that delivers ten messages to a consumer with the default settings -------------------------------------

DEFAULTS = {"one_message": None}


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("seconds", [0, 7, 25, 50])
def test_a_batch_that_outlasts_its_invocation_costs_no_message_an_attempt(fifo, seconds):
    world = Fakes(fifo=fifo)
    sent = [world.send() for _ in range(10)]
    threads = set()

    def handle(message, tx):
        threads.add(threading.current_thread())
        world.clock.advance(seconds)
        documents(message, tx)

    world.settle(lambda: world.consumer(handle, max_attempts=1, **DEFAULTS))
    assert ([world.effects(one) for one in sent], world.dead_lettered()) == ([1] * 10, [])
    assert threads == {threading.current_thread()}


def test_only_the_message_that_is_too_slow_on_its_own_is_dead_lettered():
    world = Fakes()
    sent = [world.send() for _ in range(10)]

    def handle(message, tx):
        world.clock.advance(70 if message.message_id == "event-5" else 5)
        documents(message, tx)

    world.settle(lambda: world.consumer(handle, max_attempts=1, **DEFAULTS))
    assert world.dead_lettered() == [(sent[4].sqs_message_id, ErrorCode.DEADLINE_EXCEEDED)]
    assert [world.effects(one) for one in sent] == [1, 1, 1, 1, 0, 1, 1, 1, 1, 1]


@pytest.mark.parametrize("seconds_before, attempts", [(1, 1), (30, 0)])
def test_a_kill_at_the_timeout_costs_an_attempt_only_if_the_message_had_nearly_all_the_time(seconds_before, attempts):
    world = Fakes()
    first, second, third = (world.send() for _ in range(3))
    call = Hang(world.telemetry)

    def handle(message, tx):
        if message.message_id == "event-2":
            call.hang()
        world.clock.advance(seconds_before)
        documents(message, tx)

    with pytest.raises(SystemExit):
        world.deliver(call.watched(world.consumer(handle, **DEFAULTS)))
    assert (world.row(second).state, world.row(second).attempts) == ("FAILED", attempts)
    world.settle(lambda: world.consumer(**DEFAULTS))
    assert [world.effects(one) for one in (first, second, third)] == [1, 1, 1]


def test_an_ingest_batch_that_outlasts_its_invocation_dead_letters_nothing():
    world = IngestWorld()
    ingester = world.ingester(lambda *_: world.clock.advance(25), concurrency=None, max_attempts=1, **DEFAULTS)
    url = ingester.queue_url
    bodies = [world.delivery(world.bucket.put(f"key-{number}", b"x")).body for number in range(10)]
    world.queue.send_batch(url, [OutgoingMessage(body=body, attributes={}) for body in bodies])
    for _ in bodies:
        event = world.queue.lambda_event(url, 10)
        world.queue.apply(url, event, ingester.handle_lambda(event, remaining_seconds=60))
        world.clock.advance(1000)
    assert (world.queue.messages(url), world.queue.messages(DLQ)) == ([], [])


# --- The test kit -----------------------------------------------------------------------------------------------------

RUNS = {
    "run": run,
    "run_batch": lambda handle, **options: run_batch(handle, [Event("E", tenant_id="t", payload=b"x")], **options),
    "run_ingest": lambda handle, **options: run_ingest(handle, handle, ("a.txt", b"x"), **options),
    "run_uploads": lambda handle, **options: run_uploads(handle, ("a.txt", b"x"), **options),
}


@pytest.mark.parametrize("name", RUNS)
def test_a_test_can_use_an_sqlite_connection_from_import_unless_it_asks_for_threads(name):
    with closing(sqlite3.connect(":memory:")) as connection:

        def handle(*_):
            connection.execute("SELECT 1")

        assert RUNS[name](handle, one_message=True).error is None
        assert RUNS[name](handle).error is None
        assert isinstance(RUNS[name](handle, one_message=False).error, sqlite3.ProgrammingError)


def test_simulated_crashes_work_on_the_tests_thread():
    result = run(documents, b"x", crashes=2)
    assert (result.attempts, len(result.rows("documents"))) == (3, 1)


# --- Overdue handlers -------------------------------------------------------------------------------------------------
# At a concurrency of 1, the next message waits for a handler that an earlier batch left running.


class Overdue:
    """A consumer whose first batch ended while its handler was still at a gate."""

    def __init__(self, monkeypatch, *, returns, concurrency=1, seconds=0):
        self.world = Fakes()
        self.gate = Gate()
        self.steps = []
        self.returns = returns
        self.seconds = seconds
        self.consumer = self.world.consumer(self.handle, concurrency=concurrency)
        self.world.send()
        self.world.deliver(run_out_of_time(self.consumer, self.gate))
        monkeypatch.setattr("claim_check.consume.group_pool.wait", self.wait)

    def handle(self, message, tx):
        if message.message_id == "event-1":
            self.gate.wait()
        self.steps.append(message.message_id)
        documents(message, tx)

    def wait(self, calls, timeout):
        if calls is not self.consumer._runner._overdue.get():
            return futures.wait(calls, timeout)
        self.steps.append(f"wait {timeout:g} s")
        self.world.clock.advance(self.seconds)
        if self.returns:
            self.gate.open()
        return futures.wait(calls, timeout if self.returns else 0)


@pytest.mark.parametrize(
    "options, steps, errors",
    [
        ({"returns": True}, ["wait 29 s", "event-1", "event-2", "event-3"], 0),
        ({"returns": False}, ["wait 29 s", "event-2", "event-3"], 1),
        ({"returns": False, "concurrency": 2}, ["event-2", "event-3"], 0),
    ],
    ids=["it returns", "it never returns", "threads were chosen"],
)
def test_an_overdue_handler_gets_one_wait_of_half_the_time(monkeypatch, options, steps, errors):
    overdue = Overdue(monkeypatch, **options)
    world = overdue.world
    try:
        for _ in range(2):
            world.send()
            assert world.deliver(overdue.consumer, remaining=60) == []
        assert overdue.steps == steps
        assert world.telemetry.events("error").count(BESIDE_OVERDUE) == errors
    finally:
        overdue.gate.open()


@pytest.mark.parametrize("seconds, is_postponed", [(5, False), (6, True)])
def test_after_a_long_wait_the_message_gets_an_invocation_of_its_own(monkeypatch, seconds, is_postponed):
    overdue = Overdue(monkeypatch, returns=True, seconds=seconds)
    world = overdue.world
    sent = world.send()
    assert bool(world.deliver(overdue.consumer, remaining=60)) == is_postponed
    assert ("deferred: its batch had no time left for it" in world.telemetry.events("debug")) == is_postponed
    world.clock.advance(1)
    world.deliver(overdue.consumer)
    assert (world.effects(sent), world.row(sent).attempts) == (1, 1)
