"""Decides from a process's recent conflicts whether its messages should take turns, and for how long.

A process is *congested* for a short time after most of its concurrent calls have lost a conflict, or after repeated
deadlocks, each of which stalls it for a second. A single conflict never makes it congested.

Tested in tests/unit/sharing/test_congestion.py.
"""

import math
from collections import deque
from typing import Final

_RECENT_CALLS: Final = 10

_LOSING_SHARE: Final = 0.75
"""While a quarter of ten concurrent calls win, they still commit faster than they would in turns."""

_CONGESTION_PER_LOSS: Final = 8
"""The seconds of congestion for each second of lost work, so that trying concurrency again wastes little time."""

MAX_CONGESTION_SECONDS: Final = 1
"""Unrelated messages wait too, so this is short. Messages that keep losing take turns without a congestion."""

MAX_CONGESTION_SECONDS_AFTER_DEADLOCK: Final = 30
"""Trying concurrency again can then stall the process for several seconds."""

_NOTICEABLE_CPU_SECONDS: Final = 0.02
"""A call that used more than this was computing. Threads can't do that in parallel, so turns cost them nothing."""

_MIN_WINS: Final = 20
_MAX_WINS: Final = 1000
"""The range of the number of calls between two deadlocks from which a call's usual duration is estimated."""

MIN_TURN_SECONDS: Final = 5

_TURN_PER_LOSS: Final = 4
"""A call that loses in its turn may have been overtaken, so later turns last this many times as long as it ran."""

_MEMORY_SECONDS: Final = 300
"""How long a deadlock, or the need for longer turns, is remembered."""

_MAX_WORK_TO_CANCEL: Final = 3
"""To end deadlocks, a call is canceled only if it has run for less than this many times as long as their last loser."""

_SILENCE_BEFORE_CHECK: Final = 0.5
_SILENCE_BEFORE_CHECK_AFTER_DEADLOCK: Final = 0.1
"""How long a lone message's statement must have been waiting before the message checks for a deadlock."""

_LONGEST_PAUSE_BETWEEN_CHECKS: Final = 4


class Congestion:
    """One process's recent conflicts. Times are on the monotonic clock, and the caller provides the locking.

    Attributes:
        until: When the congestion ends.
        losses_in_turn: How many calls in a row have lost although they had the turn.
    """

    def __init__(self) -> None:
        self.until = -math.inf
        self.losses_in_turn = 0
        self._recent_losses = deque[bool](maxlen=_RECENT_CALLS)
        self._long_turn_seconds = 0.0
        self._long_turns_until = -math.inf
        self._deadlocked_at = -math.inf
        self._deadlock_seconds = 0.0
        self._wins_since_deadlock = deque[float](maxlen=_MAX_WINS)
        self._next_check_at = -math.inf
        self._pause_between_checks = 0.0

    def note_win(self, seconds: float = 0, *, had_turn: bool) -> None:
        """Record that a call committed after running for ``seconds``."""
        if had_turn:
            self.losses_in_turn = 0
        else:
            self._recent_losses.append(False)
            self._wins_since_deadlock.append(seconds)

    def note_loss(
        self, seconds: float, now: float, *, had_turn: bool, is_deadlock: bool, cpu_seconds: float = 0
    ) -> None:
        """Record that a call lost a conflict after running for ``seconds``, with ``cpu_seconds`` of computing."""
        self._recent_losses.append(True)
        period = _CONGESTION_PER_LOSS * seconds
        have_most_lost = sum(self._recent_losses) > _LOSING_SHARE * _RECENT_CALLS
        calm_seconds = now - max(self._deadlocked_at, self.until)
        is_soon = calm_seconds < period
        is_repeated_deadlock = is_deadlock and is_soon and not self._has_been_faster_than_turns(calm_seconds)
        if is_deadlock:
            self._note_deadlock(seconds, now)
        if now < self.until or have_most_lost or is_repeated_deadlock:
            self.until = min(max(self.until, now) + period, now + self._longest_congestion(now, cpu_seconds))
        if had_turn:
            self._note_loss_in_turn(seconds, now)

    def _note_deadlock(self, seconds: float, now: float) -> None:
        self._deadlocked_at = now
        self._deadlock_seconds = seconds
        self._wins_since_deadlock.clear()
        self._next_check_at = -math.inf
        self._pause_between_checks = 0

    def _note_loss_in_turn(self, seconds: float, now: float) -> None:
        self.losses_in_turn += 1
        if _TURN_PER_LOSS * seconds > self.turn_seconds(now):
            self._long_turn_seconds = _TURN_PER_LOSS * seconds
            self._long_turns_until = now + self._long_turn_seconds + _MEMORY_SECONDS

    def _longest_congestion(self, now: float, cpu_seconds: float) -> float:
        """Return the most seconds that the congestion may last from now."""
        if self.has_deadlocks(now):
            return MAX_CONGESTION_SECONDS_AFTER_DEADLOCK
        if cpu_seconds <= _NOTICEABLE_CPU_SECONDS:
            return MAX_CONGESTION_SECONDS
        for_lost_computing = max(0, self.until - now) + _CONGESTION_PER_LOSS * cpu_seconds
        return min(max(MAX_CONGESTION_SECONDS, for_lost_computing), MAX_CONGESTION_SECONDS_AFTER_DEADLOCK)

    def _has_been_faster_than_turns(self, seconds: float) -> bool:
        """Whether the calls that committed since the last deadlock would have taken more than ``seconds`` in turns.

        This uses their median, because some of them spent their time waiting for a deadlock to end.
        """
        wins = sorted(self._wins_since_deadlock)
        return len(wins) >= _MIN_WINS and len(wins) * wins[len(wins) // 2] > seconds

    def turn_seconds(self, now: float) -> float:
        """Return how long a message may keep the turn."""
        return self._long_turn_seconds if now < self._long_turns_until else MIN_TURN_SECONDS

    def has_deadlocks(self, now: float) -> bool:
        return now < self._deadlocked_at + _MEMORY_SECONDS

    def allows_deadlock_check(self, silent_seconds: float, now: float) -> bool:
        """Whether to check for a deadlock now. Each check is a query, so they become rarer while they find none."""
        shortest = _SILENCE_BEFORE_CHECK_AFTER_DEADLOCK if self.has_deadlocks(now) else _SILENCE_BEFORE_CHECK
        if silent_seconds < shortest or now < self._next_check_at:
            return False
        self._pause_between_checks = min(max(shortest, 1.5 * self._pause_between_checks), _LONGEST_PAUSE_BETWEEN_CHECKS)
        self._next_check_at = now + self._pause_between_checks
        return True

    def may_be_deadlocked(self, began: float, now: float) -> bool:
        """Whether a concurrent call may be caught in the current deadlocks, and would lose little by starting again."""
        is_recent = now - began < _MAX_WORK_TO_CANCEL * self._deadlock_seconds
        return now < self.until and began < self._deadlocked_at and is_recent
