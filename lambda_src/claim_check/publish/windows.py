"""Reads a generator's events in windows (chunks), so that a batch holds only some of their payloads at a time."""

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final

from claim_check.errors import ClaimCheckError
from claim_check.messages.event import Event
from claim_check.payloads.handover import Handover, failure_of
from claim_check.payloads.source import Readable
from claim_check.publish.reused_files import require_own_content
from claim_check.spec.limits import MIB

WINDOW_BYTES: Final = 32 * MIB
"""A window ends once it holds this many bytes of payloads."""

WINDOW_EVENTS: Final = 1000

type Window = list[tuple[Event, Readable | ClaimCheckError]]
"""A list of events, each paired with its payload or with the error from reading it."""


def next_window(events: Iterator[Event], cleanup: ExitStack, *, max_bytes: int) -> Window:
    """Return the next window, which is empty at the end. Publish it and close ``cleanup`` before the next call."""
    window: Window = []
    cleanup.callback(window.clear)
    handover = Handover(cleanup, max_bytes=max_bytes)
    for event in events:
        payload = event.payload
        try:
            require_own_content(event)
            window.append((event, handover.take(payload)))
        except Exception as error:  # noqa: BLE001 - see `failure_of`
            window.append((event, failure_of(error)))
        if handover.is_borrowing or handover.held_bytes >= WINDOW_BYTES or len(window) == WINDOW_EVENTS:
            break
    return window
