"""Turns an event into a message: assigns its IDs, and puts its payload either inline or in S3."""

import codecs
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Final

from claim_check.errors import ClaimCheckError, InvalidEvent, PublishError
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage, is_event_bus, is_fifo
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.messages.event import AcceptedEvent, Event, has_encoded_json
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.payloads import source as payload_source
from claim_check.payloads.handover import failure_of
from claim_check.payloads.sections import Section
from claim_check.payloads.source import OnProgress, PayloadSource, Readable
from claim_check.payloads.watched_files import WatchedFile
from claim_check.payloads.writer import PayloadWriter
from claim_check.private_apis.credential_errors import credential_errors_as
from claim_check.publish.kept_ids import take_kept_id
from claim_check.publish.parallel import ParallelCalls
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
lazy from claim_check.foreign import extended_client

SMALL_BYTES: Final = 16 * KIB
"""The largest inline payload that is prepared on the calling thread instead of in the pool."""

_COMPRESSION_BYTES: Final = len('"compression":"gzip","uncompressedLength"') - len('"contentLength"')

CLAIM_SLACK_BYTES: Final = len(',"versionId":""') + 1024 + len(".999999999") + _COMPRESSION_BYTES
"""How much a claim can grow once its object is written, from a version ID, a key suffix, and compression fields."""

_CHANGED_FILE: Final = (
    "the payload's file changed after its event was created, and the event gets the new content. If you reuse a file "
    "or buffer, publish each event before you write the next one's content, or pass the content as bytes"
)

