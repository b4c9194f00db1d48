"""Searches one consumer's inbox and dead-letter queue, and describes each match by itself. `merging` joins them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, cast

from claim_check.aws.session import shared
from claim_check.drops.file_rows import row_key
from claim_check.errors import ErrorCode
from claim_check.inbox import is_paused, message_of
from claim_check.inbox.kept_messages import has_message
from claim_check.inbox.rows import awaits_replacement, is_dead_letter
from claim_check.settings import DEDUPLICATING_MODES
from claim_check.spec.tables import dead_letter_keys
from claim_check_ops.operations.dlq.inbox_copies import why_no_copy
from claim_check_ops.operations.dlq.ingests import NoRows
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
from claim_check_ops.operations.dlq.uploads import SUPERSEDED, once_per_of, verdict_on
from claim_check_ops.operations.dlq.views import why_unseen
from claim_check_ops.operations.events.loads import committed_items, shown_state
from claim_check_ops.operations.events.lookup import tenant_of
from claim_check_ops.operations.events.originals import address_of, location_with, object_of_message, object_of_row
from claim_check_ops.operations.events.republishing import how_to_finish
from claim_check_ops.operations.events.row_advice import operator_decision
from claim_check_ops.operations.find.copies import NOT_RECEIVED_YET, OBSOLETE, OTHER_CONTENT, note_about_copy
from claim_check_ops.operations.find.merging import Advice, Match, merged
from claim_check_ops.operations.find.names import is_named
from claim_check_ops.operations.find.results import LEFT_DLQ, FoundEvent, Gap
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted

if TYPE_CHECKING:
    from claim_check.drops.file_rows import KnownFile
    from claim_check.inbox import InboxRow, InboxStore
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
    from claim_check_ops.operations.events.selection import Selection
    from claim_check_ops.operations.find.reading import Reading

DEAD_LETTERS: Final = 1000
"""The maximum number of messages to read from a DLQ, as in ``dlq list``. They're all invisible during the read."""


