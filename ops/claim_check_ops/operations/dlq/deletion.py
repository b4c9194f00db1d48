"""Deletes dead-lettered messages after backing them up to a file."""

import json
import os
import secrets
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from claim_check.dead_letters.archive import ArchivedMessage, UnreadableDelivery, encode_archived
from claim_check.dead_letters.messages import original_message_id
from claim_check.errors import ClaimCheckError, ErrorCode
from claim_check.inbox import Status
from claim_check.inbox.rows import InboxRow
from claim_check.messages.delivery import Delivery, queue_name
from claim_check.messages.payload_kinds import ComparedClaim
from claim_check.publish.parallel import ParallelCalls
from claim_check.spec.tables import dead_letter_keys
from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE, FIRST_MESSAGE_ID, ORIGINAL_MESSAGE_ID
from claim_check_ops.operations.dlq.inbox_copies import kept_delivery, kept_messages
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
from claim_check_ops.operations.dlq.selecting import (
    checked_selection,
    ids_of,
    selected_messages,
    unambiguous,
    unmatched_ids,
)
from claim_check_ops.operations.dlq.sources import Source
from claim_check_ops.operations.dlq.uploads import is_by_name
from claim_check_ops.operations.dlq.views import Document
from claim_check_ops.operations.events.advice import committed_items, what_stays
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.inspector import PARALLEL
from claim_check_ops.operations.events.row_views import deletion_note
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted, operator

_GIVEN_UP: Final = (Status.DEAD_LETTERING, Status.DEAD_LETTERED, Status.DELETED)
_NO_WRITE_ACCESS: Final = ("AccessDenied", "AccessDeniedException", "InsufficientPrivilege", "ReadOnlySqlTransaction")
"""DynamoDB's and PostgreSQL's codes for a denied write. The stores raise the same class of error as in an outage."""


class Deleted(NamedTuple):
    """What `delete` has done, or would do."""

    deletion: Deletion
    sample: Sample
    selected: Sequence[DeadLetteredMessage]
    only_in_inbox: int
    unmatched_ids: Sequence[str]
    warnings: Sequence[str]

    @property
    def succeeded(self) -> bool:
        if self.unmatched_ids or self.deletion.refused or self.deletion.inbox_failure:
            return False
        named = set(self.deletion.selection.ids)
        return not self.sample.unseen or (bool(named) and named <= {message.id for message in self.selected})

    def document(self) -> Document:
        deletion = self.deletion
        return {
            "unmatchedIds": self.unmatched_ids,
            "messages": [message.id for message in self.selected],
            "notDeleted": sorted(deletion.refused),
            "unseen": self.sample.unseen,
            "copies": str(deletion.copies) if deletion.copies.exists() else None,
            "warnings": list(filter(None, [*self.warnings, inbox_warning(deletion).removeprefix("Warning: ")])),
        }


def delete(dlq: DeadLetterQueue, selection: Selection, note: str, *, dry_run: bool, sees_archive: bool) -> Deleted:
    """Delete the selected messages. Unless it ``sees_archive``, one that seems to have expired may be archived."""
    now = dlq.runtime.now()
    find_expired = partial(only_in_inbox, dlq, selection if sees_archive else Selection(), now=now)
    exact = selection if dry_run else unambiguous(dlq, selection, now=now, further=find_expired)
    deletion = Deletion(dlq, exact, note, now=now)
    try:
        sample = dlq.sample(visit=None if dry_run else deletion.visit, bodies=False, arrivals=bool(exact.ids))
        if not dry_run:
            deletion.finish(sample)
        expired = find_expired(sample)
        sample.messages += expired
        if not dry_run:
            deletion.remove_from_inbox(expired)
    except KeyboardInterrupt, ClaimCheckError:
        if deletion.copies.exists():
            dlq.observer.warn(f"Copies of the deleted messages are in {deletion.copies}.")
            dlq.observer.warn("Some selected messages may remain. To see them, repeat the command without --go.")
        else:
            dlq.observer.warn("Nothing was deleted.")
        raise
    selected = checked_selection(dlq, sample, exact, now) if dry_run else selected_messages(sample, exact, now)
    unmatched = unmatched_ids(dlq.observer, selection, ids_of(selected), is_partial=sample.is_partial)
    warnings = list(_event_warnings(dlq, selected, deleted=not (dry_run or deletion.refused)))
    return Deleted(deletion, sample, selected, len(expired), unmatched, warnings)


