"""Finds the events that a database restore has undone, by comparing the former (pre-restore) inbox with the live inbox.

The former inbox is the one that the consumer used before the restore, and this module never changes it. Its completed
rows are a journal of what was committed. The payload bucket can't serve as that journal, because the bucket also has
the payloads of events whose senders rolled back.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import batched
from typing import Final, Protocol

from claim_check.errors import InvalidSetting, ReadRefused
from claim_check.inbox import InboxReader, InboxRow, InboxStore, Status
from claim_check.inbox.row_filter import RowFilter
from claim_check.inbox.rows import NEVER, replaced_key
from claim_check.messages.delivery import is_fifo
from claim_check.messages.envelope import PINNED_FINGERPRINT
from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.events.advice import NEW_IDENTITY
from claim_check_ops.operations.events.lookup import tenant_of
from claim_check_ops.operations.events.meter import Meter
from claim_check_ops.operations.inbox.rerun import CompletedEvents
from claim_check_ops.operations.inbox.skip import can_be_skipped
from claim_check_ops.shell.suggestions import suggest

_ROWS_AT_ONCE: Final = 500

_NAME_IT: Final = "Fix: pass the table name or postgresql:// URL that the consumer used before the restore"
_ROW_IS_BACK: Final = "and the restore has brought its row back"
_ERASED: Final = f"it was erased, {_ROW_IS_BACK}. Fix: run `claim-check erase` again"
_TENANT_ERASED: Final = "its tenant seems to have been erased since the restore. If it wasn't, name the event with --id"
_DEAD_LETTERED: Final = "it was dead-lettered. Redrive it or, if it has left the DLQ, name it with --id"
_UNFINISHED: Final = "it was unfinished, so its message should still be in the queue or the DLQ"
ID_REUSED: Final = (
    "its ID has been used for other content since the restore. Fix: nothing, if a handler staged the same event again. "
    f"If they are two events, have this one published {NEW_IDENTITY}"
)
_FORGOTTEN: Final = "its row in the live inbox may have expired. If your tables lack the event, name it with --id"

_REPORT_EVERY_ROWS: Final = 500


@dataclass(slots=True)
class MissingEvents:
    """The selected events that the live inbox hasn't completed, as their rows in the former inbox.

    Attributes:
        rows: The events to send, in the order in which they were completed.
        left_out: The events that must not be sent, each with the reason.
        records: The rows to copy to the live inbox, for erased, skipped, and deleted events that have no row there.
        other_records: Such rows for the events that the filters exclude.
        first_excluded: For each FIFO group, the oldest missing event that the filters exclude.
        unknown_ids: IDs that the operator named, and that the former inbox doesn't have.
        replaced: The live inbox's rows that still refer to an outdated payload, by key. An operator ran ``dlq replace``
            on these events after the backup was taken.
        undone: Every completion that the backup lacks, even if it isn't selected or has been repeated since.
        unstaged: The events in ``rows`` that the outbox in front of the consumer doesn't have.
        waiting: The events in ``left_out`` that the relay has yet to send, or that must wait for it.
        renamed: The events in ``left_out`` whose content the outbox sends under a new ID, by that ID.
        overtaken: For each FIFO group that loses its order, its first event in ``rows`` or ``waiting``, and the live
            row of a newer event.
        risks_loss_or_repeat: Whether an event may be lost or doubled even if all ``rows`` are processed.
    """

    rows: list[InboxRow] = field(default_factory=list)
    left_out: list[tuple[InboxRow, str]] = field(default_factory=list)
    records: list[InboxRow] = field(default_factory=list)
    other_records: list[InboxRow] = field(default_factory=list)
    first_excluded: dict[str | None, InboxRow] = field(default_factory=dict)
    unknown_ids: list[str] = field(default_factory=list)
    replaced: dict[str, InboxRow] = field(default_factory=dict)
    undone: list[InboxRow] = field(default_factory=list)
    unstaged: list[InboxRow] = field(default_factory=list)
    waiting: list[InboxRow] = field(default_factory=list)
    renamed: dict[str, InboxRow] = field(default_factory=dict)
    overtaken: list[tuple[InboxRow, InboxRow]] = field(default_factory=list)
    risks_loss_or_repeat: bool = False


class InboxComparison:
    def __init__(
        self, settings: ConsumerSettings, wanted: CompletedEvents, *, now: float, on_progress: Callable[[str], object]
    ) -> None:
        self._on_progress = on_progress
        self._settings = settings
        self._wanted = wanted
        self._selection = wanted.selection
        self._now = now
        self._markers: set[str] = set()
        self._tenants_with_erasure: set[str] = set()
        self._tenants_with_data: set[str] = set()

    def missing(self, former: InboxStore, live: InboxReader) -> MissingEvents:
        """Return the missing events. Raise if ``former`` has no rows of this consumer, or an ID is ambiguous."""
        ids = self._selection.event_ids
        seen: set[str] = set()
        differing = []
        records: list[InboxRow] = []
        other_records: list[InboxRow] = []
        undone = []
        excluded = []
        for row, present in self._pairs(former, live):
            self._note_erasure(row, present)
            if _is_undone(row, present):
                undone.append(row)
            if self._selection.has_row(row):
                seen |= ids.of(row)
            is_selected = self._selection.has_row(row) and self._wanted.is_in_range(row)
            if is_selected and self._differs(row, present):
                differing.append((row, present))
            if not is_selected and self._is_missing_from_group(row, present):
                excluded.append(row)
            if self._is_lost_record(row, present):
                (records if is_selected else other_records).append(row)
        self._selection.refuse_ambiguous((tenant_of(row), ids.of(row)) for row, _ in differing)
        missing = MissingEvents(unknown_ids=self._selection.ids_not_among(seen), undone=undone)
        missing.first_excluded = {row.group_id: row for row in sorted(excluded, key=lambda row: -row.updated_at)}
        missing.records = self._to_copy(records)
        missing.other_records = self._to_copy(other_records)
        for row, present in sorted(differing, key=lambda pair: (pair[0].updated_at, pair[0].first_seen_at)):
            self._add_event(missing, row, present)
        return missing

    def _add_event(self, missing: MissingEvents, row: InboxRow, present: InboxRow | None) -> None:
        if reason := _why_never(row, present) or self._why_not_unless_named(row, present):
            name = row.message_id or min(self._selection.event_ids.of(row), default=None)  # an erased row has no ID
            advice = self._how_to_repeat(row, present) + _how_to_repair_load(row, present)
            missing.left_out.append((replace(row, message_id=name), reason + advice))
            missing.risks_loss_or_repeat |= reason == ID_REUSED or row.version_error is not None
            return
        missing.rows.append(row)
        if present is not None and replaced_key(row.key, present.event_fingerprint) in self._markers:
            missing.replaced[row.key] = present

    def _is_lost_record(self, row: InboxRow, present: InboxRow | None) -> bool:
        return present is None and row.ttl > self._now and (row.is_skipped_or_erased or row.status is Status.DELETED)

    def _is_missing_from_group(self, row: InboxRow, present: InboxRow | None) -> bool:
        if not is_fifo(self._settings.queue_url) or not was_processed(row):
            return False
        return row.ttl > self._now if present is None else not present.is_completed

    def _to_copy(self, records: list[InboxRow]) -> list[InboxRow]:
        return [_without_position(row) for row in records if row.status is Status.ERASED or not self._seems_erased(row)]

    def overtaken(self, missing: MissingEvents, live: InboxStore) -> list[tuple[InboxRow, InboxRow]]:
        """Find the FIFO groups in which the live inbox has completed an event that's newer than a missing one."""
        to_come = sorted([*missing.rows, *missing.waiting], key=lambda row: row.updated_at)
        if not to_come or not is_fifo(self._settings.queue_url):
            return []
        first_missing = {row.group_id: row for row in reversed(to_come)}
        first_completed_at = {(row.key, row.event_fingerprint): row.updated_at for row in missing.undone}
        pairs = {}
        for row in self._scan(live, "live", after=to_come[0].updated_at):
            first = first_missing.get(row.group_id)
            if first is None or not row.is_completed or row.was_skipped or row.is_rejection:
                continue
            original = missing.renamed.get(row.message_id or "", row)
            if first_completed_at.get((row.key, row.event_fingerprint), original.updated_at) > first.updated_at:
                pairs[row.group_id] = (first, row)
        return list(pairs.values())

    def _scan(self, inbox: InboxStore, name: str, *, after: float) -> Iterator[InboxRow]:
        rows = changed_rows(inbox, f"{name} inbox", after=after, on_progress=self._on_progress)
        return (row for row in rows if row.consumer == self._settings.consumer)

    def _pairs(self, former: InboxStore, live: InboxReader) -> Iterator[tuple[InboxRow, InboxRow | None]]:
        for batch in batched(self._event_rows(former), _ROWS_AT_ONCE):
            present = live.rows([row.key for row in batch])
            yield from ((row, present.get(row.key)) for row in batch)

    def _event_rows(self, former: InboxStore) -> Iterator[InboxRow]:
        consumer = self._settings.consumer
        has_rows = False
        try:
            for row in self._scan(former, "former", after=0.0):
                has_rows = True
                if row.is_marker:
                    self._markers.add(row.key)
                elif not row.is_rejection:
                    yield row
        except ReadRefused as error:
            problem = str(error).partition(". Fix: ")[0]  # migrating or granting is advice about the live inbox
            raise ReadRefused(f"--from: {problem}. {_NAME_IT}, and check that you may scan it") from None
        if not has_rows:
            raise InvalidSetting(f"--from: this inbox has no rows of consumer {consumer}. {_NAME_IT}")

    def _note_erasure(self, row: InboxRow, present: InboxRow | None) -> None:
        """Collect evidence for `_seems_erased`, from a row of the former inbox and its ``present`` live row.

        A rerun must not bring back an erased tenant's data, but an erasure can't mark a row that the restore lost.
        """
        if present is None or row.status is Status.ERASED:
            return
        tenants = self._tenants_with_erasure if present.status is Status.ERASED else self._tenants_with_data
        tenants.add(tenant_of(row))

    def _differs(self, row: InboxRow, present: InboxRow | None) -> bool:
        is_named = bool(self._selection.ids)
        if present is None:  # a database can be slow to delete an expired row
            return row.ttl > self._now and (is_named or row.status is not Status.ERASED)
        if row.status is Status.ERASED:
            return is_named or present.status is not Status.ERASED
        if _is_id_reused(row, present):
            return row.ttl > self._now
        if present.is_completed:
            return (present.was_skipped and was_processed(row)) or (is_named and present.is_skipped_or_erased)
        was_given_up = (row.status is Status.DELETED) != (present.status is Status.DELETED)
        was_given_up |= row.is_dead_letter and not present.is_dead_letter
        return row.can_be_rerun or was_given_up or is_named

    def _seems_erased(self, row: InboxRow) -> bool:
        """Return whether the row's tenant seems to have been erased since the restore. ``--id`` overrides this."""
        tenant = tenant_of(row)
        return (
            not self._selection.ids and tenant in self._tenants_with_erasure and tenant not in self._tenants_with_data
        )

    def _how_to_repeat(self, row: InboxRow, present: InboxRow | None) -> str:
        """Return how to skip or delete an event again, if the restore has undone that, and it's possible now."""
        if present is None or row.status not in {Status.DELETED, Status.SKIPPED}:
            return ""
        if present.is_dead_letter and present.kept_message.is_readable:
            return f", {_ROW_IS_BACK}. Fix: run `{suggest('dlq delete --id ID')}`"
        return f", {_ROW_IS_BACK}. Fix: run `{suggest('inbox skip ID')}`" if can_be_skipped(present, self._now) else ""

    def _why_not_unless_named(self, row: InboxRow, present: InboxRow | None) -> str | None:
        if self._selection.ids:
            return None
        if self._seems_erased(row):
            return _TENANT_ERASED
        if row.is_dead_letter:
            return _DEAD_LETTERED
        was_renewed = row.ttl != NEVER and row.updated_at + self._settings.inbox_ttl_seconds <= self._now
        return _FORGOTTEN if present is None and was_renewed else None


