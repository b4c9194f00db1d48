"""Lets messages take turns after conflicts, so that they stop undoing each other's work.

One message in a process has the *turn* at a time. A message waits for it before calling its handler if it keeps losing
conflicts, or while the process is congested. After a deadlock, the turn includes a lock in the database, which
extends it to the consumer's other processes.

A message that's alone in its process can't learn of deadlocks from its neighbors. It asks the database whether it's
stuck in one, and needs the turn after its first.

Turns only save work. The database still decides every conflict, so any turn can be cut short or skipped. Times are
real, even if the runtime has a fake clock, because a message waits for other threads.

See docs/internals/decisions.md#after-a-conflict-messages-take-turns.
"""

import math
import threading
from collections import deque
from collections.abc import Callable
from random import SystemRandom
from time import monotonic, sleep, thread_time
from typing import Final

lazy from claim_check.runtime import Deadline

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

_TANGLED_CALLS: Final = 3
"""A call may be part of a deadlock if it has run for less than this many times as long as the call that lost it."""

_SILENCE_BEFORE_LOOK: Final = 0.5
_SILENCE_BEFORE_LOOK_AFTER_DEADLOCK: Final = 0.1
"""How long a lone message's statement must have been waiting before the message looks for a deadlock."""

_LONGEST_PAUSE_BETWEEN_LOOKS: Final = 4


class Congestion:
    """One process's recent conflicts. Times are on the monotonic clock, and the caller provides the locking.

    A process is *congested* for a short time after most of its concurrent calls have lost a conflict, or after repeated
    deadlocks, each of which stalls it for a second. A single conflict never makes it congested.

    Attributes:
        until: When the congestion ends.
        losses_in_turn: How many calls in a row have lost although they had the turn.
    """

    def __init__(self) -> None:
        self.until = -math.inf
        self.losses_in_turn = 0
        self._have_lost = deque[bool](maxlen=_RECENT_CALLS)
        self._long_turn_seconds = 0.0
        self._long_turns_until = -math.inf
        self._deadlocked_at = -math.inf
        self._deadlock_seconds = 0.0
        self._wins_since_deadlock = deque[float](maxlen=_MAX_WINS)
        self._next_look_at = -math.inf
        self._pause_between_looks = 0.0

    def note_win(self, seconds: float = 0, *, had_turn: bool) -> None:
        """Record that a call committed after running for ``seconds``."""
        if had_turn:
            self.losses_in_turn = 0
        else:
            self._have_lost.append(False)
            self._wins_since_deadlock.append(seconds)

    def note_loss(
        self, seconds: float, now: float, *, had_turn: bool, is_deadlock: bool, cpu_seconds: float = 0
    ) -> None:
        """Record that a call lost a conflict after running for ``seconds``, with ``cpu_seconds`` of computing."""
        self._have_lost.append(True)
        period = _CONGESTION_PER_LOSS * seconds
        have_most_lost = sum(self._have_lost) > _LOSING_SHARE * _RECENT_CALLS
        calm_seconds = now - max(self._deadlocked_at, self.until)
        is_repeated_deadlock = is_deadlock and calm_seconds < period and not self._has_outrun_turns(calm_seconds)
        if is_deadlock:
            self._deadlocked_at = now
            self._deadlock_seconds = seconds
            self._wins_since_deadlock.clear()
            self._next_look_at = -math.inf
            self._pause_between_looks = 0
        if now < self.until or have_most_lost or is_repeated_deadlock:
            self.until = min(max(self.until, now) + period, now + self._longest_congestion(now, cpu_seconds))
        if had_turn:
            self.losses_in_turn += 1
        if had_turn and _TURN_PER_LOSS * seconds > self.turn_seconds(now):
            self._long_turn_seconds = _TURN_PER_LOSS * seconds
            self._long_turns_until = now + self._long_turn_seconds + _MEMORY_SECONDS

    def _longest_congestion(self, now: float, cpu_seconds: float) -> float:
        if self.has_deadlocks(now):
            return MAX_CONGESTION_SECONDS_AFTER_DEADLOCK
        if cpu_seconds <= _NOTICEABLE_CPU_SECONDS:
            return MAX_CONGESTION_SECONDS
        earned = max(0, self.until - now) + _CONGESTION_PER_LOSS * cpu_seconds
        return min(max(MAX_CONGESTION_SECONDS, earned), MAX_CONGESTION_SECONDS_AFTER_DEADLOCK)

    def _has_outrun_turns(self, seconds: float) -> bool:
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

    def takes_look(self, silent_seconds: float, now: float) -> bool:
        """Whether to look for a deadlock now. Looks become rarer while they find none, because each is a query."""
        shortest = _SILENCE_BEFORE_LOOK_AFTER_DEADLOCK if self.has_deadlocks(now) else _SILENCE_BEFORE_LOOK
        if silent_seconds < shortest or now < self._next_look_at:
            return False
        self._pause_between_looks = min(max(shortest, 1.5 * self._pause_between_looks), _LONGEST_PAUSE_BETWEEN_LOOKS)
        self._next_look_at = now + self._pause_between_looks
        return True

    def may_be_tangled(self, began: float, now: float) -> bool:
        """Whether a concurrent call may be caught in the current deadlocks, and would lose little by starting again."""
        is_recent = now - began < _TANGLED_CALLS * self._deadlock_seconds
        return now < self.until and began < self._deadlocked_at and is_recent