def only_in_inbox(
    dlq: DeadLetterQueue, selection: Selection, sample: Sample, *, now: float
) -> list[DeadLetteredMessage]:
    """Return the inbox's copies of the messages that ``--id`` names, but that have left the queue and its archive."""
    found = ids_of(message for message in sample.messages if selection.matches(message, now=now))
    named = Selection(ids=selection.ids_not_among(found))
    if not named.ids or sample.unseen or dlq.ingest or dlq.source_queue or dlq.url != dlq.settings.dlq_url:
        return []
    received = {message.inbox_key for message in sample.messages}
    rows = [row for row in dlq.dead_lettered_rows() if named.has_row(row) and row.kept_message.is_readable]
    rows = [row for row in rows if row.key not in received]
    return kept_messages(dlq, rows, [kept_delivery(row, dlq.settings) for row in rows])


class Deletion:
    """Deletes the selected messages, each only after its backup has been flushed to disk.

    Attributes:
        copies: The backup file, which also records who deleted each message, and why.
        refused: The IDs of the messages that couldn't be deleted.
        inbox_failure: Why the inbox couldn't be updated, unless the operator just lacks the optional write access.
        inbox_denial: The code with which the inbox denied that access.
        inbox_keeps_copies: Whether a row that couldn't be updated has a copy of its message.
    """

    def __init__(self, dlq: DeadLetterQueue, selection: Selection, note: str, *, now: float) -> None:
        """Choose a name for the backup file. The file isn't created until there is a message to write."""
        self.selection = selection
        self._record = {"deletedBy": operator(), "note": note}
        self._note = deletion_note(note, now=now)
        self._dlq = dlq
        self.now = now
        self.copies = Path(f"deleted-{queue_name(dlq.url)}-{secrets.token_hex(4)}.jsonl")
        self.refused: set[str] = set()
        self.inbox_failure: str | None = None
        self.inbox_denial: str | None = None
        self.inbox_keeps_copies = False
        self._rows_as_found: dict[str, InboxRow] = {}

    def as_found(self, message: DeadLetteredMessage) -> DeadLetteredMessage:
        """Return a message with its inbox row as it was before this run marked the row as deleted.

        Marking overwrites the reason and the error, by which the event's other messages are still to be selected.
        """
        if message.row is None or message.row.status is not Status.DELETED:
            return message
        return replace(message, row=self._rows_as_found.get(message.row.key, message.row))

    def visit(self, source: Source, messages: Sequence[DeadLetteredMessage]) -> None:
        messages = [message for message in messages if self.selection.matches(self.as_found(message), now=self.now)]
        selected = [message.delivery for message in messages]
        readable = [
            delivery for delivery in selected if not isinstance(delivery, UnreadableDelivery)
        ]  # an unreadable message can't be backed up, so it isn't deleted
        self._back_up(readable)
        self.refused |= {delivery.sqs_message_id for delivery in selected if delivery not in readable} | set(
            source.remove(readable)
        )
        deleted = [message for message in messages if message.id not in self.refused]
        try:
            self._close_rows(deleted)
        except ClaimCheckError as error:
            self._note_inbox_error(error, deleted)

    def finish(self, sample: Sample) -> None:
        """After the last `visit`, close the rows that need a full read. The sample gets its rows back as found."""
        sample.messages = list(map(self.as_found, sample.messages))
        if sample.complete and not sample.unseen:
            self.close_redriven_rows(sample.messages)

    def close_redriven_rows(self, found: Sequence[DeadLetteredMessage]) -> None:
        """After a full read, mark each row that has a deleted message's earlier ID, unless a duplicate remains."""
        own = [message for message in found if not message.is_conflict]
        kept = {one.inbox_key for one in own if one.id in self.refused or not self.selection.matches(one, now=self.now)}
        if deleted := [message for message in own if message.inbox_key not in kept and row_predates_redrive(message)]:
            rows = [message.row for message in deleted if message.row]
            try:
                self._close_rows(deleted, earlier_ids=[row.sqs_message_id for row in rows])
            except ClaimCheckError as error:  # a sample's rows come without their copies
                self.inbox_keeps_copies |= self._dlq.settings.keep_messages and any(row.is_dead_letter for row in rows)
                self._note_inbox_error(error, deleted)

    def remove_from_inbox(self, messages: Sequence[DeadLetteredMessage]) -> None:
        """Back up and delete messages that exist only as copies in the inbox, if they match the operator's filters."""
        for message in messages:
            if message.row is not None and self.selection.matches(message, now=self.now):
                self._back_up([message.delivery])
                try:
                    self._dlq.inbox_changes.mark_deleted(message.row, note=self._note)
                except ClaimCheckError as error:
                    self.refused.add(message.id)
                    self._note_inbox_error(error, [message])

    def _note_inbox_error(self, error: ClaimCheckError, messages: Sequence[DeadLetteredMessage]) -> None:
        self.inbox_keeps_copies |= any(one.row and not one.row.kept_message.is_missing for one in messages)
        code = error._aws_code  # noqa: SLF001 - not public API
        if code in _NO_WRITE_ACCESS:
            self.inbox_denial = code
        else:
            self.inbox_failure = str(error)

    def _back_up(self, readable: Sequence[Delivery]) -> None:
        if readable:
            copies = (json.loads(encode_archived(ArchivedMessage.of(delivery, now=self.now))) for delivery in readable)
            self.copies.touch(mode=0o600)
            with self.copies.open("a", encoding="utf-8") as file:
                file.writelines(json.dumps(copy | self._record) + "\n" for copy in copies)
                file.flush()
                os.fsync(file.fileno())

    def _close_rows(self, messages: Sequence[DeadLetteredMessage], *, earlier_ids: Sequence[str] = ()) -> None:
        """Mark the messages' inbox rows as deleted, so that they expire, unless a row records another message."""
        settings = self._dlq.settings
        deleted_ids = {message.id for message in messages}
        original_ids = {original_message_id(message.delivery) for message in messages}
        ids = deleted_ids.union(original_ids, earlier_ids)
        rows = [message.row for message in messages if message.row]
        rows += self._dlq.inbox.rows([key for identity in original_ids for key in dead_letter_keys(identity)]).values()
        own = [row for row in rows if row.sqs_message_id in ids and row.consumer == settings.consumer]
        if settings.dlq_url is None:  # the consumer may be retrying the original of a copy: see `Inbox.reopen`
            own = [row for row in own if row.sqs_message_id in deleted_ids or row.status in _GIVEN_UP]
        self._rows_as_found |= {row.key: row.without_copy() for row in own if row.status is not Status.DELETED}
        inbox = self._dlq.inbox_changes
        with ParallelCalls(PARALLEL) as pool:
            pool.map(lambda row: inbox.mark_deleted(row, note=self._note), own)
            pool.map(self._keep_loaded_content, messages)

    def _keep_loaded_content(self, message: DeadLetteredMessage) -> None:
        """Record that an upload was discarded, if it conflicts with a fully loaded file of the same name."""
        row = message.row
        if row is None or not row.is_completed or message.envelope is None or message.reason != ErrorCode.CONFLICT:
            return
        has_run = message.dead_lettered is not None and message.dead_lettered.attempts > 0  # the code is the handler's
        if not has_run and message.origin == "own" and isinstance(message.envelope.payload, ComparedClaim):
            self._dlq.inbox_changes.record_replaced(replace(row, fingerprint=message.envelope.fingerprint))