def _how_to_repair_load(row: InboxRow, present: InboxRow | None) -> str:
    """Return advice on the committed items of a skipped or deleted load, or an empty string for any other event.

    No inbox records whether the operator kept those items or undid them, so only the operator can repair them.
    """
    if not row.position.items or not _why_given_up(row) or (present and _why_given_up(present)):
        return ""
    restored = present.position.items if present else 0
    repeat = (
        "republish" if row.status is Status.DELETED else "rerun"
    )  # a skipped event's repeat is dropped as a duplicate
    return (
        f". It was partly loaded, and the backup has {restored:,} of its {row.position.items:,} committed items. If "
        "you had undone them, first undo any that are back. If you had kept them, send any that are missing as a new "
        f"event, unless you'll {repeat} this one, which loads them too"
    )


def _without_position(row: InboxRow) -> InboxRow:
    """Drop a load's position, because the backup lacks the items that it committed."""
    return replace(row, fingerprint=row.event_fingerprint)


def was_processed(row: InboxRow) -> bool:
    return row.can_be_rerun and not row.was_skipped


def _is_undone(row: InboxRow, present: InboxRow | None) -> bool:
    return row.can_be_rerun and (present is None or (present.token, present.status) != (row.token, row.status))


def _is_id_reused(row: InboxRow, present: InboxRow | None) -> bool:
    if present is None or not present.is_completed or present.is_skipped_or_erased or not was_processed(row):
        return False
    fingerprints = {row.event_fingerprint, present.event_fingerprint}
    return len(fingerprints - {PINNED_FINGERPRINT}) > 1  # a file's row gets a real fingerprint when once_per is set


def _why_never(row: InboxRow, present: InboxRow | None) -> str | None:
    if error := row.version_error:
        return str(error)
    if row.status is Status.ERASED and present is not None and present.status is not Status.ERASED:
        return _ERASED
    if reason := _why_given_up(row) or (present and _why_given_up(present)):
        return reason
    if _is_id_reused(row, present):
        return ID_REUSED
    return None if was_processed(row) or row.is_dead_letter else _UNFINISHED


def _why_given_up(row: InboxRow) -> str | None:
    if row.status is Status.ERASED:
        return "it was erased"
    if row.can_be_rerun and row.was_skipped:
        return "an operator skipped it"
    return "an operator deleted its dead letter" if row.status is Status.DELETED else None


class _Store[Row](Protocol):
    def changed_rows(self, wanted: RowFilter) -> Iterator[Row]: ...


def changed_rows[Row](
    store: _Store[Row], name: str, *, after: float, on_progress: Callable[[str], object]
) -> Iterator[Row]:
    meter = Meter(math.inf, lambda read: on_progress(f"Read {read:,} rows of the {name}"), every=_REPORT_EVERY_ROWS)
    yield from meter.each(store.changed_rows(RowFilter(after=after, on_skipped=meter.add)))
