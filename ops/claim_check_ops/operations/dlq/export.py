"""Finds a failed message, and writes it and its payload to a new private folder."""

import math
import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO, Final

from claim_check.consume.acceptance import read
from claim_check.consume.payload_reader import PayloadReader
from claim_check.dead_letters.archive import ArchivedMessage, UnreadableDelivery, encode_archived
from claim_check.dead_letters.exported import (
    ENVELOPE_FILE,
    MESSAGE_FILE,
    UNVERIFIED_PAYLOAD_FILE,
    ExportedChange,
    ExportedEvent,
    encode_exported,
)
from claim_check.dead_letters.messages import original_message_id
from claim_check.errors import ClaimCheckError, InvalidEnvelope, InvalidSetting, MissingPayload, PermanentError
from claim_check.handler.call_loop import CallLoop
from claim_check.inbox import InboxRow, Status
from claim_check.ingest.applying import Applier
from claim_check.ingest.events import ObjectChange
from claim_check.messages.delivery import Delivery
from claim_check.payloads.download import CHUNK_BYTES
from claim_check.payloads.payload import verified
from claim_check.payloads.room import Amount
from claim_check.payloads.verified_stream import VerifiedStream, open_stream
from claim_check.runtime import Deadline
from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check.sharing.permits import Permit, Permits
from claim_check.spec.limits import S3_MAX_OBJECT_BYTES
from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE, REDRIVE_RERUN
from claim_check.testing.ledger import InMemoryLedger
from claim_check_ops.operations.dlq.inbox_copies import kept_delivery, kept_messages, why_no_copy, with_note
from claim_check_ops.operations.dlq.ingests import DeadLetteredNotification
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
from claim_check_ops.operations.dlq.selecting import NoSuchMessage, check_other_tenants, messages_with_id
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.lookup import END_OF_TIME, EventIds, find, several_tenants, tenant_of
from claim_check_ops.shell.suggestions import suggest

_INCOMPLETE_FILE: Final = "incomplete"
"""The temporary name of a payload until it's verified. The file is left behind only if the process is killed."""


class NotExported(ClaimCheckError):
    """The message couldn't be exported, and nothing was written."""


class _NotOneChange(PermanentError):
    """An S3 notification isn't about exactly one object, or the object has since been replaced or removed."""

    code = "NotOneChange"


@dataclass(frozen=True, slots=True)
class Export:
    """The name of an export's payload file, if it has one, or else the problem that keeps a handler from running."""

    payload_file: str | None
    problem: str | None


def check_new(folder: Path) -> None:
    if os.path.lexists(folder):
        raise InvalidSetting(f"{folder} already exists. Fix: name a new folder")


def find_message(dlq: DeadLetterQueue, identity: str) -> tuple[Sample, DeadLetteredMessage]:
    """Find a message's latest copy in the DLQ, or else in the inbox. Raise if the ID is unknown or ambiguous."""
    sample = Sample()
    if not dlq.is_missing:
        sample = dlq.sample(
            keep=lambda message: identity in message.ids,
            visit=lambda _, messages: any(message.id == identity for message in messages),  # other IDs are not unique
        )
    named = _kept_in_inbox(dlq, identity) if not sample.messages and dlq.ingest is None else []
    if not named and dlq.is_missing:
        fix = f"take an ID from `{suggest('inbox list', consumer=dlq.settings.service)}`"
        raise NoSuchMessage(f"No blocking or skipped event has the ID {identity}. Fix: {fix}")
    named = named or messages_with_id(dlq, sample, identity)
    candidates = [message for message in named if message.id == identity] or named
    if len({(message.inbox_key, message.delivery.body) for message in candidates}) > 1:
        choices = ", ".join(f"{message.id} (tenant {message.tenant_id}, {message.reason})" for message in candidates)
        raise InvalidSetting(f"{identity}: {len(candidates)} messages have this ID. Fix: name one of these: {choices}")
    latest = max(candidates, key=lambda message: message.arrived_at)
    check_other_tenants(dlq, [identity], [latest])
    return sample, latest


