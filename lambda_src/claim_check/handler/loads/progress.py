"""How far a handler's loads (``tx.load``) have got in one call of the handler, and how they end that call."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from claim_check.errors import InvalidPayload, InvalidSetting, WorkerStopped
from claim_check.handler.call_loop import CallLoop, Paused
from claim_check.handler.outages import is_interruption
from claim_check.inbox.rows import Position
from claim_check.inbox.store import WriteRefused
from claim_check.runtime import Deadline
from claim_check.spec.stored_formats import is_of_load
from claim_check.telemetry.message_log import MessageLog

PAUSE_SECONDS: Final = 2.0
"""A load pauses when the time left is less than this plus twice the duration of its slowest batch."""

SKIP_FIX: Final = "or complete the event as it is with claim-check inbox skip"

START_OVER: Final = "follow docs/operate/recovery.md#start-a-load-over, which says what to undo"
"""Only a link, because the safe steps depend on staged events, on what the handler reads, and on other consumers."""

START_FILE_OVER: Final = f"{START_OVER}, and whether to upload the file under another name"

_REPLACEMENT_DIFFERS: Final = (
    "the new file does not begin with the {:,} items that are already committed, so none of it was loaded. "
    "Fix: supply a file that changes only later items, with claim-check dlq replace, or by another upload if "
    'load_from has once_per="name". If an earlier replacement committed items, start from that file. Earlier rows '
    f"that were rejected must stay rejected. To start over, {START_OVER}"
)
_BEGUN_AS_LOOP: Final = (
    "this load was started with tx.resumable(), and its {:,} committed items cannot be verified, so the handler "
    "wasn't called. Fix: deploy the previous handler with claim-check-sqs 0.21 until the load has finished, and "
    f"redrive the message if it's dead-lettered; {SKIP_FIX}. To start over, {START_OVER}"
)


class _Loads(Protocol):
    def finish(self, error: Exception | None) -> Position:
        """Check the state that the handler left its loads in, and return their position, including skipped items."""


@dataclass(kw_only=True, slots=True)
class Progress:
    """The state of one call's loads, and the attempt's callbacks that commit them. It's built on first use.

    Attributes:
        start: The position that was committed before this call.
        calls: The loop that calls the handler, with its turn and runtime.
        verify: Verifies the payload, and re-raises the error of any read that failed.
        content_id: Returns an ID for the payload's content, once it's verified.
        transaction: Opens another transaction in the inbox's database.
        advance: Commits writes together with a position. Returns None, unless a write was refused.
        is_replacement: Whether ``start`` may have been committed from a file that has since been replaced.
        has_failed_before: Whether the previous call failed. If so, a load starts with small batches, to commit as much
            as it can before failing again.
        committed: The position that is committed now.
        loads: Runs the handler's ``tx.load`` calls. It's None until the first one.
        place: A label for the items being processed, such as ``item 7``, for use in error reports.
        failure: The error that ended a load. The call fails even if the handler catches it.
    """

    start: Position
    calls: CallLoop
    log: MessageLog
    verify: Callable[[], None]
    content_id: Callable[[], str]
    transaction: Callable[[], AbstractContextManager[Any]]
    advance: Callable[[Any, Position], WriteRefused | None]
    is_replacement: bool
    has_failed_before: bool
    committed: Position = field(init=False)
    loads: _Loads | None = field(default=None, init=False)
    place: str | None = field(default=None, init=False)
    failure: Exception | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        self.committed = self.start

    @property
    def deadline(self) -> Deadline:
        return self.calls.turn.deadline

    @property
    def has_advanced(self) -> bool:
        """Whether this call has committed any items."""
        return self.committed != self.start

    def check_start(self) -> None:
        if not is_of_load(self.start):
            raise InvalidSetting(_BEGUN_AS_LOOP.format(self.start.items))

    def finish(self, error: Exception | None) -> None:
        """Raise if a load failed and the handler caught that, or if it loaded less than earlier attempts committed.

        The handler may raise an ``error`` of its own in place of a load's.
        """
        reached = Position() if self.loads is None else self.loads.finish(error)
        if self.failure is not None and (error is None or is_interruption(self.failure)):
            raise self.failure
        if error is None and (reached.loops < self.start.loops or reached.items < self.start.items):
            raise self.other_items(
                f"an earlier attempt committed {self.start.items:,} items of a load, but the handler returned after "
                f"{reached.items:,}. Fix: load the same items in each attempt, {SKIP_FIX}"
            )

    def other_items(self, text: str) -> Exception:
        """Build the error for items that differ from those that an earlier attempt committed.

        It's permanent only if the payload was replaced. Otherwise, redeploying the previous handler or library may
        help.
        """
        self.place = None
        if self.is_replacement:
            return InvalidPayload(_REPLACEMENT_DIFFERS.format(self.start.items))
        return InvalidSetting(text)

    def commit(self, writes: object, position: Position) -> WriteRefused | None:
        """Commit writes together with the load's ``position``. Return None, unless a write was refused."""
        self.verify()
        refused = self.advance(writes, position)
        if refused is None:
            self.committed = position
        return refused

    def is_time_to_pause(self, slowest_seconds: float) -> bool:
        """Whether the worker is stopping, or another batch might not finish before the deadline."""
        return self.deadline.stopping or self.deadline.remaining() < PAUSE_SECONDS + 2 * slowest_seconds

    def pause(self) -> None:
        """Raise `Paused` between batches, so that the next delivery can resume the load.

        A pause uses no attempt, so a call that has committed nothing could pause forever. Such a call goes on instead,
        unless the worker is stopping or the deadline has passed.
        """
        if self.has_advanced:
            raise Paused(f"resumes after item {self.committed.items}")
        if self.deadline.stopping:
            raise WorkerStopped
        self.deadline.check()
