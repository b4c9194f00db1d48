"""Decides what happens when a handler stages an event that is already in the outbox with the same content.

``outbox.stage`` raises `AlreadyStaged`, so that the handler can leave out the writes that belong to that event. If the
handler doesn't catch the error, the handler is called again, and ``stage`` then returns without adding the event. The
second call shows whether the handler makes any other writes. If it does, the message is dead-lettered: committing those
writes could apply them twice, and dropping them could lose them. For loads, see `loads.staged_only`.
"""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Hashable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from claim_check.errors import AlreadyStaged

if TYPE_CHECKING:
    from claim_check.telemetry import Telemetry

_WARNING: Final = "an event of type {} is already in the outbox, so it is not sent again"


class StagedAgain(AlreadyStaged):
    """An `AlreadyStaged` error raised in a handler's own transaction, before anything in it is committed."""

    event_type: str
    place: Hashable
    """The call site that staged the event. See `DuplicateEvents.place_of`."""


class DuplicateEvents:
    """Tracks the duplicate outbox events that a handler stages during one attempt.

    Attributes:
        transaction: The transaction most recently passed to the handler, or to a load's ``apply`` function.
        has_loaded_nothing: Whether ``tx.load`` has committed batches in this attempt, and none of them contained any
            writes. If so, the load may still skip duplicate events when the handler is called again. A load that has
            written anything besides outbox events may not skip duplicates.
    """

    def __init__(self, telemetry: Telemetry, log_fields: Mapping[str, str | float | None]) -> None:
        self._telemetry = telemetry
        self._log_fields = log_fields
        self.transaction: object = None
        self.has_loaded_nothing = False
        self._uncaught: set[Hashable] = set()

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Set the ``current_duplicates`` context variable to this object while the ``with`` block runs the handler."""
        token = current_duplicates.set(self)
        try:
            yield
        finally:
            current_duplicates.reset(token)

    @staticmethod
    def place_of(event_type: str) -> Hashable:
        """Identify the code that is staging an event, by the event type and the application's stack frames.

        After an uncaught `AlreadyStaged`, the handler is called again, and duplicates from the same call site are
        skipped. If duplicates were tracked by event instead, a loop that stages 100 duplicates would need 100 extra
        handler calls.
        """
        frames = traceback.walk_stack(inspect.currentframe())
        lines = [
            (frame.f_code, line)
            for frame, line in frames
            if not frame.f_globals.get("__name__", "").startswith("claim_check.")
        ]
        return (event_type, *lines)

    def is_uncaught(self, event_type: str) -> bool:
        """Whether the handler has already failed to catch `AlreadyStaged` for this event type at this call site."""
        return bool(self._uncaught) and self.place_of(event_type) in self._uncaught

    def calls_again(self, duplicate: StagedAgain) -> bool:
        """Record the call site that staged a duplicate event, and return whether to rerun the handler.

        When the handler runs again, ``outbox.stage`` skips duplicates from the recorded call sites instead of raising
        `AlreadyStaged`. So running the handler again helps only if the call site is new.
        """
        if duplicate.place in self._uncaught:
            return False
        self._uncaught.add(duplicate.place)
        self._telemetry.count(duplicate.code)
        text = _WARNING.format(duplicate.event_type)
        self._telemetry.log("warning", text, errorCode=duplicate.code, **self._log_fields)
        return True


current_duplicates: Final[ContextVar[DuplicateEvents | None]] = ContextVar("duplicates of an attempt", default=None)
