"""Who waits for a turn after a conflict, and for how long. Time moves only when a test moves it."""

from concurrent.futures import ThreadPoolExecutor, wait
from threading import Event

import pytest

from claim_check.consume import batch
from claim_check.handler.unit_of_work import unit_of
from claim_check.runtime import Deadline
from claim_check.sharing import turns
from claim_check.sharing.turns import MAX_CONGESTION_SECONDS, MIN_TURN_SECONDS, Congestion, Line, Turn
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


# --- Congestion -------------------------------------------------------------------------------------------------------
# Which conflicts make a process's messages take turns, and for how long.


NOW = 1000


def after(calls, seconds=1):
    """The congestion after concurrent calls that won (w), lost (l), or lost a deadlock (d)."""
    congestion = Congestion()
    for call in calls:
        if call == "w":
            congestion.note_win(had_turn=False)
        else:
            congestion.note_loss(seconds, NOW, had_turn=False, is_deadlock=call == "d")
    return congestion


@pytest.mark.parametrize("seconds", [0.01, 600])
@pytest.mark.parametrize("calls", ["l", "d", "wl" * 20, "lwwwwwwwww" * 20, "ld", "wll" * 20])
def test_a_single_conflict_or_small_groups_of_rivals_delay_no_other_message(calls, seconds):
    assert after(calls, seconds).until < NOW


@pytest.mark.parametrize("seconds", [0.01, 600])
@pytest.mark.parametrize("calls", ["wlllllllll", "w" * 100 + "llllllll", "dwwwwwwwwwwwd"])
def test_many_losses_or_a_second_deadlock_cause_a_short_congestion(calls, seconds):
    longest = 30 if "d" in calls else 1
    assert NOW + 0.01 < after(calls, seconds).until <= NOW + min(longest, 100 * seconds)


@pytest.mark.parametrize(
    "wins, is_congested",
    [([0.4] * 50, False), ([0.01] * 50, True), ([0.01] * 40 + [3] * 10, True), ([3] * 9, True)],
    ids=["slow handlers", "quick handlers", "some were blocked", "all were blocked"],
)
def test_a_second_deadlock_causes_a_congestion_unless_turns_would_have_been_slower(wins, is_congested):
    congestion = after("d")
    for seconds in wins:
        congestion.note_win(seconds, had_turn=False)
    congestion.note_loss(1, NOW + 4, had_turn=False, is_deadlock=True)
    assert (congestion.until > NOW + 10) is is_congested
    congestion.note_loss(1, NOW + 5, had_turn=False, is_deadlock=True)
    assert congestion.until > NOW + 10


def test_deadlocks_that_are_far_apart_cause_no_congestion():
    congestion = after("d")
    congestion.note_loss(1, NOW + 60, had_turn=False, is_deadlock=True)
    assert congestion.until < NOW


def test_one_deadlock_is_enough_right_after_a_congestion():
    congestion = after("dddddd")
    now = congestion.until + 1
    for _ in range(10):
        congestion.note_win(had_turn=False)
    congestion.note_loss(1, now, had_turn=False, is_deadlock=True)
    assert congestion.until > now


def test_turns_get_longer_for_a_while_only_if_a_long_call_loses_in_its_turn():
    congestion = after("l", seconds=600)
    assert congestion.turn_seconds(NOW) == MIN_TURN_SECONDS
    congestion.note_loss(20, NOW, had_turn=True, is_deadlock=True)
    congestion.note_loss(2, NOW, had_turn=True, is_deadlock=True)
    assert congestion.turn_seconds(NOW + 60) > 40
    assert congestion.turn_seconds(NOW + 3600) == MIN_TURN_SECONDS


def test_only_recent_calls_that_overlapped_repeated_deadlocks_may_be_tangled():
    assert not after("d").may_be_tangled(NOW - 1, NOW)
    assert [after("dd").may_be_tangled(began, NOW + 1) for began in (NOW - 600, NOW - 1, NOW)] == [False, True, False]


@pytest.mark.parametrize("cpu_seconds, longest", [(0.01, 1), (0.2, 10), (60, 30)])
def test_lost_computing_lengthens_a_congestion_but_lost_waiting_does_not(cpu_seconds, longest):
    congestion = Congestion()
    for _ in range(10):
        congestion.note_loss(60, NOW, had_turn=False, is_deadlock=False, cpu_seconds=cpu_seconds)
    assert longest / 3 < congestion.until - NOW <= longest


def looks(congestion, seconds):
    """When a lone message looks for a deadlock during one silent statement."""
    return [tenths / 10 for tenths in range(10 * seconds) if congestion.takes_look(tenths / 10, NOW + tenths / 10)]


def test_looks_for_a_deadlock_become_rare_until_there_is_one():
    congestion = Congestion()
    moments = looks(congestion, 60)
    assert moments[0] == 0.5
    assert 15 < len(moments) < 20
    congestion.note_loss(1, NOW, had_turn=False, is_deadlock=True)
    assert looks(congestion, 1)[0] == 0.1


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

    monkeypatch.setattr(batch, "wait", time_out_once_it_hangs)
    try:
        row = row_of_late_message(monkeypatch, hang, last_wait=5, seconds=seconds)
        wait_for(lambda: row().state == state, f"the row is {state}")
        assert row().attempts == attempts
    finally:
        resumes.set()
