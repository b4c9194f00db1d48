"""Lets a load skip outbox events that were already staged, provided that the load writes nothing but events.

An event that is already in the outbox suggests that the same work was done before. Skipping the event is harmless, but
the handler's other writes would repeat that work. So skipping isn't allowed if the handler writes other data, whether
in a batch or after the last batch.

A load can span several attempts, so a flag in the inbox row tells later attempts that only events have been written so
far. The flag is appended to the load's saved position when the first event is committed. A load that stages no events
never gets the flag, so its position keeps the usual format.

A missing flag can mean that the load wrote other data, or that it has written nothing yet. A later attempt can't tell
which, so it assumes that other data was written.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, NamedTuple

from claim_check.errors import AlreadyStaged
from claim_check.handler.commit_checks import duplicate_with_other_writes

if TYPE_CHECKING:
    from claim_check.handler.transaction import BaseTransaction

_MARK: Final = "+"
_TYPE_HASH_LENGTH: Final = 8


class Duplicate(NamedTuple):
    """A load's first item that staged a duplicate event of one type, without catching `AlreadyStaged`."""

    type_hash: str
    item_index: int


class StagedOnly(NamedTuple):
    """The state of a handler whose ``tx.load`` calls have written only outbox events so far.

    For such a handler, the library may catch an unhandled `AlreadyStaged` and skip the duplicate event. The events must
    have explicit IDs. Once a load writes anything else, the state becomes None.

    Attributes:
        has_events: Whether the loads have committed any events.
        duplicates: The first skipped duplicate of each event type. Types are tracked separately, because a later
            version of the handler may catch the error for only some types.
    """

    has_events: bool
    duplicates: tuple[Duplicate, ...] = ()


NOTHING_WRITTEN: Final = StagedOnly(has_events=False)


def with_state(text: str, state: StagedOnly | None) -> str:
    """Append ``+`` and the skipped duplicates to the digest's last hash, if the load has committed only events."""
    if state is None or not state.has_events:
        return text
    return text + _MARK + ",".join(f"{type_hash}-{index}" for type_hash, index in state.duplicates)


def without_state(stored: str) -> tuple[str, StagedOnly | None]:
    """Reverse `with_state`. The state is None if the hash has no suffix."""
    text, mark, listed = stored.partition(_MARK)
    if not mark:
        return text, None
    pairs = (entry.split("-") for entry in listed.split(",") if entry)
    duplicates = tuple(Duplicate(type_hash, int(index)) for type_hash, index in pairs)
    return text, StagedOnly(has_events=True, duplicates=duplicates)


def state_after(state: StagedOnly | None, batch: BaseTransaction, *, first_index: int, items: int) -> StagedOnly | None:
    """Return a load's state after a batch, or None once it has written anything but events with explicit IDs.

    Raise `AlreadyStaged` if the load has both skipped a duplicate and written other data. Raise it too if a batch of
    several items has the first duplicate of an event type, so that the caller splits the batch to find the item.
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
    """Forget an item's duplicate if a ``trial``, which is never committed, shows that ``apply`` now catches it."""
    if trial._uncaught_duplicates or not trial._has_done_work:  # noqa: SLF001 - private to hide it from handlers
        return state
    return state._replace(duplicates=tuple(one for one in state.duplicates if one.item_index != item_index))


def has_duplicate(state: StagedOnly | None) -> bool:
    """Whether a load has skipped an outbox event in a committed batch, because the event was already staged."""
    return state is not None and bool(state.duplicates)


def _hash(event_type: str) -> str:
    return hashlib.sha256(event_type.encode()).hexdigest()[:_TYPE_HASH_LENGTH]
