"""Adds the events of one call of ``stage`` or ``stage_many`` to a transaction.

An event is a *repeat* if the outbox already has a row under its ID. `Adding` decides what that means:

==============================================  ==============================================
The repeat                                      Result
==============================================  ==============================================
Has other content                               `Conflict`
Is a handler's, under a derived ID              It's skipped
Is a handler's, in an operator's rerun          It's skipped
Is any other                                    `AlreadyStaged`
==============================================  ==============================================

``outbox.transaction()`` puts that decision off until its block ends. See `outbox.requests`.
"""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from itertools import batched
from typing import Final, NoReturn

from claim_check.errors import AlreadyStaged, Conflict, InvalidEvent, Unavailable
from claim_check.handler.unit_of_work import UnitOfWork, refuse
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.outbox.rows import BulkStagingStore, OutboxRow, StagingStore, staged_before, stored_under
from claim_check.payloads.objects import UploadUnconfirmed
from claim_check.publish.parallel import ParallelCalls
from claim_check.publish.preparation import Prepared
from claim_check.publish.producer import Producer
from claim_check.serialization.models import IncompleteModel
from claim_check.telemetry import Telemetry

_PARTLY_STAGED: Final = (
    "events: {} of {} were staged before, or are listed twice. Fix: if they can repeat separately, call stage() for "
    "each one, in its own 'with suppress(AlreadyStaged):' block"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Staged:
    """The result of staging an event. The event is published once its transaction commits.

    Attributes:
        message_id: The event's ID: the one you set, or the one the outbox generated.
        idempotency_key: The key that consumers use to detect duplicates. It equals ``message_id`` unless you set one.
        destination: The name of the destination that the event will be sent to.
        payload: Where the payload went: an `Inline` (in the message) or a `Claim` (in S3), which you can save in your
            own table.
    """

    message_id: str
    idempotency_key: str
    destination: str
    payload: Inline | Claim = field(repr=False)

    @property
    def claim(self) -> Claim | None:
        """The payload's claim, or None if the payload travels in the message."""
        return self.payload if isinstance(self.payload, Claim) else None


def staged_as(row: OutboxRow, prepared: Prepared) -> Staged:
    return Staged(
        message_id=row.message_id,
        idempotency_key=prepared.envelope.idempotency_key,
        destination=row.destination,
        payload=prepared.payload,
    )


@dataclass(frozen=True, slots=True)
class Entry:
    """An event to add. ``keys`` are those that its row can have, the current form first. Without an ID, it has none."""

    event: Event
    keys: Sequence[str]
    is_derived: bool
    as_passed: object
    """The caller's object. ``event`` is a new copy on each call if it has inherited a field."""


class StagedSoFar:
    """What the outbox remembers about a transaction from one call to the next.

    Attributes:
        added: The table and the key of each added row that must be unique.
    """

    def __init__(self) -> None:
        self.added: set[tuple[str, str]] = set()
        self._reserved: set[tuple[str, str]] = set()
        self._lock = threading.Lock()

    def reserve(self, place: tuple[str, str]) -> bool:
        """Note that a call is adding a row, and return False if one already is."""
        with self._lock:
            is_free = place not in self._reserved
            self._reserved.add(place)
            return is_free

    def release(self, places: set[tuple[str, str]]) -> None:
        with self._lock:
            self._reserved -= places


@dataclass(kw_only=True)
class Adding:
    """One call's work in a handler's transaction, or in an application's own, where ``unit`` is None."""

    entries: Sequence[Entry]
    destination: str
    producer: Producer
    trace_header: str | None
    row_of: Callable[[Event, Prepared], OutboxRow]
    store: StagingStore
    joined: object
    unit: UnitOfWork | None
    so_far: StagedSoFar
    telemetry: Telemetry
    _repeats: list[AlreadyStaged] = field(default_factory=list)
    _has_added: bool = False
    _rows: Mapping[str, OutboxRow] | None = None

    def run(self) -> list[Staged]:
        bulk = self.store if len(self.entries) > 1 and isinstance(self.store, BulkStagingStore) else None
        results: list[Staged] = []
        later: list[tuple[Entry, OutboxRow]] = []
        with self._each_only_once(), self.producer.threads_for(len(self.entries)) as threads:
            for entry, wait_for_message in self._started(threads):
                with self._recording_errors(entry):
                    staged, row = self._result_and_row(entry, wait_for_message())
                    results.append(staged)
                    if row is not None and bulk:
                        later.append((entry, row))
                    elif row is not None:
                        self._add(entry, row)
            if bulk and later:
                self._add_all(bulk, later)
        if self._repeats and self._has_added:
            raise Conflict(_PARTLY_STAGED.format(len(self._repeats), len(self.entries)))
        if self._repeats:
            raise self._repeats[0]
        return results

    def _started(self, threads: ParallelCalls) -> Iterator[tuple[Entry, Callable[[], Prepared]]]:
        """Yield each entry with a function that waits for its message. Only uploads run on the threads.

        They start in waves of one for each thread, so that none is queued behind an upload that fails.
        """
        for wave in batched(self.entries, threads.parallel):
            started = []
            for entry in wave:
                with self._recording_errors(entry):
                    started.append((entry, self._start(entry, threads)))
            yield from started

    def _start(self, entry: Entry, threads: ParallelCalls) -> Callable[[], Prepared]:
        self._look_for_repeat(entry)
        may_upload = partial(self._may_upload, entry)
        return self.producer.start_preparing(
            entry.event, threads, trace_header=self.trace_header, may_upload=may_upload
        )

    # --- What a repeat means ----------------------------------------------------------------------------------------

    def _look_for_repeat(self, entry: Entry) -> None:
        stored = self._stored(entry)
        if stored is not None and not self._skips_repeat(entry):
            raise staged_before(stored, self.producer.fingerprint(entry.event))  # without an upload

    def _may_upload(self, entry: Entry) -> bool:  # noqa: ARG002 - a request's answer depends on it
        """Upload even a skipped event's payload, because the handler may save its claim."""
        return True

    def _result_and_row(self, entry: Entry, prepared: Prepared) -> tuple[Staged, OutboxRow | None]:
        """Return an event's result, and the row to add, or None if the event is skipped."""
        stored = self._stored(entry)
        row = self.row_of(entry.event, prepared)
        if stored is None:
            return staged_as(row, prepared), row
        self._meet_repeat(entry, row, staged_before(stored, row.fingerprint))
        return staged_as(stored, prepared), None

    def _meet_repeat(self, entry: Entry, row: OutboxRow, error: AlreadyStaged | Conflict) -> None:
        if isinstance(error, Conflict) or not self._skips_repeat(entry):
            raise error
        self.telemetry.log("info", "staged before", **row.log_fields)

    def _skips_repeat(self, entry: Entry) -> bool:
        return entry.is_derived or (self.unit is not None and self.unit.call is not None and self.unit.call.is_rerun)

    def _must_be_unique(self, entry: Entry) -> bool:
        """Whether it's a mistake to stage this event twice in one transaction, rather than a repeat to catch."""
        return entry.is_derived

    # --- Reading and adding rows ------------------------------------------------------------------------------------

    def _stored(self, entry: Entry) -> OutboxRow | None:
        """Return an event's row, if it has one. The first lookup reads those of all the call's events."""
        if entry.keys and self._rows is None:
            self._rows = self.store.rows([key for one in self.entries for key in one.keys], self.joined)
        return stored_under(entry.keys, self._rows or {})

    def _add(self, entry: Entry, row: OutboxRow) -> None:
        try:
            self.store.stage(row, self.joined)
        except (AlreadyStaged, Conflict) as error:  # it's in this transaction, or was committed since the read
            self._meet_repeat(entry, row, error)
        else:
            self._note_added(entry, row)

    def _add_all(self, store: BulkStagingStore, later: Sequence[tuple[Entry, OutboxRow]]) -> None:
        with logging_refusal(later[0][0].event, self.telemetry):
            added = store.stage_all([row for _, row in later], self.joined)
        for (entry, row), is_added in zip(later, added, strict=True):
            if is_added:
                self._note_added(entry, row)
            else:
                with self._recording_errors(entry):
                    self._add(entry, row)  # to get the result or the error that `stage` would give

    def _note_added(self, entry: Entry, row: OutboxRow) -> None:
        self._has_added = True
        if self._must_be_unique(entry):
            self.so_far.added.add((self.store.name, row.key))
        self.telemetry.log("debug", "staged", **row.log_fields)

    @contextmanager
    def _each_only_once(self) -> Iterator[None]:
        """Raise for an event that must be unique, if the transaction has its row, or another thread is adding it."""
        reserved: set[tuple[str, str]] = set()
        try:
            for entry in filter(self._must_be_unique, self.entries):
                place = (self.store.name, entry.keys[0])
                if not self.so_far.reserve(place):
                    self._reject_second(entry)
                reserved.add(place)
                if place in self.so_far.added and self._is_still_there(entry):
                    self._reject_second(entry)
            yield
        finally:
            self.so_far.release(reserved)

    def _reject_second(self, entry: Entry) -> NoReturn:
        if entry.is_derived:  # a loop that catches this would send only its first event
            refuse(_second_without_id(entry.event, self.destination), self.unit)
        raise InvalidEvent(
            "event",
            f"{entry.event.idempotency_key or entry.event.message_id} was staged twice in one transaction",
            limit="each event once",
            fix="skip the repeat before you stage it, along with its writes, or give each event its own ID",
        )

    def _is_still_there(self, entry: Entry) -> bool:
        """Whether a row that this transaction added is still in it. In PostgreSQL, a savepoint may have undone it."""
        if not self.store.takes_locks:
            return True
        with self._watching_outages(entry):
            return self._stored(entry) is not None

    # --- Errors that the caller may catch ---------------------------------------------------------------------------

    @contextmanager
    def _recording_errors(self, entry: Entry) -> Iterator[None]:
        """Put off an `AlreadyStaged` until all events were tried, and record what decides whether to commit."""
        try:
            with logging_refusal(entry.event, self.telemetry), self._watching_outages(entry):
                yield
        except (AlreadyStaged, Conflict) as error:
            if self.unit is not None:
                self.unit.has_met_duplicate = True
            if isinstance(error, Conflict):
                raise
            self._repeats.append(error)

    def _watching_outages(self, entry: Entry) -> AbstractContextManager[None]:
        if self.unit is None:
            return nullcontext()
        subject = entry.keys[0] if entry.keys else _SameEvent(entry.as_passed)
        return self.unit.outages.watching("outbox.stage()", subject, Unavailable, UploadUnconfirmed, invites_retry=True)


@contextmanager
def logging_refusal(event: Event, telemetry: Telemetry) -> Iterator[None]:
    """Log that S3 or the outbox's table rejected an event, in case the caller mistakes that for a bad event.

    The commit stays possible, because a role may be limited to some tenants or destinations on purpose.
    """
    try:
        yield
    except Exception as error:
        cause = error.__cause__ or error  # Django and SQLAlchemy wrap the driver's error
        code = getattr(error, "_aws_code", None) or getattr(cause, "sqlstate", getattr(cause, "pgcode", None))
        if code and not isinstance(error, Unavailable):
            fields = {"messageId": event.message_id, "tenantId": event.tenant_id, "eventType": event.event_type}
            telemetry.log("warning", f"not staged: {code}", **fields)
        raise


def _second_without_id(event: Event, destination: str) -> InvalidEvent:
    return IncompleteModel(
        "message_id",
        f"missing for a second {event.event_type} to {destination} in one transaction",
        limit="one event of each type to a destination without an ID",
        fix="pass each its own message_id=…, built from the cause's ID and what tells them apart",
    )


class _SameEvent:
    """A hashable key for an event that has no ID, based on the identity of the `Event` object.

    The key keeps a reference to the event, because Python reuses the `id` of a freed object.
    """

    def __init__(self, event: object) -> None:
        self._event = event

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _SameEvent) and other._event is self._event

    def __hash__(self) -> int:
        return id(self._event)