_SHARE_IF_REQUIRED: Final = 0.5
_SHARE_IF_OPTIONAL: Final = 0.1
"""How much of its remaining time a message may wait. Its handler may need the rest."""

_NOTICEABLE_SHARE: Final = _SHARE_IF_OPTIONAL / 2

_POLL_SECONDS: Final = 0.1
"""How often a waiting message checks its deadline, and tries the lock in the database."""

_QUIET_SECONDS: Final = 60
"""After this long without a wait, messages are no longer considered to be taking turns."""

type Unlock = Callable[[], None]

type TryLock = Callable[[float], Unlock | None]
"""Locks out the consumer's other processes for at most the given seconds, or returns None if one has the lock."""


class Line:
    """The message in one process that has the turn, and those that wait for it. `lock` guards every change."""

    def __init__(self, try_lock: TryLock | None = None, *, is_for_one: bool = False) -> None:
        self.try_lock = try_lock
        self.is_for_one = is_for_one
        self.lock = threading.Lock()
        self.congestion = Congestion()
        self.waiting: dict[Turn, threading.Condition] = {}
        self.holder: Turn | None = None
        self.held_since = 0.0
        self.waited_at = -math.inf

    def is_free(self) -> bool:
        """Whether the turn is available. A slow or hung handler keeps running, but loses its turn."""
        now = monotonic()
        return self.holder is None or now - self.held_since >= self.congestion.turn_seconds(now)

    def call_next(self) -> None:
        if self.waiting:
            next(iter(self.waiting.values())).notify()


