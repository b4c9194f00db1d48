"""Lets a load skip outbox events that were already staged, provided that the load writes nothing but events.

Skipping is safe only if the handler writes nothing else, in any batch or after the last batch, because then nothing is
applied twice. A load can span several attempts, so whether it has written only events is stored with its position. This
state is stored only once an event has been committed, so that the positions of other loads keep their format. A load
that is interrupted before its first event is assumed to have other writes.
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
    """The first item that staged a duplicate event of a given type without catching `AlreadyStaged`."""

    type_hash: str
    item_index: int


class StagedOnly(NamedTuple):
    """The state of a handler's loads while they have committed nothing but outbox events with explicit IDs.

    For loads that have other writes, None is used in place of this state.

    Attributes:
        has_events: Whether the loads have committed any events.
        duplicates: The first duplicate of each event type, since a handler may be fixed for only some types.
    """

    has_events: bool
    duplicates: tuple[Duplicate, ...] = ()


NOTHING_WRITTEN: Final = StagedOnly(has_events=False)


def with_state(text: str, state: StagedOnly | None) -> str:
    """Append the encoded state to one part of a stored digest."""
    if state is None or not state.has_events:
        return text
    return text + _MARK + ",".join(f"{type_hash}-{index}" for type_hash, index in state.duplicates)


def without_state(stored: str) -> tuple[str, StagedOnly | None]:
    """Split the result of `with_state` back into the digest part and the state."""
    text, mark, listed = stored.partition(_MARK)
    if not mark:
        return text, None
    pairs = (entry.split("-") for entry in listed.split(",") if entry)
    duplicates = tuple(Duplicate(type_hash, int(index)) for type_hash, index in pairs)
    return text, StagedOnly(has_events=True, duplicates=duplicates)


def state_after(state: StagedOnly | None, batch: BaseTransaction, *, first_index: int, items: int) -> StagedOnly | None:
    """Return the state that the loads will have once a batch is committed, or None if they have other writes.

    Raises:
        AlreadyStaged: The loads would have both a duplicate event and other writes. Also raised if a batch of several
            items contains the first duplicate of an event type, so that the batch is split to find the item
            responsible.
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
    """Return the state after a committed item was applied again in the uncommitted transaction ``trial``.

    If the handler caught `AlreadyStaged` this time, the duplicates recorded for the item are removed.
    """
    if trial._uncaught_duplicates or not trial._has_done_work:  # noqa: SLF001 - private to hide it from handlers
        return state
    return state._replace(duplicates=tuple(one for one in state.duplicates if one.item_index != item_index))


def has_duplicate(state: StagedOnly | None) -> bool:
    """Whether a committed item skipped a duplicate event."""
    return state is not None and bool(state.duplicates)


def _hash(event_type: str) -> str:
    return hashlib.sha256(event_type.encode()).hexdigest()[:_TYPE_HASH_LENGTH]
