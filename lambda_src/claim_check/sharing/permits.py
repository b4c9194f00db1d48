"""Shares a process's memory and temporary storage among the messages that it's handling.

A message reserves space when its handler needs it, and keeps it until the attempt ends. If there isn't enough, the
message waits for another to finish. If every message that holds a reservation is waiting for more, one of them breaks
the deadlock by releasing its reservation and restarting its handler.

A message's `Permit` also carries whatever else it holds during an attempt: its turn, its paths, and its download note.
"""

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Final

from claim_check.errors import NoTurn, PayloadTooLarge
from claim_check.payloads.download_note import DownloadNote, delete_leftovers
from claim_check.payloads.room import Amount, Room, StartOver
from claim_check.per_process import PerProcess
from claim_check.runtime import Deadline, blocking_call
from claim_check.sharing import allocator
from claim_check.sharing.paths import ReservedPaths
from claim_check.sharing.turns import Line, TryLock, Turn
from claim_check.spec.limits import FUNCTION_BASE_MEMORY_MIB, MAX_READ_AHEAD_BYTES, MIB
lazy from claim_check.settings import ConsumerSettings, IngestSettings

current_permit: Final[ContextVar[Permit]] = ContextVar("current_permit")
"""The permit of the message that's being handled."""

unfinished_groups: Final[ContextVar[Callable[[], int]]] = ContextVar("unfinished_groups")
"""Counts the ordering groups of a Lambda batch that are running or still to run. A worker has no such end."""

_NOTHING: Final = Amount()

_READ_AHEAD_SHARE: Final = 5

_MAX_WAIT_SECONDS: Final = 300
"""The longest wait for space or a path. Half the remaining time is a further limit, to leave time for the handler."""

_POLL_SECONDS: Final = 0.25
"""How often a waiting thread checks the deadlines, because nothing notifies it when one expires."""

_COLLECT_FROM_BYTES: Final = 32 * MIB

_REUSED_PAYLOAD_BYTES: Final = 4 * MIB
"""With one message at a time, glibc may keep the memory of a payload up to this size, so that the next can reuse it."""

_REUSED_COPIES: Final = 3
"""Reading such a payload fills this many buffers of its size: the downloaded pieces, the bytes, and the text."""