_TRACE_HEADER: Final = re.compile("Root=[!-~]{1,1000}", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class Prepared:
    """A message that's ready to send. Its payload is either inline or already in S3."""

    envelope: Envelope = field(repr=False)
    payload: Inline | Claim = field(repr=False)
    message: OutgoingMessage = field(repr=False)
    size: int
    draft: Draft = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Draft:
    """An event whose IDs are assigned. ``payload`` is an error if reading a generator's event has already failed."""

    index: int
    event: Event
    payload: Readable | ClaimCheckError = field(repr=False)
    message_id: str
    idempotency_key: str
    published_at: datetime
    group_id: str | None
    trace_header: str | None
    trace_context: Mapping[str, str]
    on_progress: OnProgress | None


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

    def prepare(self, draft: Draft, may_upload: Callable[[], bool] | None = None) -> Prepared:
        """Store an event's payload and build its message. Raises the same errors as `claim_check.Producer.prepare`."""
        prepared = self._prepare_draft(draft, may_upload)
        if not isinstance(prepared, Prepared):
            raise prepared
        return prepared

    def draft(
        self,
        index: int,
        event: Event,
        trace_header: str | None,
        on_progress: OnProgress | None,
        payload: Readable | ClaimCheckError | None = None,
    ) -> Draft:
        """Assign an event's IDs and message group. Raises `InvalidEvent` if the destination can't accept the event."""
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
        published_to.get(set()).add(self.queue_url)
        message_id = event.message_id or take_kept_id(event, self.queue_url) or self._runtime.new_id()
        key = event.idempotency_key or message_id
        return Draft(
            index=index,
            event=event,
            payload=event.payload if payload is None else payload,
            message_id=message_id,
            idempotency_key=key,
            published_at=datetime.fromtimestamp(self._runtime.now(), UTC),
            group_id=self._message_group(event),
            trace_header=trace_header if trace_header and _TRACE_HEADER.fullmatch(trace_header) else None,
            trace_context={} if ATTRIBUTE_TRACEPARENT in event.attributes else trace_context(),
            on_progress=on_progress,
        )

    def _message_group(self, event: Event) -> str | None:
        if not event.group_id:
            return event.tenant_id if self._settings.fair_queues else None
        if not self._settings.tenant_groups:
            return event.group_id
        return object_keys.message_group(event.tenant_id, event.group_id)

    def prepare_all(self, drafts: Sequence[Draft], threads: ParallelCalls) -> list[Prepared | ClaimCheckError]:
        """Build the drafts' messages, in order: small inline ones on this thread, and the others on ``threads``."""
        small = [self._prepare_small(draft) for draft in drafts]
        left = [draft for draft, prepared in zip(drafts, small, strict=True) if prepared is None]
        others = iter(threads.map(self._prepare_draft, left))
        return [prepared or next(others) for prepared in small]

    def _prepare_small(self, draft: Draft) -> Prepared | None:
        payload = draft.payload
        if not isinstance(payload, bytes) or len(payload) > min(SMALL_BYTES, self.max_payload_bytes):
            return None
        return self._prepare_inline(draft, payload_source.of_bytes(payload))

    def _prepare_draft(self, draft: Draft, may_upload: Callable[[], bool] | None = None) -> Prepared | ClaimCheckError:
        if isinstance(draft.payload, ClaimCheckError):
            return draft.payload
        try:
            if draft.payload is draft.event.payload:  # otherwise it was checked and captured when it was yielded
                require_own_content(draft.event)
            with payload_source.opened(
                draft.payload,
                max_bytes=self.max_payload_bytes,
                part_size=self._writer.part_size,
                on_progress=draft.on_progress,
            ) as source:
                if not _is_as_yielded(draft.payload, source):  # otherwise it was checked when it was yielded
                    self.warn_of_changed_file(draft.event)
                if inline := self._prepare_inline(draft, source):
                    return inline
                if may_upload is not None and not may_upload():
                    return self.message(draft, self._expected_claim(draft, source.content_length, source.sha256))
                return self._prepare_claim(draft, source)
        except Exception as error:  # noqa: BLE001 - see `failure_of`
            return failure_of(error)

    def warn_of_changed_file(self, event: Event) -> None:
        """Log a warning if an event's file has changed since the event was created.

        The change isn't an error, because a program may create the event first and write the file afterward.
        """
        if file_has_changed(event):
            self._runtime.telemetry.log("warning", _CHANGED_FILE, messageId=event.message_id)

    def _prepare_inline(self, draft: Draft, source: PayloadSource) -> Prepared | None:
        if draft.event.sensitive or self._settings.inline == "never":
            return None
        is_json = has_encoded_json(draft.event)
        text = payload_source.json_text(source, draft.event.content_type, self._inline_limit, is_json=is_json)
        if text is None:
            return None
        if self._settings.wire_format != "claim-check" and not extended_client.fits_inline(text):
            return None
        prepared = self.message(draft, Inline(content_type=draft.event.content_type, body=text))
        return prepared if self.size(prepared) <= self._inline_limit else None

    def _prepare_claim(self, draft: Draft, source: PayloadSource) -> Prepared:
        self.check_size(self.message(draft, self._expected_claim(draft, source.content_length)), CLAIM_SLACK_BYTES)
        if self._settings.wire_format != "claim-check":
            _require_utf8(source)
            source = replace(source, compressible=False)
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
        return self.message(draft, claim)

    def message(self, draft: Draft, payload: Inline | Claim) -> Prepared:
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
        marks: dict[str, MessageAttribute] = {}
        if self._settings.wire_format == "claim-check":
            body = encode(envelope)
        else:
            body, marks = extended_client.encode(
                envelope, legacy=self._settings.wire_format == "extended-client-legacy"
            )
        texts = {ATTRIBUTE_EVENT_TYPE: event.event_type, ATTRIBUTE_TENANT_ID: event.tenant_id, **event.attributes}
        room = SQS_MAX_ATTRIBUTES - 1 - len(texts) - len(marks)  # one is reserved for a dead-letter reason
        texts.update(list(draft.trace_context.items())[:room])
        message = OutgoingMessage(
            body=body,
            attributes={name: MessageAttribute(data_type="String", value=text) for name, text in texts.items()} | marks,
            group_id=draft.group_id,
            deduplication_id=envelope.deduplication_id if self.fifo else None,
            trace_header=draft.trace_header,
        )
        return Prepared(envelope=envelope, payload=payload, message=message, size=message.size, draft=draft)

    def size(self, prepared: Prepared) -> int:
        """Return a message's size in bytes, including the space reserved for a tracer's attributes."""
        return prepared.size + DEFAULT_RESERVE_BYTES

    def check_size(self, prepared: Prepared, slack: int = 0) -> None:
        size = self.size(prepared) + slack
        if size > self._settings.max_message_bytes:
            raise InvalidEvent(
                "attributes, domain_ref",
                f"the message without its payload has {size} bytes, including reserved space",
                limit=f"up to {self._settings.max_message_bytes} bytes",
                fix="move attributes and domain_ref into the payload",
            )

    def _expected_claim(self, draft: Draft, content_length: int, sha256: str = "0" * 64) -> Claim:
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

    def size_in_s3(self, prepared: Prepared) -> int | None:
        """Return the size that a message could have with its payload in S3, or None if the payload is already there."""
        if isinstance(prepared.payload, Claim):
            return None
        claim = self._expected_claim(prepared.draft, prepared.payload.content_length)
        return self.size(self.message(prepared.draft, claim)) + CLAIM_SLACK_BYTES

    def offload(self, prepared: Prepared) -> Prepared:
        """Move an inline payload to S3. If that fails, it stays inline, and fewer messages fit in the request."""
        if isinstance(prepared.payload, Claim):
            return prepared
        try:
            return self._prepare_claim(prepared.draft, payload_source.of_bytes(prepared.payload.content))
        except ClaimCheckError:
            return prepared


def _is_as_yielded(payload: Readable, source: PayloadSource) -> bool:
    """Return whether a generator yielded the payload, and ``source`` has the content that it had then."""
    if isinstance(payload, WatchedFile):
        return source.content_length == payload.length  # opening the source has verified these bytes
    return isinstance(payload, Section)


def _domain_ref_of(event: Event) -> dict[str, str | int]:
    if isinstance(event, AcceptedEvent):
        return dict(event.domain_ref)
    return ordinary_domain_ref(event.message_id, event.idempotency_key, event.domain_ref)


def _require_utf8(source: PayloadSource) -> None:
    """Raise `InvalidEvent` unless a payload is UTF-8, as Extended Clients require. This takes constant memory."""
    decoder = codecs.getincrementaldecoder("utf-8")()
    body = source.body()
    pieces = [body] if isinstance(body, bytes) else iter(lambda: body.read(256 * KIB), b"")
    try:
        for piece in pieces:
            decoder.decode(piece)
        decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        raise InvalidEvent(
            "payload",
            "not UTF-8 text, and the wire format is the Extended Client's",
            limit="text: those clients decode every payload as UTF-8, and fail on anything else",
            fix="encode it (base64), or publish it in the wire format claim-check",
        ) from None
