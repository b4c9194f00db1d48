"""Decides whether a block of ``outbox.transaction()`` repeats an earlier one, by comparing all of its events.

A request stages a claim, and then its photos. If the claim's ``stage`` raised `AlreadyStaged`, a repeat with one more
photo would be answered as accepted, and the photo lost.

So a repeat only forbids the commit, and the block runs on. It ends with `AlreadyStaged` if every event with an ID is
stored as it is, and with `Conflict` if only some are. A handler's ``tx`` can't work like this, because a handler
catches `AlreadyStaged` to skip some writes, and commits the others.

An application's error isn't turned into a verdict, because the block may not have reached its new events. The exception
is an error after ``check_repeat``, which follows the last event: see `check_after_error`.

Tested in tests/stores/test_repeated_requests.py.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from claim_check.errors import AlreadyStaged, Conflict, Unavailable
from claim_check.handler.unit_of_work import UnitOfWork
from claim_check.messages.payload_kinds import Claim
from claim_check.outbox.adding import Adding, Entry, Staged, StagedSoFar, staged_as
from claim_check.outbox.causes import Cause
from claim_check.outbox.rows import OutboxRow, StagingStore, other_content, stored_under
from claim_check.publish.preparation import Prepared

_REPEATED: Final = (
    "message {}: is already in the outbox, as is every event in this transaction, so nothing was written. "
    "Fix: catch AlreadyStaged outside the with block, and answer as you did the first time"
)
_PARTLY_REPEATED: Final = (
    "message {} was staged before, but {} in the same transaction wasn't, so nothing was written. Fix: if the request "
    "has changed, send what's new in a request of its own. Take every ID from the request, and give unrelated events "
    "their own transactions"
)


@dataclass(slots=True, kw_only=True)
class _Compared:
    """An event, and the row that an earlier transaction stored for it, as far as that's known."""

    store: StagingStore
    keys: Sequence[str]
    name: str
    fingerprint: str
    is_read: bool
    stored: OutboxRow | None = None


class Request(StagedSoFar):
    """What a block of ``outbox.transaction()`` has staged so far.

    Attributes:
        first_event: Its first event with an ID, which is the cause of the later ones. See `outbox.causes`.
        is_repeat: Whether one of its events is known to be stored, so that the transaction won't commit.
        is_checked: Whether the block has asked for its verdict, which a later event would make wrong.
        has_passed_check: Whether that check has found no repeat.
    """

    def __init__(self) -> None:
        super().__init__()
        self.first_event: Cause | None = None
        self.is_repeat = False
        self.is_checked = False
        self.has_passed_check = False
        self._events: list[_Compared] = []

    def note(self, event: _Compared) -> None:
        self._events.append(event)
        if event.stored is not None:
            self.is_repeat = True

    def verdict(self, *, after_failure: bool) -> AlreadyStaged | Conflict | Unavailable | None:
        """Return the error that the block ends with if it's a repeat, or else None.

        Pass ``after_failure`` if the block or its commit has failed, perhaps because a rival has committed the same
        events since they were read.
        """
        self._read(one for one in self._events if after_failure or not one.is_read)
        if not self.is_repeat:
            return None
        self._read(self._events)  # a rival may have committed between two reads, or during one
        stored = [(one, one.stored) for one in self._events if one.stored is not None]
        if not stored:
            return Unavailable("a rival's event was deleted during staging; repeat the whole transaction")
        for one, row in stored:
            if row.fingerprint != one.fingerprint:
                return other_content(row)
        first = stored[0][1].message_id
        if new := next((one for one in self._events if one.stored is None), None):
            return Conflict(_PARTLY_REPEATED.format(first, new.name))
        return AlreadyStaged(_REPEATED.format(first))

    def _read(self, events: Iterable[_Compared]) -> None:
        """Look for the rows that haven't been found yet, with one read for each outbox."""
        missing: dict[int, list[_Compared]] = defaultdict(list)
        for one in events:
            if one.keys and one.stored is None:
                missing[id(one.store)].append(one)
        for wanted in missing.values():
            rows = wanted[0].store.rows([key for one in wanted for key in one.keys])
            for one in wanted:
                one.is_read = True
                one.stored = stored_under(one.keys, rows)
            self.is_repeat |= bool(rows)


