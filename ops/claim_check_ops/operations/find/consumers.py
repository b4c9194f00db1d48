"""Searches one consumer, and lists each of its events once.

An event can show up in three places: as an inbox row, as a dead letter, and as an uploaded file. `ConsumerSearch` first
collects the matches from each place, and `ConsumerSearch.events` then joins them.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, cast

from claim_check.aws.session import shared
from claim_check.drops.file_rows import KnownFile, row_key
from claim_check.errors import ErrorCode
from claim_check.inbox import InboxRow, InboxStore, Status
from claim_check.settings import DEDUPLICATING_MODES, ConsumerSettings
from claim_check.spec.tables import dead_letter_keys
from claim_check_ops.operations.dlq.inbox_copies import why_no_copy
from claim_check_ops.operations.dlq.ingests import NoRows
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
from claim_check_ops.operations.dlq.uploads import once_per_of, verdict_on
from claim_check_ops.operations.dlq.views import why_unseen
from claim_check_ops.operations.dlq.wording import Why
from claim_check_ops.operations.events.advice import committed_items, how_to_finish
from claim_check_ops.operations.events.dead_letters import COMPLETED, DeadLetteredMessage
from claim_check_ops.operations.events.lookup import NO_TENANT, tenant_of
from claim_check_ops.operations.events.originals import address_of, location_with, object_of_message, object_of_row
from claim_check_ops.operations.events.row_views import deleted_at
from claim_check_ops.operations.find.results import FoundEvent, Gap, is_named
from claim_check_ops.operations.find.wording import Omission, Remark
from claim_check_ops.operations.notes import Note
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted
lazy from claim_check_ops.operations.events.selection import Selection
lazy from claim_check_ops.operations.find.reading import Reading

DEAD_LETTERS: Final = 1000
"""The maximum number of messages to read from a DLQ, as in ``dlq list``. They're all invisible during the read."""


class _DeadLetter(NamedTuple):
    """A matching message. If it's outdated, ``newer_row`` has its event's current state, and ``remark`` says why."""

    message: DeadLetteredMessage
    remark: Remark | None
    newer_row: InboxRow | None = None