class Turn:
    """One message's place in a `Line`. Call `take` before each call, `win` or `lose` after it, and finally `leave`.

    Attributes:
        deadline: When the message's handler must stop.
        has_waited: Whether the message has spent any of its time waiting for other messages.
        is_first_to_wait: Whether the process began to take turns during the last call of `take`.
    """

    def __init__(self, line: Line, deadline: Deadline) -> None:
        self.deadline = deadline
        self.has_waited = False
        self.is_first_to_wait = False
        self._line = line
        self._began: float | None = None
        self._cpu_at_start = 0.0
        self._has_turn = False
        self._has_deadlocked_alone = False
        self._unlock: Unlock | None = None
        before_start = deadline.seconds_before_start
        self._lost_seconds = before_start if line.waited_at > monotonic() - before_start else 0.0
        self._all_seconds = before_start + deadline.remaining()

    @property
    def is_held(self) -> bool:
        return self._has_turn

    @property
    def has_lost_much_time(self) -> bool:
        """Whether conflicts took a noticeable share of the message's time, and so may have caused its timeout.

        This counts its lost calls, its waits, and its wait for a thread if earlier messages of its batch took turns.
        """
        return self._lost_seconds > _NOTICEABLE_SHARE * self._all_seconds

    def take(self, *, is_required: bool) -> bool:
        """Wait for the turn if it's required, or while the process is congested. Return whether to call the handler."""
        line = self._line
        self.leave()
        self.is_first_to_wait = False
        is_required |= self._has_deadlocked_alone
        if is_required or monotonic() < line.congestion.until:
            share = _SHARE_IF_REQUIRED if is_required else _SHARE_IF_OPTIONAL
            asked_at = monotonic()
            ends_at = asked_at + share * self.deadline.remaining()

            def may_wait() -> bool:
                is_needed = is_required or monotonic() < line.congestion.until
                has_time = monotonic() < ends_at and self.deadline.remaining() > 0
                return is_needed and has_time and not self.deadline.stopping

            self._has_turn = self._wait_in_line(may_wait) and self._wait_for_other_processes(may_wait)
            self._lost_seconds += monotonic() - asked_at
            if not self._has_turn:
                self.leave()
        self._began = monotonic()
        self._cpu_at_start = thread_time()
        return self._has_turn or not is_required

    def win(self) -> None:
        """Record that the call has committed."""
        self._has_deadlocked_alone = False
        if self._began is not None:
            with self._line.lock:
                self._line.congestion.note_win(monotonic() - self._began, had_turn=self._has_turn)

    def lose(self, *, is_deadlock: bool) -> int:
        """Record that the call was undone by a conflict.

        Return how many calls in a row have lost although they had the turn, or 0 if this one didn't have it. Such a
        call probably lost to another process, so the message keeps this process's turn while it backs off.
        """
        congestion = self._line.congestion
        self._unlock_other_processes()
        now = monotonic()
        seconds = 0 if self._began is None else now - self._began
        cpu_seconds = min(seconds, thread_time() - self._cpu_at_start)
        self._lost_seconds += seconds
        self._has_deadlocked_alone |= is_deadlock and self._line.is_for_one
        with self._line.lock:
            congestion.note_loss(
                seconds, now, had_turn=self._has_turn, is_deadlock=is_deadlock, cpu_seconds=cpu_seconds
            )
            return congestion.losses_in_turn if self._has_turn else 0

    def leave(self) -> None:
        """Give up the turn, if this message has it. The time of the current call no longer counts as won or lost."""
        line = self._line
        self._began = None
        self._has_turn = False
        self._unlock_other_processes()
        with line.lock:
            if line.holder is self:
                line.holder = None
                line.call_next()

    def must_give_way(self) -> bool:
        """Whether this call, if it's waiting for the database, should be canceled to untangle the other calls.

        PostgreSQL needs a second for each deadlock, and ten tangled transactions can have dozens.
        """
        began = self._began
        return not self._has_turn and began is not None and self._line.congestion.may_be_tangled(began, monotonic())

    def may_look_for_deadlock(self, silent_seconds: float) -> bool:
        """Whether a lone message without the turn should now ask the database if its statement is in a deadlock."""
        line = self._line
        if not line.is_for_one or self._has_turn:
            return False
        with line.lock:
            return line.congestion.takes_look(silent_seconds, monotonic())

    def _wait_in_line(self, may_wait: Callable[[], bool]) -> bool:
        line = self._line
        with line.lock:
            called = threading.Condition(line.lock)
            line.waiting[self] = called
            try:
                while not (line.is_free() and next(iter(line.waiting)) is self):
                    if not may_wait():
                        return False
                    self._note_wait()
                    called.wait(_POLL_SECONDS)
                line.holder = self
                line.held_since = monotonic()
                return True
            finally:
                del line.waiting[self]
                if line.is_free():
                    line.call_next()

    def _wait_for_other_processes(self, may_wait: Callable[[], bool]) -> bool:
        """Poll for the lock. Waiting in the database would occupy sessions that its holder may need, behind a proxy."""
        line = self._line
        if line.try_lock is None or not line.congestion.has_deadlocks(monotonic()):
            return True
        while True:
            self._unlock = line.try_lock(line.congestion.turn_seconds(monotonic()))
            with line.lock:
                if line.holder is self:
                    line.held_since = monotonic()
            if self._unlock is not None:
                return True
            if not may_wait():
                return False
            with line.lock:
                self._note_wait()
            sleep(_POLL_SECONDS * SystemRandom().random())

    def _note_wait(self) -> None:
        now = monotonic()
        self.has_waited = True
        self.is_first_to_wait |= now > self._line.waited_at + _QUIET_SECONDS
        self._line.waited_at = now

    def _unlock_other_processes(self) -> None:
        with self._line.lock:  # a load can run in a thread that outlives its handler
            unlock = self._unlock
            self._unlock = None
        if unlock is not None:
            unlock()