def _kept_in_inbox(dlq: DeadLetterQueue, identity: str) -> list[DeadLetteredMessage]:
    settings = dlq.settings
    blocks = settings.dlq_url is None
    rows = find(dlq.inbox, identity, consumer=settings.consumer, tenant=None)
    if blocks and not any(identity in {row.key, row.sqs_message_id} for row in rows):  # other IDs aren't unique
        completed = dlq.inbox.completed_rows(settings.consumer, after=0, before=END_OF_TIME)  # scans the whole table
        rows = list({row.key: row for row in (*rows, *filter(EventIds([identity]).of, completed))}.values())
    rows = [row for row in rows if _can_be_exported(row, blocks=blocks)]
    if len(tenants := set(map(tenant_of, rows))) > 1:
        choices = ", ".join(sorted(f"{shlex.quote(row.key)} (tenant {tenant_of(row)})" for row in rows))
        raise InvalidSetting(f"{identity}: {several_tenants(tenants)}. Fix: name one of these: {choices}")
    kept = [row for row in rows if row.kept_message.is_readable]
    if rows and not kept:
        raise NotExported(f"The inbox has no copy of {identity}: {why_no_copy(rows[0], settings)}")
    return kept_messages(dlq, kept, [_as_exported(row, settings) for row in kept])


def _can_be_exported(row: InboxRow, *, blocks: bool) -> bool:
    if row.is_dead_letter and row.kept_message.is_readable:
        return True
    return row.status is Status.SKIPPED or (blocks and not row.is_completed)


def _as_exported(row: InboxRow, settings: ConsumerSettings) -> Delivery:
    delivery = kept_delivery(row, settings)
    if row.kept_message.copy is None:  # the short form keeps attributes in the body, which is read only in a rerun
        return with_note(delivery, ATTRIBUTE_REDRIVE, {REDRIVE_RERUN: True})
    return delivery


def export_message(dlq: DeadLetterQueue, message: DeadLetteredMessage, folder: Path) -> Export:
    """Write a message and its payload to a new folder.

    A permanent problem with the payload is recorded in the export. After any other error, the folder is removed so that
    the export can be retried.

    Raises:
        InvalidSetting: The folder exists.
        NotExported: The message can't be read, or the folder can't be written.
        AccessDenied, Unavailable: S3 didn't return the payload.
    """
    if isinstance(message.delivery, UnreadableDelivery):
        raise NotExported(f"{message.refusal}. Fix: download {message.id} from the archive bucket")
    with _new_folder(folder):
        with _private_file(folder / MESSAGE_FILE) as file:
            file.write(encode_archived(ArchivedMessage.of(message.delivery, now=dlq.runtime.now())))
        exported: ExportedEvent | ExportedChange | None = None
        payload_file = None
        problem = None
        try:
            if dlq.ingest is not None and isinstance(message, DeadLetteredNotification):
                exported = _save_object(dlq, dlq.ingest, message, folder)
            else:
                exported = _event(dlq.settings, message)
                _save_payload(dlq, message, exported, folder)
            payload_file = exported.payload_file
        except (PermanentError, MissingPayload) as error:
            problem = f"{error.code}: {error}"
        with _private_file(folder / ENVELOPE_FILE) as file:
            file.write(encode_exported(exported, problem=problem))
    return Export(payload_file, problem)


# --- Events of consumers --------------------------------------------------------------------------------------------


def _event(settings: ConsumerSettings, message: DeadLetteredMessage) -> ExportedEvent:
    """Return the event as its handler saw it, or raise the error with which the consumer would reject it."""
    if message.envelope is None or message.inbox_key is None:
        raise message.refusal or InvalidEnvelope("body: no envelope")
    attempt = message.attempts or 1
    row = message.row
    last_error = None
    has_failed_before = attempt > 1 or message.delivery.redriven
    if has_failed_before and row is not None and row.sqs_message_id == original_message_id(message.delivery):
        last_error = None if row.last_error is None else row.display.text
    return ExportedEvent(
        envelope=message.envelope,
        attempt=attempt,
        effect_token=message.inbox_key,
        last_error=last_error,
        bucket=settings.bucket,
        payload_access=settings.payload_access,
    )