class ConsumerSearch:
    """The matches in one consumer. Add its rows, then its dead letters, then its files, and finally call `events`."""

    def __init__(self, reading: Reading, settings: ConsumerSettings, selector: str) -> None:
        self.reading = reading
        self.settings = settings
        self.describe = Describer(settings, selector)
        self.name = self.describe.place
        self._rows: dict[str, InboxRow] = {}
        self._dead_letters: list[_DeadLetter] = []
        self._files: dict[str, FoundEvent] = {}
        self._keys_in_dlq: set[str | None] | None = None
        """The keys of the rows whose message is in the dead-letter queue, or None unless all of it has been read."""

    # --- Collect the matches -----------------------------------------------------------------------------------------

    def add_row(self, row: InboxRow) -> None:
        if row.consumer != self.settings.consumer:
            return
        if row.tenant_id:
            self.reading.tenants_seen.add(row.tenant_id)
        if self._selection_for(*object_of_row(row)).has_row(row):
            self._rows[row.key] = row

    def read_dead_letters(self, archive_bucket: str | None, *, with_rows: bool) -> None:
        """Search the dead-letter queue and its archive. Pass ``with_rows=False`` if the inbox can't be read."""
        dlq = DeadLetterQueue.of(self.settings, archive_bucket=archive_bucket)
        if dlq.archive is None and not dlq.describe().total:  # avoid a long poll
            self._keys_in_dlq = set()
            return
        if not with_rows:
            dlq = replace(dlq, inbox=cast("InboxStore", NoRows()))
        sample = self.reading.receive(
            dlq,
            DEAD_LETTERS,
            bodies=False,
            on_progress=lambda read, _: self.reading.on_progress(f"{self.name}: {counted(read, 'dead letter')} read"),
        )
        for message in sample.messages:
            if message.known_tenant:
                self.reading.tenants_seen.add(message.known_tenant)
            if self._selection_for(*object_of_message(message)).matches(message, now=self.reading.now):
                self._dead_letters.append(self._compare_with_row(dlq, message))
        if sample.complete and not sample.unseen:
            current = (one for one in sample.messages if one.origin == "own" and not (one.is_conflict or one.replaced))
            self._keys_in_dlq = {message.inbox_key for message in current}
        self._warn_of_dead_letters(sample)

    def add_file(self, file: KnownFile, event: FoundEvent) -> None:
        self._files[_version_key(row_key(self.settings.consumer, file.event), file.event.fingerprint)] = event

    def add_row_of_file(self, row: InboxRow, *, bucket: str, key: str) -> None:
        """Add an uploaded file under its own address, because its row may point elsewhere after `dlq replace`."""
        event = self.describe.row(row, has_left_dlq=self._has_left_dlq(row))
        self._files[row.key] = self.describe.with_file(event, bucket, key)

    def _selection_for(self, bucket: str | None, key: str | None) -> Selection:
        """Return the criteria for an event with this payload. If ``--id`` names the file, any event ID matches."""
        selection = self.reading.selection
        has_name = is_named(address_of(self.settings, bucket, key), selection.ids)
        return replace(selection, ids=()) if has_name else selection

    def _compare_with_row(self, dlq: DeadLetterQueue, message: DeadLetteredMessage) -> _DeadLetter:
        is_superseded = self._is_superseded(dlq, message)
        row = message.row
        remark = Remark.OBSOLETE_COPY if is_superseded and message.is_conflict else why_outdated(message)
        if row is None or remark is None:
            return _DeadLetter(message, Remark.SUPERSEDED if is_superseded else None)
        if row.kept_message.is_missing:  # the sample may have dropped the row's copy of its message
            row = dlq.inbox.rows([row.key]).get(row.key, row)
        return _DeadLetter(message, remark, newer_row=row)

    def _is_superseded(self, dlq: DeadLetterQueue, message: DeadLetteredMessage) -> bool:
        if message.replaced or once_per_of(self.settings, message) not in DEDUPLICATING_MODES:
            return False
        verdict = verdict_on(dlq, message)
        return verdict is not None and verdict.why.code is Why.SUPERSEDED

    # --- Join them ---------------------------------------------------------------------------------------------------

    def events(self) -> list[FoundEvent]:
        """Return each event in the time range once. A dead letter replaces its row, and a file adds its address."""
        repeated = {key for dead in self._dead_letters for key in _keys_that_repeat(dead.message)}
        events = {
            key: self.describe.row(row, has_left_dlq=self._has_left_dlq(row))
            for key, row in self._rows.items()
            if key not in repeated
        }
        events |= self._events_in_dlq()
        for key, file in self._files.items():
            if key not in repeated:
                events[key] = replace(events.get(key, file), file=file.file, once_per_name=file.once_per_name)
        self._warn_of_default_tenant()
        self._warn_of_expired_rows()
        return self.reading.in_range(self.name, events.values(), command=self.describe.command(*self.reading.any_time))

    def _events_in_dlq(self) -> dict[str, FoundEvent]:
        """Describe the dead letters, by row key. If an event has several, its current failure is the one to show."""
        failures: dict[str, FoundEvent] = {}
        outdated: dict[str, FoundEvent] = {}
        for message, remark, newer_row in self._dead_letters:
            row = message.row
            if newer_row is not None and remark:
                has_left = self._has_left_dlq(newer_row)
                outdated[newer_row.key] = self.describe.outdated(message, newer_row, remark, has_left_dlq=has_left)
            elif row is not None and (message.is_conflict or row.is_completed):  # the row is another message's
                failures[message.id] = self.describe.failure(message, None, remark)
            elif (key := message.inbox_key or message.id) not in failures or message.reason != ErrorCode.CONFLICT:
                failures[key] = self.describe.failure(message, row, remark)
        return outdated | failures

    def _has_left_dlq(self, row: InboxRow) -> bool:
        is_absent = self._keys_in_dlq is not None and row.key not in self._keys_in_dlq
        return is_absent and row.was_dead_lettered and row.is_dead_letter

    # --- Warn about what the results may lack ------------------------------------------------------------------------

    def count_waiting(self) -> None:
        """Warn of the messages in the queue. Receiving them would delay them, and raise their receive counts."""
        with self.reading.part(self.name, "the queue"):
            if waiting := get_queue(shared().sqs, self.settings.queue_url).total:
                self._warn(Note(Omission.WAITING, count=waiting), self.describe.command("status"))

    def _warn_of_dead_letters(self, sample: Sample) -> None:
        selection = self.reading.selection
        if selection.tenants and (count := sum(message.known_tenant is None for message in sample.messages)):
            of_any_tenant = suggest("dlq list --messages", selector=self.describe.selector, tenant=None)
            self._warn(Note(Omission.NO_TENANT, count=count), of_any_tenant)
        any_id = replace(selection, ids=())
        count = sum(one.event_id is None and any_id.matches(one, now=self.reading.now) for one in sample.messages)
        if selection.ids and count:
            self._warn(Note(Omission.NO_ID, count=count), self.describe.command("dlq list --messages"))
        if sample.unseen:
            code = Omission.DLQ_UNSEEN if sample.complete else Omission.DLQ_LIMIT
            why = Note(code, count=sample.unseen, why=why_unseen(at_limit=sample.at_limit), limit=DEAD_LETTERS)
            self._warn(why, self.describe.command("dlq list --all"))
        if sample.hidden:
            self._warn(Note(Omission.LEFT_HIDDEN, count=len(sample.hidden)))

    def _warn_of_default_tenant(self) -> None:
        default = self.settings.foreign and self.settings.foreign.default_tenant
        if default and self.reading.selection.tenants and default not in self.reading.selection.tenants:
            self._warn(Note(Omission.DEFAULT_TENANT, tenant=default), self.describe.command("find --tenant", default))

    def _warn_of_expired_rows(self) -> None:
        has_lasting_rows = any(location.once_per in DEDUPLICATING_MODES for location in self.settings.load_from)
        code = Omission.SOME_ROWS_EXPIRED if has_lasting_rows else Omission.ROWS_EXPIRED
        self.reading.note_expiry(self.name, self.settings.inbox_ttl_seconds, code)

    def _warn(self, why: Note[Omission], command: str | None = None) -> None:
        self.reading.gaps.append(Gap(self.name, why, command))