@dataclass(kw_only=True)
class ConsumerSearch:
    """Collects the matching events of one consumer.

    Attributes:
        option: The CLI option that selects this consumer in a suggested command.
    """

    reading: Reading
    settings: ConsumerSettings
    option: str
    _rows: dict[str, Match] = field(default_factory=dict)
    _dead_letters: list[Match] = field(default_factory=list)
    _files: list[Match] = field(default_factory=list)
    _unmatched_keys: set[str | None] = field(default_factory=set)
    """The row keys of the dead-lettered messages that didn't match. Their rows can still match, by another ID."""
    _has_read_all_dead_letters: bool = False

    @property
    def name(self) -> str:
        """The consumer's name, as `claim-check status` prints it."""
        return self.settings.service or self.settings.consumer

    def command(self, *words: str) -> str:
        """Return a ``claim-check`` command line that targets this consumer."""
        return suggest(*words, selector=self.option)

    # --- Collect the matches, and return them ------------------------------------------------------------------------

    def add_row(self, row: InboxRow) -> None:
        """Add an inbox row to the results if it belongs to this consumer and matches the search."""
        if row.consumer != self.settings.consumer:
            return
        if row.tenant_id:
            self.reading.tenants_seen.add(row.tenant_id)
        if self._selection_for(*object_of_row(row)).has_row(row):
            self._rows[row.key] = self._match_of_row(row)

    def read_dead_letters(self, archive_bucket: str | None, *, with_rows: bool) -> None:
        """Search the dead-letter queue and its archive. Pass ``with_rows=False`` if the inbox can't be read."""
        dlq = DeadLetterQueue.of(self.settings, archive_bucket=archive_bucket)
        if dlq.archive is None and not dlq.describe().total:  # avoid a long poll
            self._has_read_all_dead_letters = True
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
                self._dead_letters.append(self._match_of_message(dlq, message))
            elif message.origin == "own" and not message.is_conflict and not message.replaced:
                self._unmatched_keys.add(message.inbox_key)
        self._has_read_all_dead_letters = sample.complete and not sample.unseen
        self._warn_of_dead_letters(sample)

    def add_file(self, file: KnownFile, event: FoundEvent) -> None:
        """Add a version of an uploaded file that the inbox has no record of."""
        key = row_key(self.settings.consumer, file.event)
        self._files.append(Match(_key_of_content(key, file.event.fingerprint), event))

    def add_row_of_file(self, row: InboxRow, *, bucket: str, key: str) -> None:
        """Add an uploaded file under its own address, because its row may point elsewhere after `dlq replace`."""
        match = self._match_of_row(row)
        self._files.append(replace(match, event=self._with_file(match.event, bucket, key)))

    def _selection_for(self, bucket: str | None, key: str | None) -> Selection:
        """Return the search criteria for an event whose payload is this S3 object.

        ``--id`` accepts file names as well as event IDs. If ``--id`` names this object, the ID filter is already
        satisfied, so the returned criteria omit it.
        """
        selection = self.reading.selection
        has_name = is_named(address_of(self.settings, bucket, key), selection.ids)
        return replace(selection, ids=()) if has_name else selection

    def events(self) -> list[FoundEvent]:
        """Return the matching events in the time range, and warn about events that the search may have missed."""
        self._warn_of_default_tenant()
        self._warn_of_expired_rows()
        matches = merged(self._rows.values(), self._dead_letters, self._files)
        events = [self._event_of(match) for match in matches]
        return self.reading.in_range(self.name, events, command=self.command(*self.reading.any_time))

    def _event_of(self, match: Match) -> FoundEvent:
        """Return a match's event, with advice if it's dead-lettered but its message has left the dead-letter queue."""
        advice = match.if_message_is_gone
        is_in_dlq = match.event.dlq_message_id or match.key in self._unmatched_keys
        if advice is None or is_in_dlq or not self._has_read_all_dead_letters:
            return match.event
        return replace(match.event, note=advice.note, command=advice.command)

    # --- Describe a row or a dead letter -----------------------------------------------------------------------------

    def _match_of_row(self, row: InboxRow) -> Match:
        decision = operator_decision(row)
        is_replaced = decision is None and awaits_replacement(row)
        event = FoundEvent(
            place=self.name,
            time=row.updated_at,
            first_seen_at=row.first_seen_at,
            state=decision or shown_state(row),
            tenant_id=row.tenant_id or (tenant_of(row) if decision else None),
            event_type=row.event_type,
            event_id=row.message_id,
            size=row.payload_bytes,
            reason=None if decision or is_replaced or is_paused(row) else row.last_code,
            note=NOT_RECEIVED_YET if is_replaced else None,
            domain_ref=domain_ref_in(message_of(row)),
            sqs_message_id=row.sqs_message_id,
            row_key=row.key,
            committed_items=committed_items(row),
        )
        event = self._with_file(event, *object_of_row(row))
        if not event.finished:
            tenant = ["--tenant", row.tenant_id] if row.tenant_id else []
            event = replace(event, command=self.command("inbox", "show", *tenant, as_argument(row.message_id, row.key)))
        return Match(row.key, event, if_message_is_gone=self._advice_without_message(row, event))

    def _advice_without_message(self, row: InboxRow, event: FoundEvent) -> Advice | None:
        """Say how to rerun a dead-lettered event from the inbox's copy of its message, or why there is no copy."""
        if row.state != "DEAD_LETTERED" or not is_dead_letter(row):
            return None
        if not has_message(row):
            why = why_no_copy(row, self.settings)
            return Advice(f"{LEFT_DLQ}, and the inbox has no copy because {why}; {how_to_finish(row)}", event.command)
        name = as_argument(event.event_id, row.key)
        return Advice(LEFT_DLQ, self.command("inbox", "rerun", "--tenant", event.tenant_id or "", "--id", name))

    def _match_of_message(self, dlq: DeadLetterQueue, message: DeadLetteredMessage) -> Match:
        superseded = self._why_superseded(dlq, message)
        note = OBSOLETE if superseded and message.is_conflict else note_about_copy(message)
        if message.row is not None and note:
            match = self._match_of_copy(dlq, message, message.row, note)
        else:
            match = self._match_of_failure(message, superseded)
        return replace(match, covers=_keys_covered_by(message))

    def _match_of_copy(self, dlq: DeadLetterQueue, message: DeadLetteredMessage, row: InboxRow, note: str) -> Match:
        """Describe an outdated dead letter by its event's row, which has the current state."""
        if row.message is None:  # the sample may have dropped the row's copy of its message
            row = dlq.inbox.rows([row.key]).get(row.key, row)
        match = self._match_of_row(row)
        event = replace(match.event, note=note)
        if event.finished or awaits_replacement(row):  # `dlq show` says what to do with the copy
            event = replace(event, dlq_message_id=message.id, command=self.command("dlq", "show", message.id))
        return replace(match, event=event, is_secondary=True)

    def _match_of_failure(self, message: DeadLetteredMessage, superseded: str | None) -> Match:
        """Describe a dead letter that isn't outdated. If its row belongs to another message, it's listed separately."""
        row = message.row
        key = message.inbox_key
        if row is not None and (message.is_conflict or row.state == "COMPLETED"):
            row = None
            key = None
        event = FoundEvent(
            place=self.name,
            time=max(message.dead_lettered_at, row.updated_at if row else 0.0),
            first_seen_at=row.first_seen_at if row else message.dead_lettered_at,
            state="DEAD_LETTERED",
            tenant_id=message.known_tenant,
            event_type=message.known_type,
            event_id=message.event_id,
            size=message.payload_bytes if message.envelope else None,
            reason=message.reason,
            note=OTHER_CONTENT if message.is_conflict else superseded,
            domain_ref=dict(message.envelope.domain_ref) if message.envelope else None,
            sqs_message_id=message.delivery.first_message_id,
            row_key=row.key if row else None,
            dlq_message_id=message.id,
            committed_items=committed_items(row),
            command=self.command("dlq", "show", message.id),
        )
        event = self._with_file(event, *object_of_message(message))
        return Match(key or message.id, event, is_secondary=message.reason == ErrorCode.CONFLICT)

    def _why_superseded(self, dlq: DeadLetterQueue, message: DeadLetteredMessage) -> str | None:
        if message.replaced or once_per_of(self.settings, message) not in DEDUPLICATING_MODES:
            return None
        verdict = verdict_on(dlq, message)
        return verdict.text if verdict is not None and verdict.code == SUPERSEDED else None

    def _with_file(self, event: FoundEvent, bucket: str | None, key: str | None) -> FoundEvent:
        location = location_with(self.settings, bucket, key)
        once_per_name = location is not None and location.once_per == "name"
        return replace(event, file=address_of(self.settings, bucket, key), once_per_name=once_per_name)

    # --- Warn about what the results may lack ------------------------------------------------------------------------

    def count_waiting(self) -> None:
        """Add a warning that says how many messages are still in the consumer's queue, and so weren't searched.

        The search doesn't receive those messages, because that would delay them and raise their SQS receive counts.
        """
        with self.reading.part(self.name, "the queue"):
            if waiting := get_queue(shared().sqs, self.settings.queue_url).total:
                text = (
                    f"About {counted(waiting, 'message is', 'messages are')} in the queue (for all tenants). A message "
                    "is listed only once the consumer has received it."
                )
                self._gap(Gap(kind="waiting", place=self.name, text=text, count=waiting), "status")

    def _warn_of_dead_letters(self, sample: Sample) -> None:
        without_tenant = sum(message.known_tenant is None for message in sample.messages)
        if without_tenant and self.reading.selection.tenants:
            text = f"{counted(without_tenant, 'dead-lettered message names', 'dead-lettered messages name')} no tenant."
            gap = Gap(kind="no tenant", place=self.name, text=text, count=without_tenant)
            self._gap(gap, "dlq", "list", "--messages")
        others = replace(self.reading.selection, ids=())
        unread = sum(one.event_id is None and others.matches(one, now=self.reading.now) for one in sample.messages)
        if unread and self.reading.selection.ids:
            text = f"{counted(unread, 'dead-lettered message has', 'dead-lettered messages have')} no readable ID."
            self._gap(Gap(kind="no id", place=self.name, text=text, count=unread), "dlq", "list", "--messages")
        if sample.unseen:
            why = why_unseen(at_limit=sample.at_limit) if sample.complete else f"beyond the first {DEAD_LETTERS:,}"
            text = f"About {counted(sample.unseen, 'dead-lettered message was', 'dead-lettered messages were')}"
            gap = Gap(kind="cut", place=self.name, text=f"{text} not read: {why}.", count=sample.unseen)
            self._gap(gap, "dlq", "list", "--all")
        if sample.hidden:
            text = (
                f"{counted(len(sample.hidden), 'dead-lettered message stays', 'dead-lettered messages stay')} hidden "
                "for up to 5 minutes. Fix: allow sqs:ChangeMessageVisibility."
            )
            self.reading.gaps.append(Gap(kind="failed", place=self.name, text=text, count=len(sample.hidden)))

    def _warn_of_default_tenant(self) -> None:
        foreign = self.settings.foreign
        tenants = self.reading.selection.tenants
        if foreign is not None and foreign.tenant_id and tenants and foreign.tenant_id not in tenants:
            text = f"Messages from other producers that have no tenant are assigned to the tenant {foreign.tenant_id}."
            gap = Gap(kind="elsewhere", place=self.name, text=text, hint="default tenant")
            self._gap(gap, "find", "--tenant", foreign.tenant_id)

    def _warn_of_expired_rows(self) -> None:
        has_lasting_rows = any(location.once_per in DEDUPLICATING_MODES for location in self.settings.load_from)
        exception = "Files that are loaded once per name or content keep their rows." if has_lasting_rows else ""
        self.reading.note_expiry(self.name, self.settings.inbox_ttl_seconds, exception=exception)

    def _gap(self, gap: Gap, *command: str) -> None:
        self.reading.gaps.append(replace(gap, command=self.command(*command)))


def _keys_covered_by(message: DeadLetteredMessage) -> list[str]:
    keys = []
    if message.dead_lettered is not None:  # a message with no identity has a row of its own
        keys += dead_letter_keys(message.dead_lettered.original_message_id)
    if message.envelope is not None:  # an uploaded file that has no row would be listed as not received
        keys.append(_key_of_content(message.inbox_key, message.envelope.fingerprint))
    return keys


def _key_of_content(key: str | None, fingerprint: str) -> str:
    """Return the `Match.key` of one version of a file, since several versions can have the same row key."""
    return f"{key} {fingerprint}"


def as_argument(event_id: str | None, key: str) -> str:
    """Return an event's ID for use in a command, or its row key if the ID is missing or looks like an option."""
    return key if not event_id or event_id.startswith("-") else event_id


def domain_ref_in(body: str | None) -> Mapping[str, str | int] | None:
    """Return the ``domainRef`` from a message body, or None if the body is missing or isn't a JSON object."""
    try:
        return dict(json.loads(body or "").get("domainRef", {}))
    except (AttributeError, TypeError, ValueError):
        return None
