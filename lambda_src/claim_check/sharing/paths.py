"""Reserves the path of each downloaded file for one message, until its attempt ends.

Another message that wants the path waits in ``download``. It may hold something that the first message needs, such as
memory, another path, a row lock, or the application's own lock. If that seems to be the case, the waiting handler is
aborted. Its message releases everything, waits for its paths, and then calls the handler again.

An aborted handler may delete the file as it exits, typically in a ``finally`` block. If the file changes at such a
time, the message that has the path starts over too, instead of failing or committing.

A handler that catches the abort and downloads again gets the path once it's free, so that its retry loop can end. That
call still can't commit, because it may have skipped something.

Waits are in real time, even if the runtime has a fake clock, because a message waits for other threads.
"""

# ruff: noqa: SLF001 - the instances of one class inspect each other

from __future__ import annotations

import math
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Final, TypeAlias

from claim_check.errors import NoTurn
from claim_check.payloads.room import Paths, StartOver
from claim_check.runtime import PerProcess
from claim_check.sharing.blocking_calls import blocking_call

if TYPE_CHECKING:
    from claim_check.sharing.turns import Turn

_STALL_SECONDS: Final = 5.0
"""How long one message can keep other handlers waiting before they're aborted, in case that's a deadlock."""

_STALL_SHARE: Final = 0.1
"""A further limit for short timeouts, as a share of the waiting message's remaining time."""

_POLL_SECONDS: Final = 0.1

_FIX: Final = "Fix: download into a tempfile.TemporaryDirectory() that the handler creates"
_WAITING: Final = f"download: another message is using the same path, so these messages run one at a time. {_FIX}"
_NO_TURN: Final = f"download: other messages used the same path for too long; this one will be redelivered. {_FIX}"
_TAKEN_OVER: Final = f"download: an overdue handler may still be using the path that this message now takes. {_FIX}"

_Version: TypeAlias = tuple[int, ...]

_BEING_WRITTEN: Final[_Version] = (-1,)
"""Differs from every real version, because another handler's change to an incomplete file can't be ruled out."""


class _Users:
    """The messages that have or want a path, oldest first. All the consumers in a process share one file system."""

    def __init__(self) -> None:
        self.messages: list[ReservedPaths] = []
        self.changed = threading.Condition()
        self.has_warned = False


_users: Final = PerProcess(_Users)