def _keys_that_repeat(message: DeadLetteredMessage) -> list[str]:
    """Return the keys of the other rows and files that would only list a dead letter again."""
    keys = []
    if message.dead_lettered is not None:  # a message with no identity has a row of its own
        keys += dead_letter_keys(message.dead_lettered.original_message_id)
    if message.envelope is not None:  # an uploaded file that has no row would be listed as not received
        keys.append(_version_key(message.inbox_key, message.envelope.fingerprint))
    return keys


def _version_key(row_key: str | None, fingerprint: str) -> str:
    """Return a key for one version of a file, since several versions can have the same row key."""
    return f"{row_key} {fingerprint}"


@dataclass(frozen=True, slots=True)
class Describer:
    settings: ConsumerSettings
    selector: str

    @property
    def place(self) -> str:
        return self.settings.service or self.settings.consumer

    def command(self, *words: str) -> str:
        return suggest(*words, selector=self.selector)

    def row(self, row: InboxRow, *, has_left_dlq: bool) -> FoundEvent:
        """Describe an event by its inbox row. If its message has left the dead-letter queue, say how to rerun it."""
        decision = row.operator_decision
        is_replaced = decision is None and row.awaits_replacement
        event = FoundEvent(
            place=self.place,
            time=max(row.updated_at, deleted_at(row) or 0.0),
            first_seen_at=row.first_seen_at,
            state=decision or row.display.label,
            tenant_id=row.tenant_id or (tenant_of(row) if decision and tenant_of(row) != NO_TENANT else None),
            event_type=row.event_type,
            event_id=row.message_id,
            size=row.payload_bytes,
            reason=None if decision or is_replaced or row.status is Status.PAUSED else row.display.code,
            note=Note(Remark.REPLACEMENT_QUEUED) if is_replaced else None,
            domain_ref=domain_ref_in(row.kept_message.rebuilt_body),
            sqs_message_id=row.sqs_message_id,
            row_key=row.key,
            committed_items=committed_items(row),
        )
        event = self.with_file(event, *object_of_row(row))
        if event.finished:
            return event
        name = row.message_id if row.message_id and not row.message_id.startswith("-") else row.key  # not an option
        show = self.command("inbox show", *(["--tenant", row.tenant_id] if row.tenant_id else []), name)
        if not has_left_dlq:
            return replace(event, command=show)
        if row.kept_message.is_readable:
            rerun = self.command("inbox rerun", "--tenant", row.tenant_id or "", "--id", name)
            return replace(event, note=Note(Remark.LEFT_DLQ), command=rerun)
        note = Note(Remark.LEFT_DLQ_WITHOUT_COPY, why=why_no_copy(row, self.settings), remedy=how_to_finish(row))
        return replace(event, note=note, command=show)

    def outdated(
        self, message: DeadLetteredMessage, row: InboxRow, remark: Remark, *, has_left_dlq: bool
    ) -> FoundEvent:
        """Describe an event by its row, which is newer than this dead letter. ``remark`` mentions the dead letter."""
        event = self.row(row, has_left_dlq=has_left_dlq)
        note = Note(remark)
        if event.finished or row.awaits_replacement:  # `dlq show` says what to do with the message
            return replace(event, note=note, dlq_message_id=message.id, command=self.command("dlq show", message.id))
        return event if has_left_dlq else replace(event, note=note)

    def failure(self, message: DeadLetteredMessage, row: InboxRow | None, remark: Remark | None) -> FoundEvent:
        """Describe a dead letter that is a current failure. ``row`` is None unless it's about this message."""
        if message.is_conflict:
            remark = Remark.OTHER_CONTENT
        event = FoundEvent(
            place=self.place,
            time=max(message.dead_lettered_at, row.updated_at if row else 0.0),
            first_seen_at=row.first_seen_at if row else message.dead_lettered_at,
            state="DEAD_LETTERED",
            tenant_id=message.known_tenant,
            event_type=message.known_type,
            event_id=message.event_id,
            size=message.payload_bytes if message.envelope else None,
            reason=message.reason,
            note=Note(remark) if remark else None,
            domain_ref=dict(message.envelope.domain_ref) if message.envelope else None,
            sqs_message_id=message.delivery.first_message_id,
            row_key=row.key if row else None,
            dlq_message_id=message.id,
            committed_items=committed_items(row),
            command=self.command("dlq show", message.id),
        )
        return self.with_file(event, *object_of_message(message))

    def with_file(self, event: FoundEvent, bucket: str | None, key: str | None) -> FoundEvent:
        location = location_with(self.settings, bucket, key)
        once_per_name = location is not None and location.once_per == "name"
        return replace(event, file=address_of(self.settings, bucket, key), once_per_name=once_per_name)


def why_outdated(message: DeadLetteredMessage) -> Remark | None:
    """Return a remark if a dead letter's event has since been completed, retried by another message, or replaced."""
    row = message.row
    if row is None:
        return None
    is_own = message.origin == "own"
    if message.replaced and is_own:
        return Remark.REPLACED_IN_DLQ if row.awaits_replacement else Remark.OBSOLETE_COPY
    if message.is_conflict:
        return None
    if row.is_completed:
        return Remark.OBSOLETE_COPY if is_own or message.reason == COMPLETED else None
    is_retried = (row.status is Status.RUNNING or row.awaits_retry) and row.sqs_message_id not in message.ids
    return Remark.ANOTHER_COPY if is_own and (is_retried or row.awaits_replacement) else None


def domain_ref_in(body: str | None) -> Mapping[str, str | int] | None:
    try:
        return dict(json.loads(body or "").get("domainRef", {}))
    except AttributeError, TypeError, ValueError:
        return None