def read_ahead_bytes(settings: ConsumerSettings) -> int:
    """Return how much memory to use for downloading ahead of the handler, out of what payloads don't need."""
    promised = 0.0
    if settings.payload_access == "memory":
        promised = settings.concurrency * settings.max_payload_bytes * settings.expansion
    return min(MAX_READ_AHEAD_BYTES, max(0, int(settings.memory_budget_bytes - promised)) // _READ_AHEAD_SHARE)


class _Usage:
    """The memory and disk space that one process's threads have reserved, and the space that they're waiting for."""

    def __init__(self) -> None:
        self.held: dict[Permit, Amount] = {}
        self.waiting: dict[Permit, Amount] = {}
        """The pending requests, in order of arrival."""
        self.changed = threading.Condition()


class Permits:
    """The memory and temporary storage that one process can use for payloads.

    Attributes:
        total: The most that all messages together can reserve.
        line: Where the process's messages wait for their turn after a conflict.
    """

    def __init__(
        self, settings: ConsumerSettings | IngestSettings, *, read_ahead: int = 0, try_lock: TryLock | None = None
    ) -> None:
        self.settings = settings
        self.total = Amount(settings.memory_budget_bytes - read_ahead, settings.temp_budget_bytes)
        self.line = PerProcess(lambda: Line(try_lock, has_one_message=settings.concurrency == 1))
        self._retained = allocator.RetainedMemory() if settings.one_message else None
        self._usage = PerProcess(_Usage)

    @property
    def _held(self) -> dict[Permit, Amount]:
        return self._usage.get().held

    @property
    def _waiting(self) -> dict[Permit, Amount]:
        return self._usage.get().waiting

    @property
    def _changed(self) -> threading.Condition:
        return self._usage.get().changed

    @contextmanager
    def hold(self, content_length: int, deadline: Deadline) -> Iterator[Permit | None]:
        """Reserve a message's initial space, and release all of it at the end. Yield None if time runs out first."""
        delete_leftovers()
        advance = self.need(content_length)
        permit = Permit(self, deadline, advance, content_length=content_length)
        token = current_permit.set(permit)
        try:
            if advance == _NOTHING or self.wait(permit, advance, seconds=deadline.remaining()):
                yield permit
            else:
                yield None
        finally:
            current_permit.reset(token)
            permit.downloads.clear()
            with self._changed:
                permit.has_ended = True
            if permit.reserved_paths is not None:
                permit.reserved_paths.close()
            self.release(permit)

    def paths_of(self, permit: Permit) -> ReservedPaths:
        """Return a message's locks on paths, which are created for its first download."""
        with self._changed:
            if permit.reserved_paths is None:
                longest_wait = partial(_longest_wait, permit.deadline)
                permit.reserved_paths = ReservedPaths(
                    permit.turn, permit.log, longest_wait=longest_wait, is_alone=permit.concurrency == 1
                )
                if permit.has_ended:  # this thread has outlived its handler
                    permit.reserved_paths.close()
            return permit.reserved_paths

    def need(self, content_length: int) -> Amount:
        """Return the memory or disk space to reserve before calling the handler."""
        expanded = int(content_length * self.settings.expansion)
        if self.settings.payload_access == "memory":
            return Amount(memory=expanded).at_most(self.total)
        if self.settings.payload_access == "file":
            return Amount(disk=expanded).at_most(self.total)
        return _NOTHING

    def take(self, permit: Permit, need: Amount) -> bool:
        """Change a permit's reservation to ``need`` if that's possible without waiting. Return True on success."""
        with self._changed:
            if permit.has_ended:  # this thread has outlived its handler, so nothing would release the space
                raise StartOver
            if not self._is_free(permit, need):
                return False
            if self._retained and need.memory >= _COLLECT_FROM_BYTES:
                self._retained.note_size()
            self._held[permit] = need
            self._changed.notify_all()
            return True

    def wait(self, permit: Permit, need: Amount, *, seconds: float) -> bool:
        """Wait to change a permit's reservation to ``need``. Return False if time runs out.

        Raise `StartOver` if waiting would deadlock, because every message that holds space is waiting for more.
        """
        ends_at = time.monotonic() + seconds
        with self._changed:
            self._waiting[permit] = need
            try:
                while not self.take(permit, need):
                    if self._is_deadlocked(permit):
                        raise StartOver
                    left = min(ends_at - time.monotonic(), permit.deadline.remaining())
                    if left <= 0:
                        return False
                    self._changed.wait(min(left, _POLL_SECONDS))
                return True
            finally:
                del self._waiting[permit]
                self._changed.notify_all()

    def release(self, permit: Permit) -> None:
        if permit not in self._held:
            return
        if self._held[permit].memory >= _COLLECT_FROM_BYTES:
            if self._retained:
                self._retained.return_if_large(reusable=permit.reusable_memory)
            else:
                allocator.return_unused_memory()
        with self._changed:
            del self._held[permit]
            self._changed.notify_all()

    def _is_free(self, permit: Permit, need: Amount) -> bool:
        own = self._held.get(permit, _NOTHING)
        others = [amount for holder, amount in self._holders().items() if holder is not permit]
        if own == _NOTHING:  # current holders skip the line, because the waiters may be waiting for them
            others += self._waiting_before(permit)
        memory_left = self.total.memory - sum(amount.memory for amount in others)
        disk_left = self.total.disk - sum(amount.disk for amount in others)
        return need.memory <= max(own.memory, memory_left) and need.disk <= max(own.disk, disk_left)

    def _is_deadlocked(self, permit: Permit) -> bool:
        holders = self._holders()
        return permit in holders and all(
            holder in self._waiting and not self._is_free(holder, self._waiting[holder]) for holder in holders
        )

    def _holders(self) -> dict[Permit, Amount]:
        """Return the reservations of messages that aren't overdue, so that a hung handler can't block later ones."""
        return {
            permit: amount
            for permit, amount in self._held.items()
            if amount != _NOTHING and permit.deadline.remaining() > 0
        }

    def _waiting_before(self, permit: Permit) -> Iterator[Amount]:
        for waiting, need in self._waiting.items():
            if waiting is permit:
                return
            yield need


class Permit(Room):
    """One message's reservation of memory and temporary storage.

    Attributes:
        deadline: When the message's handler must stop.
        has_ended: Whether the attempt is over.
        spool_first: Whether to copy the payload to a temporary file before calling the handler.
        may_batch: Whether the message's items can share a call of a `batched` function with those of others.
        turn: The message's place in `Permits.line`.
        log: Logs a line about the message, given a level and a string.
        reserved_paths: The paths that the message has downloaded its payload to, or None before its first download.
        downloads: Which of those files to delete if the process dies.
        reusable_memory: How many bytes of freed buffers the process may keep for its next message.
    """

    def __init__(self, permits: Permits, deadline: Deadline, advance: Amount, *, content_length: int = 0) -> None:
        self.deadline = deadline
        self.concurrency = permits.settings.concurrency
        self.unshared_memory = permits.settings.memory_budget_bytes if permits.settings.one_message else 0
        self.has_ended = False
        self.spool_first = False
        self.may_batch = False
        self.turn = Turn(permits.line.get(), deadline)
        self.log: Callable[..., None] = lambda *_: None
        self.reserved_paths: ReservedPaths | None = None
        self.downloads: DownloadNote = DownloadNote()
        is_reused = permits.settings.one_message and content_length <= _REUSED_PAYLOAD_BYTES
        self.reusable_memory = _REUSED_COPIES * content_length if is_reused else 0
        self._permits = permits
        self._least = advance
        self._wanted = advance
        self._in_use = False

    @property
    def paths(self) -> ReservedPaths:
        return self._permits.paths_of(self)

    def check(self, need: Amount, *, is_minimum: bool = False) -> None:
        """Raise `PayloadTooLarge` if ``need`` exceeds the memory or disk budget.

        The memory check is skipped if the ``payload_access`` setting is ``"memory"``. In that mode, memory is reserved
        for each payload up front, based on its size and the ``expansion`` setting rather than on ``need``.
        """
        settings = self._permits.settings
        if need.memory > settings.memory_budget_bytes and settings.payload_access != "memory":
            needed = f"{_mib(need.memory)} MiB of memory"
            fix = "raise memory_size_mib"
            if is_minimum:
                needed += " or several times that, depending on its content"
            else:
                fix += f" to {_mib(need.memory) + FUNCTION_BASE_MEMORY_MIB} or more"
            raise PayloadTooLarge(
                f"payload: needs {needed}, but only {settings.memory_budget_bytes // MIB} MiB are available for "
                f"payloads. Fix: {fix} (outside Lambda: {settings.variable('memory_budget_bytes')}), or stream it "
                "with open(). For JSON, use a streaming parser such as ijson"
            )
        if need.disk > settings.temp_budget_bytes:
            raise PayloadTooLarge(
                f"payload: needs a temporary file of {_mib(need.disk)} MiB, because it is not read in one pass or "
                f"is read during an SQL transaction, but only {settings.temp_budget_bytes // MIB} MiB are available "
                "for payloads. Fix: raise ephemeral_storage (outside Lambda: "
                f"{settings.variable('temp_budget_bytes')})"
            )

    def hold(self, need: Amount, *, before_waiting: Callable[[], None]) -> None:
        if need.memory and not self.reusable_memory:
            allocator.unmap_large_blocks()
        need = need.at_least(self._least).at_most(self._permits.total)
        self._wanted = self._wanted.at_least(need)
        if not self._permits.take(self, need):
            before_waiting()
            if not self._in_use:
                self._permits.release(self)  # let others use the unused initial reservation meanwhile
            self._wait_for(need)
        self._in_use = True

    def start_over(self) -> None:
        """Release this message's space and paths, then wait to reserve as much as its handler needed at peak."""
        self._permits.release(self)
        if self.reserved_paths is not None:
            self.reserved_paths.start_over()
        self._least = self._wanted
        self._wait_for(self._wanted)
        self._in_use = True

    def _wait_for(self, need: Amount) -> None:
        self.turn.leave()  # the messages that hold the space may be waiting for the turn
        with blocking_call():
            has_room = self._permits.wait(self, need, seconds=_longest_wait(self.deadline))
        if not has_room:
            raise NoTurn(
                "other messages used the memory or the temporary storage for too long; this one will be "
                "redelivered. Fix: raise memory_size_mib or ephemeral_storage, or lower batch_size"
            )


def _longest_wait(deadline: Deadline) -> float:
    return min(_MAX_WAIT_SECONDS, deadline.remaining() / 2)


def _mib(size: int) -> int:
    return math.ceil(size / MIB)