class ReservedPaths(Paths):
    """One message's paths.

    An attempt goes through these steps. Messages coordinate by reading each other's fields, under `_Users.changed`.

    1. Ask. `reserve` adds a path to ``_wanted``, and to ``_held`` if it's free. Most messages go straight to step 6.
    2. Wait. Otherwise, the path is ``_awaited`` until it's free, or until ``_gives_up_at``.
    3. Break a deadlock. A handler that waits (``_is_in_download``) may hold a lock that the path's owner needs, unless
       the path is ``_unguarded``. It's aborted with `StartOver` a while after the owner's ``_blocks_since``.
    4. Watch the file. The aborted handler's cleanup may still touch the paths that it was ``_denied``, so their owner
       compares its files with ``_saved``. If one has changed, the owner ``_is_disturbed``, and `check` aborts it too.
    5. Start over. `start_over` releases everything, and takes all ``_wanted`` paths before the handler's next call.
    6. End. `close` releases the paths, and sets ``_has_ended`` so that a leftover thread can't take another.

    Attributes:
        log: Logs a line about the message, given a level and a string.
        waits_for_space: Whether the message is waiting for memory or disk space.
    """

    def __init__(self, turn: Turn, *, longest_wait: Callable[[], float], is_alone: bool = False) -> None:
        """With ``is_alone``, the concurrency is 1, so the consumer has already waited for any overdue handler."""
        self.log: Callable[..., None] = lambda *_: None
        self.waits_for_space = False
        self._turn = turn
        self._deadline = turn.deadline
        self._longest_wait = longest_wait
        self._is_alone = is_alone
        self._has_ended = False
        """Whether the attempt has ended. A thread that the handler started may still be running."""

        self._wanted: set[str] = set()
        """Every path that the handler has asked for in this attempt. A message that starts over takes them all."""
        self._awaited: set[str] = set()
        """The paths that the message is waiting for now."""
        self._is_in_download = False
        """Whether that wait is inside the handler, which may hold locks, rather than between its calls."""
        self._unguarded: set[str] = set()
        """The paths that another handler has waited for at the same time, which shows that no lock guards them."""
        self._gives_up_at = math.inf
        """When the message stops waiting. All the waits of an attempt share this limit."""
        self._denied: set[str] = set()
        """The paths that the running handler was denied or has lost, but may still touch."""

        self._held: set[str] = set()
        """The paths that belong to this message."""
        self._taken_at = math.inf
        """When the message last took a path, to estimate how long another call would take."""
        self._blocks_since = math.inf
        """When a waiting handler first suspected a deadlock with this message."""
        self._saved: dict[str, _Version] = {}
        """The version of each downloaded file at the last look."""
        self._is_disturbed = False
        """Whether another handler may have changed one of those files, so that this call must not commit."""
        self._is_retrying = False
        """Whether the handler has caught its abort and downloads again."""

    def note_retry(self) -> None:
        self._is_retrying = True

    def reserve(self, path: Path, *, before_waiting: Callable[[], None], in_transaction: bool) -> None:
        names = _names_of(path)
        if not names:
            return
        users = _users.get()
        try:
            with users.changed:
                self._wanted |= names
                if self not in users.messages and not self._has_ended:
                    users.messages.append(self)
                if self._take(names) or (self._is_alone and self._take_from_overdue()):
                    return
                is_first_wait = not users.has_warned
                users.has_warned = True
            if is_first_wait:
                self.log("warning", _WAITING)
            before_waiting()
            with blocking_call():
                self._wait_in_handler(names, in_transaction=in_transaction)
        except BaseException:
            with users.changed:
                for other in self._others():
                    other._look_for_changes()
                self._denied |= names
            raise
        if not path.parent.exists():  # the previous handler has removed its folder
            raise StartOver

    @contextmanager
    def writing(self, path: Path) -> Iterator[None]:
        names = _names_of(path)
        with _users.get().changed:
            self._saved |= dict.fromkeys(names, _BEING_WRITTEN)
        try:
            yield
        finally:
            with _users.get().changed:
                self._is_disturbed |= bool(self._blockers(names & self._held))
                self._saved |= {name: _version_of(name) for name in names}

    def remove(self, path: Path) -> None:
        with _users.get().changed:
            if self._held & _names_of(path):
                super().remove(path)

    def check(self) -> None:
        if not self._held or self._is_retrying:
            return
        with _users.get().changed:
            if any(other._denied for other in self._others()):
                self._look_for_changes()
            if self._is_disturbed:
                raise StartOver

    def start_over(self) -> None:
        """Release the paths, and then wait for all that the handler has asked for. Call this between its calls.

        Raises:
            NoTurn: The paths didn't become free in time.
        """
        if not self._wanted:
            return
        if self._is_disturbed and monotonic() - self._taken_at > self._deadline.remaining():
            raise NoTurn(_NO_TURN)  # another call would time out, which would use up the attempt
        self._release()
        if not (self._wait(self._wanted) or self._take_from_overdue()):
            raise NoTurn(_NO_TURN)
        self._blocks_since = -math.inf  # the deadlock would probably recur, so don't wait to detect it again

    def close(self) -> None:
        """Release the paths, because the attempt has ended."""
        self._has_ended = True
        if self._wanted:
            users = _users.get()
            with users.changed:
                self._release()
                users.messages = self._others()

    def _others(self) -> list[ReservedPaths]:
        return [message for message in _users.get().messages if message is not self]

    def _is_overdue(self) -> bool:
        return self._deadline.remaining() <= 0

    def _is_writing(self) -> bool:
        """Whether a download is making progress. A wait in any of the message's threads holds it up."""
        is_held_up = self._awaited or self.waits_for_space or self._is_overdue()
        return _BEING_WRITTEN in self._saved.values() and not is_held_up

    def _blockers(self, names: set[str]) -> list[ReservedPaths]:
        """Return the messages that have these paths, or may still touch them. That can't harm a retrying handler."""
        return [
            other
            for other in self._others()
            if names & other._held or (names & other._denied and not (other._is_overdue() or self._is_retrying))
        ]

    def _take(self, names: set[str]) -> bool:
        """Take the paths if they're free, unless an older message is about to."""
        self._deadline.check()
        if self._has_ended:  # this thread has outlived its handler
            raise StartOver
        messages = _users.get().messages
        older = messages[: messages.index(self)]
        if self._blockers(names) or any(names & one._awaited and not one._blockers(one._awaited) for one in older):
            return False
        self._held |= names
        self._taken_at = monotonic()
        return True

    def _wait_in_handler(self, names: set[str], *, in_transaction: bool) -> None:
        self._is_in_download = True
        try:
            if not self._wait(names, in_transaction=in_transaction):
                raise StartOver
        finally:
            self._is_in_download = False

    def _wait(self, names: set[str], *, in_transaction: bool = False) -> bool:
        """Wait for the paths and take them. Return False if time runs out, or if the handler must be aborted."""
        self._turn.leave()  # the message that has the path may be waiting for the turn
        self._gives_up_at = min(self._gives_up_at, monotonic() + self._longest_wait())
        changed = _users.get().changed
        with changed:
            self._awaited = names
            try:
                while not self._take(names):
                    self._turn.has_waited = True
                    if self._must_stop_waiting(in_transaction=in_transaction):
                        return False
                    changed.wait(_POLL_SECONDS)
                return True
            finally:
                self._awaited = set()

    def _must_stop_waiting(self, *, in_transaction: bool) -> bool:
        is_time_up = monotonic() >= self._gives_up_at
        if not self._is_in_download:
            return is_time_up
        if any(blocker._is_writing() for blocker in self._blockers(self._awaited)):
            return False  # that's no deadlock, and this handler's cleanup could damage the file
        return is_time_up or self._may_be_deadlocked(in_transaction=in_transaction)

    def _may_be_deadlocked(self, *, in_transaction: bool = False) -> bool:
        """Whether a message has blocked this handler for a while, and may be waiting for something that it holds.

        The application's locks are invisible. But if two handlers wait for a path together, no lock guards it.
        """
        for other in self._others():
            if other._is_in_download:
                self._unguarded |= self._awaited & other._awaited
        may_hold_lock = in_transaction or not self._awaited & self._unguarded
        now = monotonic()
        limit = min(_STALL_SECONDS, _STALL_SHARE * self._deadline.remaining())
        for blocker in self._blockers(self._awaited):
            if may_hold_lock or blocker._awaited or blocker.waits_for_space:
                blocker._blocks_since = min(blocker._blocks_since, now)
                if now - blocker._blocks_since >= limit:
                    return True
        return False

    def _take_from_overdue(self) -> bool:
        """Take the paths if their handlers are all overdue, and so can no longer download or commit."""
        with _users.get().changed:
            blockers = self._blockers(self._wanted)
            if not blockers or not all(blocker._is_overdue() for blocker in blockers):
                return False
            for blocker in blockers:
                blocker._denied |= blocker._held
                blocker._held = set()
            self._held |= self._wanted
            self._taken_at = monotonic()
        self.log("error", _TAKEN_OVER)
        return True

    def _release(self) -> None:
        changed = _users.get().changed
        with changed:
            if self._denied:
                for other in self._others():
                    other._look_for_changes(leaving=self)
            self._held = set()
            self._denied = set()
            self._saved = {}
            self._blocks_since = math.inf
            self._is_disturbed = False
            self._is_retrying = False
            changed.notify_all()

    def _look_for_changes(self, leaving: ReservedPaths | None = None) -> None:
        """Note whether another handler may have changed one of this message's files since the last look.

        This runs before and after each time in which that's possible, so that the handler's own changes at other times
        don't count. An overdue handler is suspected only when it's ``leaving``, because it may hang forever.
        """
        names = set(self._saved)
        is_exposed = bool(self._blockers(names) or (leaving is not None and names & leaving._denied))
        for name, version in self._saved.items():
            current = _version_of(name)
            self._is_disturbed |= is_exposed and current != version
            if version != _BEING_WRITTEN:
                self._saved[name] = current


def _names_of(path: Path) -> set[str]:
    """Return a path's canonical name and, if it's a symbolic link, its target's. An anonymous file has no name."""
    with suppress(OSError):
        if path.parent.name == "fd" and path.stat().st_nlink == 0:  # unrelated files reuse a path such as /dev/fd/7
            return set()
    names = os.path.realpath(path), Path(os.path.realpath(path.parent), path.name)
    return {os.path.normcase(name) for name in names}


def _version_of(name: str) -> _Version:
    try:
        status = Path(name).stat()
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns
