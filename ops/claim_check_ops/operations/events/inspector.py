"""Decodes dead-lettered messages, and joins them with their inbox rows."""

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from claim_check.consume.acceptance import read
from claim_check.dead_letters.archive import UnreadableDelivery
from claim_check.dead_letters.messages import dead_letter_reason
from claim_check.drops.file_rows import KnownFile, read_files
from claim_check.drops.notifications import files_in
from claim_check.errors import PermanentError, ReadRefused, Unavailable
from claim_check.foreign.extended_client import is_envelope
from claim_check.foreign.reading import for_decoder, recorded_translator, without_record
from claim_check.inbox import InboxReader, InboxRow, Status
from claim_check.inbox.rows import replaced_key
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import ComparedClaim
from claim_check.payloads.objects import ObjectStore
from claim_check.publish.parallel import ParallelCalls
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.spec import tables
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, Unreadable
from claim_check_ops.operations.events.malformed import UnverifiedIds, fields_in
from claim_check_ops.operations.events.payload_checks import PayloadCheck, check_payload
from claim_check_ops.operations.events.source_queues import Origins

PARALLEL: Final = 16
"""The maximum number of concurrent requests, such as HEAD requests for payloads."""


_WAITING_IDS_SECONDS: Final = 60
"""How long the list of waiting messages is reused, so that a large queue doesn't need a query for each batch."""


class MessageInspector:
    """Reads dead letters as their consumer would, but changes nothing."""

    def __init__(
        self,
        settings: ConsumerSettings,
        inbox: InboxReader,
        objects: ObjectStore,
        *,
        origins: Origins,
        runtime: Runtime,
        parallel: int = PARALLEL,
    ) -> None:
        """Create an inspector. With ``parallel=1``, it starts no threads."""
        self._settings = settings
        self._origins = origins
        self._runtime = runtime
        self._inbox = inbox
        self._objects = objects
        self._parallel = parallel
        self._waiting_ids: set[str] = set()
        self._waiting_ids_expire_at = -math.inf

    def read(self, deliveries: Sequence[Delivery], *, source: str) -> list[DeadLetteredMessage]:
        """Decode a batch of messages, and add what the inbox knows about each."""
        messages = [_with_what_is_readable(self._decode(delivery, source)) for delivery in deliveries]
        messages = self._with_ids_of_files(messages)
        rows = self._inbox.rows([message.inbox_key for message in messages if message.inbox_key is not None])
        messages = [self._with_row(message, rows.get(message.inbox_key or "")) for message in messages]
        replaced = self._ids_of_replaced(messages)
        return [replace(message, replaced=True) if message.id in replaced else message for message in messages]

    def check_payloads(self, messages: Sequence[DeadLetteredMessage]) -> list[PayloadCheck]:
        with ParallelCalls(self._parallel) as pool:
            return pool.map(partial(check_payload, self._settings, self._objects), messages)

    def _decode(self, delivery: Delivery, source: str) -> DeadLetteredMessage:
        message = DeadLetteredMessage(
            delivery=without_record(delivery),
            source=source,
            envelope=None,
            refusal=None,
            dead_lettered=dead_letter_reason(delivery),
        )
        if isinstance(delivery, UnreadableDelivery):
            return replace(message, refusal=Unreadable(str(delivery.error)))
        foreign = self._settings.foreign
        translate = None
        of_files = bool(self._settings.load_from) and files_in(delivery) is not None
        if foreign is not None and foreign.decode is not None and not of_files and for_decoder(delivery) is not None:
            message = replace(message, by_decoder=True)
            translate = recorded_translator(delivery)
            if translate is None:
                return message
        reading = read(delivery, self._settings, self._runtime, translate)
        envelope = reading.content
        inbox_key = None if envelope is None else self._inbox_key(envelope)
        refusal = without_frames(reading.error)
        return replace(message, envelope=envelope, refusal=refusal, inbox_key=inbox_key, of_files=of_files)

    def _inbox_key(self, envelope: Envelope) -> str:
        return tables.inbox_key(
            consumer=self._settings.consumer, tenant_id=envelope.tenant_id, idempotency_key=envelope.idempotency_key
        )

    def _with_ids_of_files(self, messages: Sequence[DeadLetteredMessage]) -> list[DeadLetteredMessage]:
        """Take each uploaded file's event ID from its row, which has another if it predates ``once_per``."""
        events = {
            message.id: message.envelope
            for message in messages
            if message.envelope is not None and isinstance(message.envelope.payload, ComparedClaim)
        }
        files = read_files(self._settings.consumer, list(events.values()), self._inbox.rows) if events else []
        known = {identity: file.event for identity, file in zip(events, files, strict=True)}
        return [
            replace(message, envelope=event, inbox_key=self._inbox_key(event))
            if (event := known.get(message.id))
            else message
            for message in messages
        ]

    def _with_row(self, message: DeadLetteredMessage, row: InboxRow | None) -> DeadLetteredMessage:
        origin = self._origins.of(message.delivery, row)
        if origin == "unsure" and message.source_queue is not None and not message.is_recorded_in(row):
            message, row = replace(message, unrelated_row=row), None
        return replace(message, row=row, origin=origin, was_waiting=self._was_waiting(message, row))

    def _was_waiting(self, message: DeadLetteredMessage, row: InboxRow | None) -> bool:
        if message.dead_lettered is not None:
            return False
        if row is not None:
            return row.status is Status.WAITING and not message.only_shares_key_with(row)
        return message.by_decoder and message.id in self._ids_of_waiting_messages()

    def _ids_of_waiting_messages(self) -> set[str]:
        """Search the inbox for waiting messages. Without the consumer's decoder, their rows' keys are unknown."""
        if self._runtime.monotonic() >= self._waiting_ids_expire_at:
            with suppress(ReadRefused, Unavailable):  # the messages can still be listed and redriven, as `UNTRACED`
                rows = self._inbox.open_rows(self._settings.consumer, state="FAILED")
                self._waiting_ids = {row.sqs_message_id for row in rows if row.status is Status.WAITING}
            self._waiting_ids_expire_at = self._runtime.monotonic() + _WAITING_IDS_SECONDS
        return self._waiting_ids

    def _ids_of_replaced(self, messages: Sequence[DeadLetteredMessage]) -> set[str]:
        """Return the IDs of the messages whose payload an operator has replaced, which a marker row records."""
        keys_by_id = {message.id: _replacement_records(message) for message in messages if message.is_conflict}
        if not keys_by_id:
            return set()
        markers = self._inbox.rows([key for keys in keys_by_id.values() for key in keys])
        return {identity for identity, keys in keys_by_id.items() if any(key in markers for key in keys)}


def without_frames(refusal: PermanentError | None) -> PermanentError | None:
    """Detach an error from its stack frames and causes, which refer to every body in the batch."""
    if refusal is not None:
        refusal.__traceback__ = None
        refusal.__cause__ = None
        refusal.__context__ = None
    return refusal


def _with_what_is_readable(message: DeadLetteredMessage) -> DeadLetteredMessage:
    if message.envelope is not None:
        return message
    fields = fields_in(message.delivery)
    return replace(message, unverified=UnverifiedIds.of(fields), is_meant_as_envelope=is_envelope(fields))


def _replacement_records(message: DeadLetteredMessage) -> list[str]:
    if message.row is None or message.envelope is None:
        return []
    if isinstance(message.envelope.payload, ComparedClaim):
        return KnownFile(message.envelope, message.row).replacement_records()
    return [replaced_key(message.row.key, message.envelope.fingerprint)]
