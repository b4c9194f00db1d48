"""Which conflicts make a process's messages take turns, and for how long."""

import pytest

from claim_check.sharing.congestion import MIN_TURN_SECONDS, Congestion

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


def test_only_recent_calls_that_overlapped_repeated_deadlocks_may_be_deadlocked():
    assert not after("d").may_be_deadlocked(NOW - 1, NOW)
    assert [after("dd").may_be_deadlocked(began, NOW + 1) for began in (NOW - 600, NOW - 1, NOW)] == [
        False,
        True,
        False,
    ]


@pytest.mark.parametrize("cpu_seconds, longest", [(0.01, 1), (0.2, 10), (60, 30)])
def test_lost_computing_lengthens_a_congestion_but_lost_waiting_does_not(cpu_seconds, longest):
    congestion = Congestion()
    for _ in range(10):
        congestion.note_loss(60, NOW, had_turn=False, is_deadlock=False, cpu_seconds=cpu_seconds)
    assert longest / 3 < congestion.until - NOW <= longest


def checks(congestion, seconds):
    """When a lone message checks for a deadlock during one silent statement."""
    return [
        tenths / 10
        for tenths in range(10 * seconds)
        if congestion.allows_deadlock_check(tenths / 10, NOW + tenths / 10)
    ]


def test_checks_for_a_deadlock_become_rare_until_there_is_one():
    congestion = Congestion()
    moments = checks(congestion, 60)
    assert moments[0] == 0.5
    assert 15 < len(moments) < 20
    congestion.note_loss(1, NOW, had_turn=False, is_deadlock=True)
    assert checks(congestion, 1)[0] == 0.1
