"""Turns an event into a message, in two steps.

`Preparation.draft` assigns the event's IDs, without any I/O. `Preparation.prepare` then reads and hashes the payload.
Small JSON goes inline. Anything else is uploaded to S3, and the message carries its claim.
"""

import re
from collections.abc import Callable, Hashable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

from claim_check.errors import InvalidEvent, PublishError
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage, is_event_bus, is_fifo
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.messages.event import AcceptedEvent, Event, has_encoded_json
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.payloads import source as payload_source
from claim_check.payloads.handover import failure_of
from claim_check.payloads.source import OnProgress, PayloadSource, Readable
from claim_check.payloads.writer import PayloadWriter
from claim_check.private_apis.credential_errors import credential_errors_as
from claim_check.publish.kept_ids import take_kept_id
from claim_check.publish.reused_files import file_has_changed, require_own_content
from claim_check.runtime import Runtime, published_to
from claim_check.settings import ProducerSettings
from claim_check.spec import object_keys
from claim_check.spec.limits import DEFAULT_RESERVE_BYTES, KIB, S3_MAX_OBJECT_BYTES, SQS_MAX_ATTRIBUTES
from claim_check.spec.wire_format import (
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_TENANT_ID,
    ATTRIBUTE_TRACEPARENT,
    ordinary_domain_ref,
)
from claim_check.telemetry import span, trace_context
lazy from claim_check.publish.extended_client_format import ExtendedClientFormat

_COMPRESSION_BYTES: Final = len('"compression":"gzip","uncompressedLength"') - len('"contentLength"')

CLAIM_SLACK_BYTES: Final = len(',"versionId":""') + 1024 + len(".999999999") + _COMPRESSION_BYTES
"""How much a claim can grow once its object is written, from a version ID, a key suffix, and compression fields."""

SMALL_BYTES: Final = 16 * KIB
"""The largest inline payload that isn't worth handing to a thread."""

_CHANGED_FILE: Final = (
    "the payload's file changed after its event was created, and the event gets the new content. If you reuse a file "
    "or buffer, publish each event before you write the next one's content, or pass the content as bytes"
)

_TRACE_HEADER: Final = re.compile("Root=[!-~]{1,1000}", re.ASCII)  # X-Ray's format; any other header is dropped


@dataclass(frozen=True, slots=True, kw_only=True)
class Draft:
    """An event whose IDs are assigned, but whose payload isn't stored yet."""

    index: int  # its position in a batch
    event: Event
    message_id: str
    idempotency_key: str
    published_at: datetime
    group_id: str | None
    trace_header: str | None
    trace_context: Mapping[str, str]
    on_progress: OnProgress | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Prepared:
    """A message that's ready to send. Its payload is either inline or already in S3."""

    envelope: Envelope = field(repr=False)
    payload: Inline | Claim = field(repr=False)
    message: OutgoingMessage = field(repr=False)
    size: int
    draft: Draft = field(repr=False)


class _OwnFormat:
    """The default *wire format*, in which a message's body is the envelope as JSON."""

    def encode(self, envelope: Envelope) -> tuple[str, dict[str, MessageAttribute]]:
        """Return the message's body, and any attributes that the format needs."""
        return encode(envelope), {}

    def can_inline(self, _text: str) -> bool:
        return True

    def for_upload(self, source: PayloadSource) -> PayloadSource:
        return source


class Preparation:
    """Builds one producer's messages."""

    def __init__(self, settings: ProducerSettings, writer: PayloadWriter, runtime: Runtime) -> None:
        self.queue_url = settings.queue_url
        self.fifo = is_fifo(settings.queue_url)
        self.max_payload_bytes = min(settings.max_payload_bytes, S3_MAX_OBJECT_BYTES)
        self._inline_limit = min(settings.inline_limit_bytes, settings.max_message_bytes)
        self._settings = settings
        self._writer = writer
        self._runtime = runtime
        self._format: _OwnFormat | ExtendedClientFormat = _OwnFormat()
        if settings.wire_format != "claim-check":  # for consumers that use Amazon's Extended Client Libraries
            self._format = ExtendedClientFormat(legacy=settings.wire_format == "extended-client-legacy")

    def draft(
        self, event: Event, trace_header: str | None = None, on_progress: OnProgress | None = None, *, index: int = 0
    ) -> Draft:
        """Assign an event's IDs and message group. Raise `InvalidEvent` if the destination can't accept the event."""
        if self.fifo and event.group_id is None:
            raise InvalidEvent(
                "group_id",
                "missing, and the queue is FIFO",
                limit="1 to 128 characters",
                fix="use the ID of the entity whose events must stay in order, such as a document",
            )
        if event.attributes and is_event_bus(self.queue_url):
            raise InvalidEvent(
                "attributes",
                f"{', '.join(event.attributes)}, but EventBridge events have no attributes",
                limit="no attributes",
                fix="use domain_ref, which rules can match, too",
            )
        published_to.get(set()).add(self.queue_url)  # lets a consumer notice a handler that publishes to its own queue
        # An event without an ID reuses the one from its last failed publish, so that a retry is only a duplicate.
        message_id = event.message_id or take_kept_id(event, self.queue_url) or self._runtime.new_id()
        return Draft(
            index=index,
            event=event,
            message_id=message_id,
            idempotency_key=event.idempotency_key or message_id,
            published_at=datetime.fromtimestamp(self._runtime.now(), UTC),
            group_id=self._message_group(event),
            trace_header=trace_header if trace_header and _TRACE_HEADER.fullmatch(trace_header) else None,
            trace_context={} if ATTRIBUTE_TRACEPARENT in event.attributes else trace_context(),
            on_progress=on_progress,
        )

    def _message_group(self, event: Event) -> str | None:
        if not event.group_id:
            return event.tenant_id if self._settings.fair_queues else None  # SQS shares capacity fairly among groups
        if not self._settings.tenant_groups:
            return event.group_id
        return object_keys.message_group(event.tenant_id, event.group_id)  # prefixed, so tenants can't block each other

    def prepare(self, draft: Draft, may_upload: Callable[[], bool] | None = None) -> Prepared:
        """Build an event's message, after uploading its payload if necessary. Raise only `ClaimCheckError`.

        The outbox passes ``may_upload``, which is called if the payload needs S3. If it returns False, nothing is
        uploaded, and the message must never be sent.
        """
        try:
            require_own_content(draft.event)  # raises if the caller has reused the file for another event
            with self.open_payload(draft, draft.event.payload) as source:
                self.warn_of_changed_file(draft.event)
                if inline := self.prepare_inline(draft, source):
                    return inline
                if may_upload is not None and not may_upload():
                    return self.build_message(draft, self.expected_claim(draft, source.content_length, source.sha256))
                return self.prepare_claim(draft, source)
        except Exception as error:  # noqa: BLE001 - reading the caller's file object can raise anything
            failure = failure_of(error)  # wraps any other type in a `PublishError`, and sets its cause
        raise failure

    def open_payload(
        self, draft: Draft, payload: Readable, turn: Hashable = None
    ) -> AbstractContextManager[PayloadSource]:
        """Open a payload for reading. This checks its size, and computes its SHA-256."""
        return payload_source.opened(
            payload,
            max_bytes=self.max_payload_bytes,
            part_size=self._writer.part_size,
            on_progress=draft.on_progress,
            turn=turn,
        )

    def prepare_small(self, draft: Draft, payload: object) -> Prepared | None:
        """Build the message for a small inline payload, which needs no I/O. Return None for any other."""
        if not isinstance(payload, bytes) or len(payload) > min(SMALL_BYTES, self.max_payload_bytes):
            return None
        return self.prepare_inline(draft, payload_source.of_bytes(payload))

    def prepare_inline(self, draft: Draft, source: PayloadSource) -> Prepared | None:
        """Build a message that carries its payload, or return None if the payload has to go to S3."""
        if draft.event.sensitive or self._settings.inline == "never":
            return None
        is_json = has_encoded_json(draft.event)  # what `Event.json` encoded doesn't have to be parsed again
        text = payload_source.json_text(source, draft.event.content_type, self._inline_limit, is_json=is_json)
        if text is None or not self._format.can_inline(text):  # None means that it's too long, or isn't JSON
            return None
        prepared = self.build_message(draft, Inline(content_type=draft.event.content_type, body=text))
        return prepared if self.size(prepared) <= self._inline_limit else None

    def prepare_claim(self, draft: Draft, source: PayloadSource) -> Prepared:
        """Upload a payload, and build a message with its claim."""
        # Check the size first, so that a message that can't be sent leaves no object behind.
        expected = self.build_message(draft, self.expected_claim(draft, source.content_length))
        self.check_size(expected, CLAIM_SLACK_BYTES)
        source = self._format.for_upload(source)
        self._runtime.telemetry.log("debug", "storing the payload", messageId=draft.message_id)
        with span("put_payload"), credential_errors_as(PublishError):
            claim = self._writer.put(
                source,
                tenant_id=draft.event.tenant_id,
                event_type=draft.event.event_type,
                idempotency_key=draft.idempotency_key,
                message_id=draft.message_id,
                content_type=draft.event.content_type,
            )
        self._runtime.telemetry.log("debug", "payload stored", messageId=draft.message_id)
        return self.build_message(draft, claim)

    def build_message(self, draft: Draft, payload: Inline | Claim) -> Prepared:
        """Wrap an inline payload or a claim in an envelope, and the envelope in an SQS message."""
        event = draft.event
        envelope = Envelope(
            message_id=draft.message_id,
            event_type=event.event_type,
            event_version=event.event_version,
            occurred_at=event.occurred_at,
            published_at=draft.published_at,
            tenant_id=event.tenant_id,
            correlation_id=event.correlation_id,
            idempotency_key=draft.idempotency_key,
            domain_ref=_domain_ref_of(event),
            payload=payload,
        )
        body, format_attributes = self._format.encode(envelope)
        strings = {ATTRIBUTE_EVENT_TYPE: event.event_type, ATTRIBUTE_TENANT_ID: event.tenant_id, **event.attributes}
        # SQS allows ten attributes. One stays free for a dead-letter reason, and tracing gets the rest: 0 or more.
        spare = SQS_MAX_ATTRIBUTES - 1 - len(strings) - len(format_attributes)
        strings.update(list(draft.trace_context.items())[:spare])
        attributes = {name: MessageAttribute(data_type="String", value=value) for name, value in strings.items()}
        message = OutgoingMessage(
            body=body,
            attributes=attributes | format_attributes,
            group_id=draft.group_id,
            deduplication_id=envelope.deduplication_id if self.fifo else None,
            trace_header=draft.trace_header,
        )
        return Prepared(envelope=envelope, payload=payload, message=message, size=message.size, draft=draft)

    def size(self, prepared: Prepared) -> int:
        """Return a message's size in bytes, including the space reserved for a tracer's attributes."""
        return prepared.size + DEFAULT_RESERVE_BYTES

    def check_size(self, prepared: Prepared, slack: int = 0) -> None:
        """Raise `InvalidEvent` unless a message still fits after it has grown by ``slack`` bytes."""
        size = self.size(prepared) + slack
        if size > self._settings.max_message_bytes:
            raise InvalidEvent(
                "attributes, domain_ref",
                f"the message without its payload has {size} bytes, including reserved space",
                limit=f"up to {self._settings.max_message_bytes} bytes",
                fix="move attributes and domain_ref into the payload",
            )

    def expected_claim(self, draft: Draft, content_length: int, sha256: str = "0" * 64) -> Claim:
        """Build the claim of a payload that isn't stored. The real one is up to `CLAIM_SLACK_BYTES` longer."""
        key = object_keys.object_key(
            tenant_id=draft.event.tenant_id,
            event_type=draft.event.event_type,
            idempotency_key=draft.idempotency_key,
            sha256=sha256,
        )
        return Claim(
            bucket=self._writer.bucket,
            key=key,
            content_type=draft.event.content_type,
            content_length=content_length,
            sha256=sha256,
        )

    def warn_of_changed_file(self, event: Event) -> None:
        """Warn if a file has changed since its event was created. That's allowed: a program may write it afterward."""
        if file_has_changed(event):
            self._runtime.telemetry.log("warning", _CHANGED_FILE, messageId=event.message_id)


def _domain_ref_of(event: Event) -> dict[str, str | int]:
    """Copy an event's ``domain_ref``. An application's event must not pass for one of the library's webhook events."""
    if isinstance(event, AcceptedEvent):  # the library built it from a message that it received
        return dict(event.domain_ref)
    return ordinary_domain_ref(event.message_id, event.idempotency_key, event.domain_ref)
