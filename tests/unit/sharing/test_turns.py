"""Who waits for a turn after a conflict, and for how long. Time moves only when a test moves it."""

from concurrent.futures import ThreadPoolExecutor, wait
from threading import Event

import pytest

from claim_check.consume import group_pool
from claim_check.handler.unit_of_work import unit_of
from claim_check.runtime import Deadline
from claim_check.sharing import turns
from claim_check.sharing.congestion import MAX_CONGESTION_SECONDS, MIN_TURN_SECONDS
from claim_check.sharing.turns import Line, Turn
from claim_check.testing.clock import ManualClock
from tests.support.harness import Fakes
from tests.support.worker_world import PATIENCE_SECONDS, wait_for


class Process:
    def __init__(self, clock, pool, try_lock=None):
        self.clock = clock
        self.pool = pool
        self.line = Line(try_lock)
        self.deadlines = []

    def turn(self, seconds=10_000):
        self.deadlines.append(Deadline(self.clock.runtime(), seconds))
        return Turn(self.line, self.deadlines[-1])

    def congest(self, *, is_deadlock=False):
        for _ in range(10):
            self.line.congestion.note_loss(600, self.clock.monotonic(), had_turn=False, is_deadlock=is_deadlock)

    def holder(self):
        turn = self.turn()
        assert turn.take(is_required=True)
        return turn

    def asks(self, turn, *, is_required=True):
        return self.pool.submit(turn.take, is_required=is_required)

    def waiting(self, turn, *, is_required=True):
        """Let a message ask for its turn, and return the future answer once it's waiting."""
        taken = self.asks(turn, is_required=is_required)
        wait_for(lambda: turn in self.line.waiting or taken.done(), "the message asks for its turn")
        with self.line.lock:
            assert turn in self.line.waiting
        return taken


@pytest.fixture
def process(monkeypatch):
    clock = ManualClock()
    monkeypatch.setattr(turns, "monotonic", clock.monotonic)
    with ThreadPoolExecutor(10) as pool:
        started = Process(clock, pool)
        yield started
        for deadline in started.deadlines:
            deadline.close()


def test_messages_get_the_turn_one_at_a_time_in_order(process):
    first, second, third = process.holder(), process.turn(), process.turn()
    answers = [process.waiting(second), process.waiting(third)]
    first.leave()
    assert answers[0].result(PATIENCE_SECONDS)
    assert list(process.line.waiting) == [third]
    second.leave()
    assert answers[1].result(PATIENCE_SECONDS)
    assert [turn.has_waited for turn in (first, second, third)] == [False, True, True]


def test_only_the_first_wait_after_a_quiet_minute_begins_the_turns(process):
    began = []
    for quiet_seconds in (0, 59, 59, 61):
        process.clock.advance(quiet_seconds)
        holder, turn = process.holder(), process.turn()
        taken = process.waiting(turn)
        holder.leave()
        assert taken.result(PATIENCE_SECONDS)
        turn.leave()
        began.append(turn.is_first_to_wait)
    assert began == [True, False, False, True]


def test_slow_commits_between_two_deadlocks_keep_the_messages_concurrent(process):
    first, *winners, last = calls = [process.turn() for _ in range(50)]
    assert all(turn.take(is_required=False) for turn in calls)
    process.clock.advance(1)
    first.lose(is_deadlock=True)
    for turn in winners:
        turn.win()
    last.lose(is_deadlock=True)
    assert process.line.congestion.until < process.clock.monotonic()


def test_waits_and_lost_calls_add_up_to_lost_time(process):
    turn = process.turn(seconds=100)
    turn.take(is_required=False)
    process.clock.advance(3)
    turn.lose(is_deadlock=False)
    assert not turn.has_lost_much_time
    holder = process.holder()
    taken = process.waiting(turn)
    process.clock.advance(3)
    holder.leave()
    assert taken.result(PATIENCE_SECONDS)
    assert turn.has_lost_much_time


def test_other_messages_wait_only_during_a_congestion(process):
    holder = process.holder()
    assert process.asks(process.turn(), is_required=False).result(PATIENCE_SECONDS)
    process.congest()
    process.clock.advance(MAX_CONGESTION_SECONDS - 1)
    assert holder.take(is_required=True)
    taken = process.waiting(process.turn(), is_required=False)
    process.clock.advance(1)
    assert taken.result(PATIENCE_SECONDS)
    assert process.line.holder is holder


def test_a_hung_handler_loses_the_turn_to_one_message(process):
    hung, second, third = process.holder(), process.turn(), process.turn()
    process.clock.advance(MIN_TURN_SECONDS - 1)
    taken = process.waiting(second)
    process.waiting(third)
    process.clock.advance(1)
    assert taken.result(PATIENCE_SECONDS)
    hung.leave()
    assert (process.line.holder, list(process.line.waiting)) == (second, [third])