class AddingToRequest(Adding):
    """One call's work in ``outbox.transaction()``, where a repeat raises nothing and uploads nothing."""

    so_far: Request

    def _look_for_repeat(self, entry: Entry) -> None:
        """Read the event's row only if that's needed now. `Request` reads the others together, when the block ends."""
        if self.store.takes_locks or entry.event.message_id is None:  # `Staged` would need the stored row's ID
            self._stored(entry)

    def _may_upload(self, entry: Entry) -> bool:
        return self._stored(entry) is None and not self._is_repeat()

    def _is_repeat(self) -> bool:
        """Whether one of the transaction's events is known to be stored, including any of this call's."""
        if self._rows:
            self.so_far.is_repeat = True  # events are skipped from now on, so it mustn't commit even if the row goes
        return self.so_far.is_repeat

    def _result_and_row(self, entry: Entry, prepared: Prepared) -> tuple[Staged, OutboxRow | None]:
        if self._is_repeat():
            return self._skip(entry, prepared, stored_under(entry.keys, self._rows or {})), None
        row = self.row_of(entry.event, prepared)
        return staged_as(row, prepared), row

    def _skip(self, entry: Entry, prepared: Prepared, stored: OutboxRow | None) -> Staged:
        """Note an event of a transaction that won't commit, and return its stored ID and object.

        A row doesn't say whether its object is compressed, but the claim opens either way.
        """
        envelope = prepared.envelope
        self._note(entry, envelope.message_id, envelope.fingerprint, stored)
        payload = prepared.payload
        if isinstance(payload, Claim) and stored and stored.payload_bucket and stored.payload_key:
            payload = replace(
                payload, bucket=stored.payload_bucket, key=stored.payload_key, version_id=stored.payload_version
            )
        return Staged(
            message_id=stored.message_id if stored else envelope.message_id,
            idempotency_key=envelope.idempotency_key,
            destination=self.destination,
            payload=payload,
        )

    def _meet_repeat(self, entry: Entry, row: OutboxRow, error: AlreadyStaged | Conflict) -> None:  # noqa: ARG002 - the end decides
        """Note an event that a rival has committed since the read."""
        self.so_far.is_repeat = True
        self._note(entry, row.message_id, row.fingerprint, None)

    def _must_be_unique(self, entry: Entry) -> bool:
        return bool(entry.keys)

    def _note_added(self, entry: Entry, row: OutboxRow) -> None:
        super()._note_added(entry, row)
        self._note(entry, row.message_id, row.fingerprint, None)

    def _note(self, entry: Entry, message_id: str, fingerprint: str, stored: OutboxRow | None) -> None:
        """An event that has neither an ID nor a cause has no keys, and so counts as new."""
        has_own_id = entry.keys and not entry.is_derived
        self.so_far.note(
            _Compared(
                store=self.store,
                keys=entry.keys,
                name=message_id if has_own_id else f"the {entry.event.event_type} without an ID",
                fingerprint=fingerprint,
                is_read=self._rows is not None,
                stored=stored,
            )
        )


def staged_so_far(unit: UnitOfWork | None) -> StagedSoFar:
    """Return the outbox's one attachment on a transaction. In an application's own, nothing outlasts a call."""
    if unit is None:
        return StagedSoFar()
    return unit.attachment(Request if unit.is_standalone else StagedSoFar)


def check_before_commit(unit: UnitOfWork) -> None:
    """Raise if a block has swallowed an error that left something out, or if it's a repeat."""
    unit.check_refusals()
    unit.outages.check(can_repeat=False)
    if error := unit.attachment(Request).verdict(after_failure=False):
        unit.check_statements()  # the block may have left out the events after a failed one
        raise error


def check_after_error(unit: UnitOfWork, error: Exception) -> None:
    """Raise the verdict if a rival has committed a block's events since ``check_repeat``, as DynamoDB lets it.

    The block may have read the rival's writes, so its ``error`` could be "insufficient funds" for its own payment.
    """
    request = unit.attachment(Request)
    has_all_events = request.has_passed_check and unit.first_refusal is None
    if has_all_events and (verdict := request.verdict(after_failure=True)):
        raise verdict from error
