"""Lets messages take turns after conflicts, so that they stop undoing each other's work.

::

    def handle(message, tx):
        for item in message.json():  # concurrent orders lock the same rows in different orders, and keep deadlocking
            tx.connection.execute("UPDATE stock SET units = units - 1 WHERE item = %s", [item])

One message in a process has the *turn* at a time. A message waits for it before calling its handler if it keeps losing
conflicts, or while the process is congested, which `congestion` decides. After a deadlock, the turn includes a lock in
the database, which extends it to the consumer's other processes.

A message that's alone in its process can't learn of deadlocks from its neighbors. It asks the database whether it's
stuck in one, and needs the turn after its first.

Turns only save work. The database still decides every conflict, so any turn can be cut short or skipped. Times are
real, even if the runtime has a fake clock, because a message waits for other threads.

Simpler ways don't work. Random delays don't separate long transactions: the losers are back before the winner has
finished, and PostgreSQL ends only a deadlock or two each second. A short ``lock_timeout`` would need no extra
connection, but a stored procedure's ``EXCEPTION WHEN OTHERS`` would swallow it, and skip a good row. If a message
that's alone gave way after any wait, handlers that merely queue for a row would keep canceling each other. DynamoDB
gets no lock between processes, because every message would pay for it.

Tested in tests/unit/sharing/test_turns.py and tests/guarantees/faults/test_turns.py.
"""

import math
import threading
from collections.abc import Callable
from random import SystemRandom
from time import monotonic, sleep, thread_time
from typing import Final

from claim_check.sharing.congestion import Congestion
lazy from claim_check.runtime import Deadline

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
    """The message in one process that has the turn, and those that wait for it.

    Attributes:
        try_lock: Extends a turn to other processes, if the inbox can.
        has_one_message: Whether the process handles only one message at a time.
        lock: Guards every change, including those of ``congestion``.
        waiting: The messages that wait for the turn, in order.
        holder: The message that last got the turn, unless it has given it up.
        waited_at: When a message last had to wait.
    """

    def __init__(self, try_lock: TryLock | None = None, *, has_one_message: bool = False) -> None:
        self.try_lock = try_lock
        self.has_one_message = has_one_message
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

    def wake_next(self) -> None:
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
        self._has_deadlocked_alone |= is_deadlock and self._line.has_one_message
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
                line.wake_next()

    def must_give_way(self) -> bool:
        """Whether this call, if it's waiting for the database, should be canceled so that the other calls can go on.

        PostgreSQL needs a second to end each deadlock, and ten transactions can have dozens among them.
        """
        began = self._began
        return not self._has_turn and began is not None and self._line.congestion.may_be_deadlocked(began, monotonic())

    def may_check_for_deadlock(self, silent_seconds: float) -> bool:
        """Whether a lone message without the turn should now ask the database if its statement is in a deadlock."""
        line = self._line
        if not line.has_one_message or self._has_turn:
            return False
        with line.lock:
            return line.congestion.allows_deadlock_check(silent_seconds, monotonic())

    def _wait_in_line(self, may_wait: Callable[[], bool]) -> bool:
        line = self._line
        with line.lock:
            woken = threading.Condition(line.lock)
            line.waiting[self] = woken
            try:
                while not (line.is_free() and next(iter(line.waiting)) is self):
                    if not may_wait():
                        return False
                    self._note_wait()
                    woken.wait(_POLL_SECONDS)
                line.holder = self
                line.held_since = monotonic()
                return True
            finally:
                del line.waiting[self]
                if line.is_free():
                    line.wake_next()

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