@pytest.mark.parametrize("is_required", [False, True])
@pytest.mark.parametrize("end", ["time", "stopping", "closed"])
def test_a_wait_ends_early_and_the_message_gives_up_only_if_it_requires_the_turn(process, is_required, end):
    process.congest()
    holder, turn = process.holder(), process.turn(seconds=4)
    taken = process.waiting(turn, is_required=is_required)
    if end == "time":
        process.clock.advance(2 if is_required else 0.5)
    elif end == "stopping":
        turn.deadline.stopping = True
    else:
        turn.deadline.close()
    assert taken.result(PATIENCE_SECONDS) is not is_required
    assert process.line.holder is holder


def test_the_backoff_grows_while_calls_lose_in_their_turn(process):
    losses = []
    for is_required, wins in [(False, False), (True, False), (True, False), (True, True), (True, False)]:
        turn = process.turn()
        assert turn.take(is_required=is_required)
        if wins:
            turn.win()
        else:
            losses.append(turn.lose(is_deadlock=False))
        turn.leave()
    assert losses == [0, 1, 2, 1]


def test_the_call_that_has_the_turn_never_gives_way(process):
    holder, concurrent = process.holder(), process.turn()
    assert concurrent.take(is_required=False)
    process.clock.advance(1)
    process.congest(is_deadlock=True)
    assert (holder.must_give_way(), concurrent.must_give_way()) == (False, True)


def test_a_message_does_not_give_way_between_its_calls(process):
    turn = process.turn()
    assert turn.take(is_required=False)
    turn.leave()
    process.clock.advance(1)
    process.congest(is_deadlock=True)
    assert not turn.must_give_way()


@pytest.mark.parametrize("is_deadlock, locks", [(False, []), (True, ["busy", "locked", "unlocked"])])
def test_other_processes_are_locked_out_only_after_a_deadlock(process, is_deadlock, locks):
    events = []

    def try_lock(_seconds):
        events.append("locked" if events else "busy")
        return None if events == ["busy"] else lambda: events.append("unlocked")

    process.line.try_lock = try_lock
    process.congest(is_deadlock=is_deadlock)
    process.holder().leave()
    assert events == locks


def test_a_message_that_cannot_lock_out_other_processes_gives_up_its_turn(process):
    process.line.try_lock = lambda _seconds: process.clock.advance(1000)
    process.congest(is_deadlock=True)
    assert not process.asks(process.turn()).result(PATIENCE_SECONDS)
    assert process.line.holder is None


# --- Time lost to turns -----------------------------------------------------------------------------------------------
# A message that starts late, because earlier messages of its batch took turns, spends no attempt on a timeout.


def row_of_late_message(monkeypatch, handle_late, *, last_wait, seconds=100):
    """Deliver a message that takes ``seconds``, and then another. A turn was awaited ``last_wait`` seconds in."""
    world = Fakes()
    monkeypatch.setattr(turns, "monotonic", world.clock.monotonic)

    def handle(message, tx):
        if message.message_id == "late":
            handle_late(tx)
        else:
            consumer.processor._permits.line.get().waited_at = world.clock.monotonic() + last_wait
            world.clock.advance(seconds)

    consumer = world.consumer(handle)
    _, late = [world.send(world.envelope(b"a file", identity=name)) for name in ("early", "late")]
    assert len(world.deliver(consumer, remaining=1000)) == 1
    return lambda: world.row(late)


@pytest.mark.parametrize("last_wait, attempts", [(5, 0), (-5, 1)], ids=["in this batch", "in an earlier batch"])
def test_only_turns_in_its_own_batch_excuse_a_message(monkeypatch, last_wait, attempts):
    row = row_of_late_message(monkeypatch, lambda tx: unit_of(tx).deadline.close(), last_wait=last_wait)
    assert (row().last_code, row().attempts) == ("DeadlineExceeded", attempts)


@pytest.mark.parametrize("seconds, state, attempts", [(100, "FAILED", 0), (10, "IN_PROGRESS", 1)])
def test_a_handler_that_is_still_running_is_excused_if_it_lost_much_time(monkeypatch, seconds, state, attempts):
    hangs, resumes = Event(), Event()

    def hang(_):
        hangs.set()
        resumes.wait(2 * PATIENCE_SECONDS)

    def time_out_once_it_hangs(running, **_):
        assert hangs.wait(PATIENCE_SECONDS)
        return wait(running, timeout=0)

    monkeypatch.setattr(group_pool, "wait", time_out_once_it_hangs)
    try:
        row = row_of_late_message(monkeypatch, hang, last_wait=5, seconds=seconds)
        wait_for(lambda: row().state == state, f"the row is {state}")
        assert row().attempts == attempts
    finally:
        resumes.set()