def _save_payload(dlq: DeadLetterQueue, message: DeadLetteredMessage, event: ExportedEvent, folder: Path) -> None:
    """Download a payload as its consumer would, but without the limits on event version, age, size, or media type."""
    settings = replace(
        dlq.settings,
        event_types={},
        inbox_ttl_seconds=sys.maxsize,
        content_types=(),
        max_payload_bytes=S3_MAX_OBJECT_BYTES,
        payload_access="stream",
    )
    if message.refusal is not None:
        # If the message was rejected for its version or age, its claim hasn't been checked yet.
        error = read(message.delivery, settings, dlq.runtime).error
        if error is not None:
            raise error
    name = event.payload_file
    if name is None:
        return
    reader = PayloadReader(settings, lambda _: dlq.objects, dlq.runtime)
    permit = _permit(dlq, settings)

    def save() -> None:
        payload = reader.open(event.envelope, permit)
        if payload is not None:
            with verified(payload):
                _save(open_stream(payload), folder / name)

    CallLoop(permit.turn, dlq.runtime, {}).of_handler(save, permit)


# --- Notifications of ingests ---------------------------------------------------------------------------------------


def _save_object(
    dlq: DeadLetterQueue, ingest: IngestSettings, message: DeadLetteredNotification, folder: Path
) -> ExportedChange:
    """Run `S3Ingest`'s code on a notification, with an empty ledger, and a handler that saves the object."""
    if message.refusal is not None:
        raise message.refusal
    if len(message.events) != 1:
        raise _NotOneChange(f"the notification is about {len(message.events)} objects, and an export needs exactly one")
    changes = []

    def apply_put(change: ObjectChange, stream: VerifiedStream | None, _transaction: object) -> None:
        if stream is not None:
            _save(stream, folder / UNVERIFIED_PAYLOAD_FILE)
        changes.append(ExportedChange(change=change, has_content=stream is not None))

    def apply_delete(change: ObjectChange, _transaction: object) -> None:
        changes.append(ExportedChange(change=change, has_content=False))

    settings = replace(ingest, max_object_bytes=S3_MAX_OBJECT_BYTES)
    applier = Applier(
        apply_put, apply_delete, settings=settings, ledger=InMemoryLedger(), objects=dlq.objects, runtime=dlq.runtime
    )
    applier.apply(message.events[0], _permit(dlq, settings))
    if not changes:
        raise _NotOneChange("the object has since been replaced or removed, so the ingest would skip this message")
    return changes[0]


def _permit(dlq: DeadLetterQueue, settings: ConsumerSettings | IngestSettings) -> Permit:
    """Return a permit that reserves nothing and has no deadline, because an export only streams to disk."""
    return Permit(Permits(settings), Deadline(dlq.runtime, math.inf), Amount())


# --- Files ----------------------------------------------------------------------------------------------------------


@contextmanager
def _new_folder(folder: Path) -> Iterator[None]:
    """Create a folder that only its owner can access and that Git ignores, and remove it if the block fails."""
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        check_new(folder)
        folder.mkdir(mode=0o700)
        try:
            with _private_file(folder / ".gitignore") as file:
                file.write(b"*\n")
            yield
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise
    except OSError as error:
        raise NotExported(f"{folder}: {error.strerror}. Fix: name a new folder in a writable location") from error


def _private_file(path: Path) -> BinaryIO:
    return open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))


def _save(stream: VerifiedStream, path: Path) -> None:
    """Copy a payload to a file, which gets its final name only after the whole payload has been read and verified."""
    incomplete = path.with_name(_INCOMPLETE_FILE)
    try:
        with _private_file(incomplete) as file:
            shutil.copyfileobj(stream, file, CHUNK_BYTES)
        incomplete.rename(path)
    finally:
        incomplete.unlink(missing_ok=True)
