"""Lets a load skip outbox events that were already staged, provided that the load writes nothing but events.

If the handler also wrote other data, in a batch or after the last batch, that data could be applied twice.

A load can span several attempts, so a flag in the inbox row tells later attempts that only events have been written so
far. The flag is appended to the load's saved position when the first event is committed. A load that stages no events
never gets the flag, so its position keeps the usual format. An attempt that resumes a load without the flag assumes
that other data was written, even if the load just hadn't reached its first event.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, NamedTuple

from claim_check.consume.commit_checks import duplicate_with_other_writes
from claim_check.errors import AlreadyStaged

if TYPE_CHECKING:
    from claim_check.consume.handler_transaction import BaseTransaction

_MARK: Final = "+"
_TYPE_HASH_LENGTH: Final = 8


class Duplicate(NamedTuple):
    """Records which item of a load was the first to produce a duplicate outbox event of a given type.

    Staging a duplicate event raises `AlreadyStaged`. If the handler doesn't catch that error, the library catches it,
    skips the event, and records the item. If the handler catches the error, nothing is recorded.
    """

    type_hash: str
    item_index: int


class StagedOnly(NamedTuple):
    """The state of a handler's loads while they have committed nothing but outbox events with explicit IDs.

    Such loads can tolerate duplicate events. If the handler doesn't catch `AlreadyStaged`, the library catches the
    error and skips the event. For loads that have other writes, None is used in place of this state.

    Attributes:
        has_events: Whether the loads have committed any events.
        duplicates: For each event type, the first item whose event the library skipped. Types are tracked separately,
            because a later version of the handler may catch the error for only some types.
    """

    has_events: bool
    duplicates: tuple[Duplicate, ...] = ()


NOTHING_WRITTEN: Final = StagedOnly(has_events=False)


def with_state(text: str, state: StagedOnly | None) -> str:
    """Append a `StagedOnly` value to ``text``, so that the value can be stored in the inbox row.

    ``text`` is the last of the dot-separated hashes in `Position.digest`. It's returned unchanged if ``state`` is None
    or has no events.
    """
    if state is None or not state.has_events:
        return text
    return text + _MARK + ",".join(f"{type_hash}-{index}" for type_hash, index in state.duplicates)


def without_state(stored: str) -> tuple[str, StagedOnly | None]:
    """Split a string built by `with_state` into the original text and the appended `StagedOnly` value, if any."""
    text, mark, listed = stored.partition(_MARK)
    if not mark:
        return text, None
    pairs = (entry.split("-") for entry in listed.split(",") if entry)
    duplicates = tuple(Duplicate(type_hash, int(index)) for type_hash, index in pairs)
    return text, StagedOnly(has_events=True, duplicates=duplicates)


def state_after(state: StagedOnly | None, batch: BaseTransaction, *, first_index: int, items: int) -> StagedOnly | None:
    """Return the state to save with a batch, which says whether the handler has written only outbox events so far.

    The result is ``state``, updated with the batch's events and skipped duplicates. The result is None if this batch or
    an earlier batch has *other writes*, meaning anything except outbox events with explicit IDs.

    Raises:
        AlreadyStaged: The handler has other writes, and also a duplicate event that would have to be skipped. The error
            is also raised if a batch of several items contains the first duplicate of an event type. The caller then
            splits the batch to find the item responsible.
    """
    event_types = sorted(batch._uncaught_duplicates)  # noqa: SLF001 - private to hide it from handlers
    if state is None or batch._writes_more_than_events():  # noqa: SLF001 - private to hide it from handlers
        if event_types or has_duplicate(state):
            raise duplicate_with_other_writes(min(event_types, default=None))
        return None
    known = {duplicate.type_hash for duplicate in state.duplicates}
    new = [Duplicate(type_hash, first_index) for type_hash in map(_hash, event_types) if type_hash not in known]
    if new and items > 1:
        raise AlreadyStaged
    has_events = state.has_events or bool(new) or batch._has_writes()  # noqa: SLF001 - private to hide it from handlers
    return StagedOnly(has_events, (*state.duplicates, *new))


def state_after_trial(state: StagedOnly, trial: BaseTransaction, item_index: int) -> StagedOnly:
    """Return ``state`` without an item's recorded duplicates, if the handler has been fixed to catch `AlreadyStaged`.

    An earlier attempt recorded the item because the handler didn't catch that error. A fixed handler may have been
    deployed since then. To find out, the caller has applied the item again in ``trial``, a transaction that is never
    committed.
    """
    if trial._uncaught_duplicates or not trial._has_done_work:  # noqa: SLF001 - private to hide it from handlers
        return state
    return state._replace(duplicates=tuple(one for one in state.duplicates if one.item_index != item_index))


def has_duplicate(state: StagedOnly | None) -> bool:
    """Whether a load has skipped an outbox event in a committed batch, because the event was already staged."""
    return state is not None and bool(state.duplicates)


def _hash(event_type: str) -> str:
    return hashlib.sha256(event_type.encode()).hexdigest()[:_TYPE_HASH_LENGTH]
