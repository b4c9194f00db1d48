"""A lock for the path of each downloaded file, which a message keeps until its attempt ends.

A handler that waits for the lock may hold something that its owner needs, such as memory, a row lock, or a lock of the
application's. So that wait has a short time limit. The handler is then aborted, and its message waits with nothing
held. If that takes too long as well, the message is redelivered, and its attempt is refunded.

An aborted or overdue handler may still delete the file, typically in a ``finally`` block. If the file changes at such a
time, its owner starts over too, instead of failing or committing.

Waits are in real time, even if the runtime has a fake clock, because a message waits for other threads.
"""

# ruff: noqa: SLF001 - the instances of one class inspect each other

import math
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from time import monotonic
from typing import Final

from claim_check.errors import NoTurn
from claim_check.payloads.room import Paths, StartOver
from claim_check.per_process import PerProcess
from claim_check.runtime import blocking_call
lazy from claim_check.sharing.turns import Turn

_WAIT_SECONDS: Final = 5.0
_WAIT_SHARE: Final = 0.1
"""How long one owner can keep handlers waiting before they're aborted: this time, or this share of what's left."""

_POLL_SECONDS: Final = 0.1

_FIX: Final = "Fix: download into a tempfile.TemporaryDirectory() that the handler creates"
_WAITING: Final = f"download: another message is using the same path, so these messages run one at a time. {_FIX}"
_NO_TURN: Final = f"download: other messages used the same path for too long; this one will be redelivered. {_FIX}"
_TAKEN_OVER: Final = f"download: an overdue handler may still be using the path that this message now takes. {_FIX}"

type _Version = tuple[int, ...]

_BEING_WRITTEN: Final[_Version] = (-1,)
"""Differs from every real version, because another handler's change to an incomplete file can't be ruled out."""


class _Users:
    """The messages that have or want a path. All the consumers in a process share one file system."""

    def __init__(self) -> None:
        self.messages: list[ReservedPaths] = []
        self.changed = threading.Condition()
        self.has_warned = False


_users: Final = PerProcess(_Users)


class ReservedPaths(Paths):
    """One message's locks on paths. Messages read each other's fields under `_Users.changed`."""

    def __init__(
        self, turn: Turn, log: Callable[..., None], *, longest_wait: Callable[[], float], is_alone: bool = False
    ) -> None:
        """With ``is_alone``, the concurrency is 1, so the consumer has already waited for any overdue handler."""
        self._log = log
        self._turn = turn
        self._deadline = turn.deadline
        self._longest_wait = longest_wait
        self._is_alone = is_alone
        self._has_ended = False
        self._gives_up_at = math.inf
        """When the message stops waiting. All the waits of an attempt share this limit."""
        self._wanted: set[str] = set()
        """Every path that the handler has asked for in this attempt. A message that starts over takes them all."""
        self._held: set[str] = set()
        self._taken_at = math.inf
        self._denied: set[str] = set()
        """The paths that the running handler was denied or has lost, but may still touch."""
        self._aborts_waiters_at = math.inf
        self._saved: dict[str, _Version] = {}
        """The version of each downloaded file at the last look."""
        self._is_disturbed = False
        """Whether another handler may have changed one of those files, so that this call must not commit."""
        self._is_retrying = False
        """Whether the handler has caught its abort and downloads again. It gets the path, so that its loop can end."""

    def note_retry(self) -> None:
        self._is_retrying = True

    def reserve(self, path: Path, *, before_waiting: Callable[[], None]) -> None:
        """Take the path's lock, or raise `StartOver` if it doesn't become free soon."""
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
                self._log("warning", _WAITING)
            before_waiting()
            with blocking_call():
                if not self._wait(names, in_handler=True):
                    raise StartOver  # noqa: TRY301 - an abort is a denial too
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
        """Raise `StartOver` if another handler may have changed one of the files."""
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
        if not (self._wait(self._wanted, in_handler=False) or self._take_from_overdue()):
            raise NoTurn(_NO_TURN)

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
        return _BEING_WRITTEN in self._saved.values() and not self._is_overdue()

    def _has_waited_too_long(self) -> bool:
        return monotonic() >= self._gives_up_at

    def _blockers(self, names: set[str]) -> list[ReservedPaths]:
        """Return the messages that hold these paths, or whose aborted handler may still delete them.

        The second kind doesn't block a handler that has caught its own abort, because that call will never commit.
        """
        return [
            other
            for other in self._others()
            if names & other._held or (names & other._denied and not (other._is_overdue() or self._is_retrying))
        ]

    def _take(self, names: set[str]) -> bool:
        self._deadline.check()
        if self._has_ended:  # this thread has outlived its handler
            raise StartOver
        if self._blockers(names):
            return False
        self._held |= names
        self._taken_at = monotonic()
        return True

    def _wait(self, names: set[str], *, in_handler: bool) -> bool:
        """Wait for the paths and take them. Return False if time runs out."""
        self._turn.leave()  # the message that has the path may be waiting for the turn
        self._gives_up_at = min(self._gives_up_at, monotonic() + self._longest_wait())
        changed = _users.get().changed
        with changed:
            while not self._take(names):
                self._turn.has_waited = True
                if self._is_time_to_abort(names) if in_handler else self._has_waited_too_long():
                    return False
                changed.wait(_POLL_SECONDS)
        return True

    def _is_time_to_abort(self, names: set[str]) -> bool:
        """Return whether a waiting handler must give up.

        The timer belongs to the path's owner. If each waiter had its own, a row of them could keep an owner that needs
        their lock waiting for the sum of those times.
        """
        owners = self._blockers(names)
        if any(owner._is_writing() for owner in owners):
            # An abort would make the owner start over, so a long download would never finish. But two messages that are
            # both writing may be holding each other up.
            return self._is_writing() and self._has_waited_too_long()
        limit = monotonic() + min(_WAIT_SECONDS, _WAIT_SHARE * self._deadline.remaining())
        for owner in owners:
            owner._aborts_waiters_at = min(owner._aborts_waiters_at, limit)
        return self._has_waited_too_long() or any(monotonic() >= owner._aborts_waiters_at for owner in owners)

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
        self._log("error", _TAKEN_OVER)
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
            self._aborts_waiters_at = math.inf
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
