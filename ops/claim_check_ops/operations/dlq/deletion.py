"""Deletes dead-lettered messages after backing them up to a file."""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

from botocore.exceptions import ClientError

from claim_check.dead_letters.archive import ArchivedMessage, UnreadableDelivery, encode_archived
from claim_check.dead_letters.messages import original_message_id
from claim_check.errors import ClaimCheckError, ErrorCode
from claim_check.inbox.kept_messages import has_message
from claim_check.inbox.message_copies import without_copy
from claim_check.inbox.rows import InboxRow, is_dead_letter, is_deleted
from claim_check.messages.delivery import Delivery, queue_name
from claim_check.messages.payload_kinds import ComparedClaim
from claim_check.publish.parallel import ParallelCalls
from claim_check.spec.tables import dead_letter_keys
from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE, FIRST_MESSAGE_ID, ORIGINAL_MESSAGE_ID
from claim_check_ops.operations.dlq.inbox_copies import kept_delivery
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample, Source
from claim_check_ops.operations.events.dead_letters import PARALLEL, DeadLetteredMessage
from claim_check_ops.operations.events.lookup import MAX_ROWS
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.terminal import operator, printable

_GIVEN_UP: Final = ("DEAD_LETTERING", "DEAD_LETTERED")
_NO_WRITE_ACCESS: Final = ("AccessDenied", "AccessDeniedException", "InsufficientPrivilege", "ReadOnlySqlTransaction")
"""DynamoDB's and PostgreSQL's codes for a denied write. The stores raise the same class of error as in an outage."""


def only_in_inbox(
    dlq: DeadLetterQueue, selection: Selection, sample: Sample, *, now: float
) -> list[DeadLetteredMessage]:
    """Find the messages named by ``--id`` that survive only as copies in the inbox, and return those copies.

    These messages are no longer in the dead-letter queue or its archive.
    """
    found = {identity for message in sample.messages if selection.matches(message, now=now) for identity in message.ids}
    named = Selection(ids=selection.ids_not_among(found))
    if not named.ids or sample.unseen or dlq.ingest or dlq.source_queue or dlq.url != dlq.settings.dlq_url:
        return []
    try:
        dead_lettered = islice(dlq.inbox.open_rows(dlq.settings.consumer, state="DEAD_LETTERED"), MAX_ROWS)
        rows = [row for row in dead_lettered if named.has_row(row) and is_dead_letter(row) and has_message(row)]
    except (ClaimCheckError, ClientError):  # permission to search the inbox is optional
        return []
    received = {message.inbox_key for message in sample.messages}
    rows = [row for row in rows if row.key not in received]
    messages = dlq.inspector.read([kept_delivery(row, dlq.settings) for row in rows], source="inbox")
    return [replace(message, row=row) for message, row in zip(messages, rows, strict=True)]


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
        self._note = printable("deleted by {deletedBy}: {note}".format_map(self._record))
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
        if message.row is None or not is_deleted(message.row):
            return message
        return replace(message, row=self._rows_as_found.get(message.row.key, message.row))

    def visit(self, source: Source, messages: Sequence[DeadLetteredMessage]) -> None:
        """Back up and then delete the messages in this batch that match the operator's filters."""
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
                self.inbox_keeps_copies |= self._dlq.settings.keep_messages and any(map(is_dead_letter, rows))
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
        self.inbox_keeps_copies |= any(message.row and message.row.message for message in messages)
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
        """Mark the inbox rows of these messages as deleted, so that the rows expire.

        A row is left alone if it records a different SQS message.
        """
        settings = self._dlq.settings
        deleted_ids = {message.id for message in messages}
        original_ids = {original_message_id(message.delivery) for message in messages}
        ids = deleted_ids.union(original_ids, earlier_ids)
        rows = [message.row for message in messages if message.row]
        rows += self._dlq.inbox.rows([key for identity in original_ids for key in dead_letter_keys(identity)]).values()
        own = [row for row in rows if row.sqs_message_id in ids and row.consumer == settings.consumer]
        if settings.dlq_url is None:  # the consumer may be retrying the original of a copy: see `Inbox.reopen`
            own = [row for row in own if row.sqs_message_id in deleted_ids or row.state in _GIVEN_UP]
        self._rows_as_found |= {row.key: without_copy(row) for row in own if not is_deleted(row)}
        inbox = self._dlq.inbox_changes
        with ParallelCalls(PARALLEL) as pool:
            pool.start(lambda row: inbox.mark_deleted(row, note=self._note), own, wait=True)()
            pool.start(self._keep_loaded_content, messages, wait=True)()

    def _keep_loaded_content(self, message: DeadLetteredMessage) -> None:
        """Record in the inbox that an upload was discarded, after the operator has deleted its dead-lettered message.

        This applies only to an upload that conflicts with a fully loaded file of the same name.
        """
        row = message.row
        if row is None or row.state != "COMPLETED" or message.envelope is None or message.reason != ErrorCode.CONFLICT:
            return
        if message.origin == "own" and isinstance(message.envelope.payload, ComparedClaim):
            self._dlq.inbox_changes.record_replaced(replace(row, fingerprint=message.envelope.fingerprint))


def row_predates_redrive(message: DeadLetteredMessage) -> bool:
    """Return whether a redriven message's row has an earlier SQS ID, as it does until a consumer starts on it."""
    noted = message.delivery.noted(ATTRIBUTE_REDRIVE)
    earlier_ids = noted.get(FIRST_MESSAGE_ID), noted.get(ORIGINAL_MESSAGE_ID)
    return message.row is not None and message.row.sqs_message_id in earlier_ids
