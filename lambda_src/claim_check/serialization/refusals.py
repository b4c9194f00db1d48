"""Rejects an event that would arrive with the wrong content, in a way that the application can't overlook.

Such an error is a mistake in the program rather than in one row. It's also a ``ValueError``, so a load that skips bad
cells would catch it, and commit every row without its event.
"""

from contextvars import ContextVar
from typing import Final, NoReturn, Protocol

from claim_check.errors import InvalidEvent


class WrongContent(InvalidEvent):
    """An event's payload wouldn't be what its sender meant. The text has no values, so it can be logged."""


class _Unit(Protocol):
    first_refusal: Exception | None
    is_standalone: bool


running_units: Final[ContextVar[tuple[_Unit, ...]]] = ContextVar("running_units", default=())
"""The transactions that `refuse_event` fails. The code that opens one adds it, because this module can't import it."""


def refuse_event(error: InvalidEvent) -> NoReturn:
    """Raise an error, and fail the running transactions even if the application catches it."""
    for unit in running_units.get():
        unit.first_refusal = unit.first_refusal or error
    raise error