def row_predates_redrive(message: DeadLetteredMessage) -> bool:
    """Return whether a redriven message's row has an earlier SQS ID, as it does until a consumer starts on it."""
    noted = message.delivery.noted(ATTRIBUTE_REDRIVE)
    earlier_ids = noted.get(FIRST_MESSAGE_ID), noted.get(ORIGINAL_MESSAGE_ID)
    return message.row is not None and message.row.sqs_message_id in earlier_ids


def _event_warnings(dlq: DeadLetterQueue, selected: Sequence[DeadLetteredMessage], *, deleted: bool) -> Iterator[str]:
    given_up = [message for message in selected if not (message.is_conflict and is_by_name(dlq.settings, message))]
    by_name = all(is_by_name(dlq.settings, message) for message in given_up)
    own = {message.inbox_key for message in selected if not message.is_conflict}  # a conflict has another's row
    is_gone = deleted and all(message.inbox_key in own for message in given_up if committed_items(message.row))
    if warning := what_stays((message.row for message in given_up), by_name=by_name, deleted=is_gone):
        yield warning
    reruns = [message.row for message in selected if message.delivery.was_completed]
    if reopened := {row.key for row in reruns if row is not None and not row.is_completed}:
        yield (
            f"A rerun has reopened {counted(len(reopened), 'completed event')}, so a duplicate would be applied again. "
            f"To prevent that, run `{suggest('inbox skip ID')}` for each one within a day of deleting its message."
        )


def inbox_warning(deletion: Deletion) -> str:
    cause = deletion.inbox_failure or deletion.inbox_denial
    if cause is None:
        return ""
    left = "a copy" if deletion.inbox_keeps_copies else "the state"
    text = f"The inbox could not be updated ({cause}), so it keeps {left} of what you deleted until its rows expire."
    if deletion.inbox_keeps_copies:
        text += f" To remove a copy sooner, run `{_command_to_remove_copy(deletion)}` with its event ID."
        if not deletion.inbox_failure:
            text += " That can erase the event and its payload for every consumer, even one that hasn't processed it."
    if deletion.inbox_denial:
        text += " To prevent this, get InboxTable.grant_rerun, or a PostgreSQL connection that can write."
    return f"Warning: {text}"


def _command_to_remove_copy(deletion: Deletion) -> str:
    if deletion.inbox_failure:
        return suggest("dlq delete --id ID")
    tenants = list(deletion.selection.tenants)
    return suggest("erase --id ID", tenant=tenants[0] if len(tenants) == 1 else "TENANT")
