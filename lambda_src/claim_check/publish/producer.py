"""Publishes events: the payload first, then the pointer.

After a failure, at most an object without a pointer remains; publishing the same event again reuses it.
"""

from __future__ import annotations

import os
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Final, TypeAlias, TypeVar

from claim_check import extended_client, object_keys
from claim_check.delivery import (
    MessageAttribute,
    MessageSender,
    OutgoingMessage,
    SendResult,
    is_event_bus,
    is_fifo,
    send_all,
)
from claim_check.envelope import Claim, Envelope, Inline, encode
from claim_check.errors import ClaimCheckError, InvalidEvent, Overtaken, PublishError
from claim_check.event import Event
from claim_check.limits import (
    DEFAULT_INLINE_LIMIT_BYTES,
    DEFAULT_MAX_PAYLOAD_BYTES,
    DEFAULT_RESERVE_BYTES,
    KIB,
    S3_MAX_OBJECT_BYTES,
    SQS_MAX_ATTRIBUTES,
    SQS_MAX_MESSAGE_BYTES,
)
from claim_check.metrics import Metric
from claim_check.parallel import ParallelCalls
from claim_check.payloads import source as payload_source
from claim_check.payloads.source import OnProgress, PayloadSource, Step
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish import batching
from claim_check.retry import Retry
from claim_check.runtime import Level, Runtime, published_to, span, trace_context, trace_error
from claim_check.settings import InlineMode, ProducerSettings, WireFormat
from claim_check.wire_format import ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TENANT_ID, ATTRIBUTE_TRACEPARENT

WAVE: Final = 100
"""Events of a batch that are prepared together. It limits memory, and the objects that a crash can leave behind."""

WAVES_AHEAD: Final = 2
"""Waves that are being sent while the next one is prepared."""

SMALL_BYTES: Final = 16 * KIB
"""Payloads up to this size that can travel inline are prepared without a thread."""

CLAIM_SLACK_BYTES: Final = len(',"versionId":""') + 1024 + len(".999999999")
"""What a claim may grow by once its object is written: a version id of S3 has up to 1,024 bytes."""

OnBatchProgress: TypeAlias = Callable[[int, Step, int, int], object]
"""`claim_check.payloads.source.OnProgress` with the event's place in its batch before it."""

_TRACE_HEADER: Final = re.compile("Root=[!-~]{1,1000}", re.ASCII)
_Answer: TypeAlias = str | ClaimCheckError
"""SQS's id of a message, or why it was not accepted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Published:
    """An event that was published.

    Attributes:
        message_id: The event's identity.
        idempotency_key: What makes two messages the same work.
        sqs_message_id: SQS's id of the message.
        payload: Where the content went: into the message, or to S3.
    """

    message_id: str
    idempotency_key: str
    sqs_message_id: str
    payload: Inline | Claim = field(repr=False)

    @property
    def sha256(self) -> str:
        """SHA-256 of the content, hexadecimal."""
        return self.payload.sha256

    @property
    def content_length(self) -> int:
        """Bytes of the content."""
        return self.payload.content_length


@dataclass(frozen=True, slots=True, kw_only=True)
class Unpublished:
    """An event of a batch that was not published, or it is unknown whether it was.

    Attributes:
        message_id: The event's identity; publish it again under this one.
        error: Why.
    """

    message_id: str | None
    error: ClaimCheckError


@dataclass(frozen=True, slots=True, kw_only=True)
class Prepared:
    """A message that is ready to be sent: its payload is inside, or in S3."""

    envelope: Envelope = field(repr=False)
    payload: Inline | Claim = field(repr=False)
    message: OutgoingMessage = field(repr=False)
    size: int
    draft: _Draft = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Draft:
    """An event with its identity; its payload is not written yet."""

    index: int
    event: Event
    message_id: str
    idempotency_key: str
    published_at: datetime
    group_id: str | None
    trace_header: str | None
    trace_context: Mapping[str, str]
    on_progress: OnProgress | None


@dataclass(frozen=True, slots=True)
class _Wave:
    """Events whose messages are being sent; ``answers`` waits for the calls."""

    refused: list[tuple[_Draft, ClaimCheckError]]
    answers: Callable[[], list[list[tuple[Prepared, _Answer]]]]


_Item = TypeVar("_Item")


class Producer:
    """Publishes events to one queue, topic or event bus. Safe to share between threads."""

    def __init__(
        self,
        store: PayloadWriter,
        queue: MessageSender,
        *,
        queue_url: str,
        runtime: Runtime = Runtime(),
        inline: InlineMode = "auto",
        inline_limit: int = DEFAULT_INLINE_LIMIT_BYTES,
        max_message_bytes: int = SQS_MAX_MESSAGE_BYTES,
        reserve_bytes: int = DEFAULT_RESERVE_BYTES,
        max_payload_bytes: int = DEFAULT_MAX_PAYLOAD_BYTES,
        fair_queues: bool = False,
        wire_format: WireFormat = "claim-check",
        parallel: int = 10,
        retry: Retry = Retry(),
        flushes: bool = False,
    ) -> None:
        """Use one destination.

        Args:
            store: Writes large payloads.
            queue: Sends messages.
            queue_url: URL of the queue, or ARN of a topic or an event bus. If it ends in ``.fifo``, group and
                deduplication ids are mandatory.
            runtime: Time, randomness, ids of events that have none, logs and metrics.
            inline: ``never`` sends every payload to S3.
            inline_limit: Largest whole message, attributes and reserve included, whose payload may travel inside.
            max_message_bytes: MaximumMessageSize of the queue or topic.
            reserve_bytes: Room for the attributes that a tracer adds.
            max_payload_bytes: Largest payload; up to 48.8 TiB, the limit of S3.
            fair_queues: On a standard queue, the tenant becomes the message group of events that have none.
            wire_format: ``extended-client`` writes what Amazon's Extended Client Libraries read; their payloads are
                text.
            parallel: Payloads and calls of a batch that are processed at once; 1 uses no threads.
            retry: How outages and refused entries are retried; its budget keeps FIFO retries inside SQS's
                deduplication interval.
            flushes: Emit metrics at the end of each call; otherwise the owner of the telemetry does.
        """
        self._store = store
        self._queue = queue
        self._queue_url = queue_url
        self._queue_name = queue_url.rpartition("/")[2].rpartition(":")[2]
        self._limits = batching.limits_of(queue_url, max_message_bytes)
        self._fifo = is_fifo(queue_url)
        self._runtime = runtime
        self._telemetry = runtime.telemetry
        self._inline = inline
        self._inline_limit = min(inline_limit, max_message_bytes)
        self._max_message = max_message_bytes
        self._reserve = reserve_bytes
        self._max_payload = min(max_payload_bytes, S3_MAX_OBJECT_BYTES)
        self._fair_queues = fair_queues
        self._wire_format: WireFormat = wire_format
        self._parallel = parallel
        self._retry = retry
        self._flushes = flushes

    @staticmethod
    def from_environment(variables: Mapping[str, str] = os.environ) -> Producer:
        """A producer with the settings of ``pipeline.producer_environment()``.

        Args:
            variables: These settings. By default the environment variables of this process.

        Raises:
            InvalidSetting: A variable is missing or malformed.
        """
        from claim_check.aws import wiring  # noqa: PLC0415 - a producer can be made without boto3

        return wiring.producer(ProducerSettings.from_environment(variables))

    @staticmethod
    def from_stack(name: str) -> Producer:
        """A producer for the pipeline of a deployed stack, with the credentials and the Region of this process.

        It is meant for scripts: a service needs no access to CloudFormation if you set its variables.

        Args:
            name: Name of the stack, which has one `ClaimCheckPipeline`.

        Raises:
            InvalidSetting: There is no such stack, or it has no pipeline, or several.
        """
        from claim_check.aws import wiring  # noqa: PLC0415 - a producer can be made without boto3

        return wiring.producer(wiring.stack_settings(name))

    def publish(
        self, event: Event, *, trace_header: str | None = None, on_progress: OnProgress | None = None
    ) -> Published:
        """Publish one event: its payload, and when S3 has confirmed that, the message.

        Args:
            event: What to publish.
            trace_header: Value of ``_X_AMZN_TRACE_ID``, if the caller is traced.
            on_progress: Receives the progress of a payload from a file: the step (``hash`` or ``upload``), bytes done,
                bytes in all. Called from any thread.

        Raises:
            InvalidEvent: Refused before anything was written.
            PublishError: Not published, or unknown; publishing it again is safe.
        """
        with self._call():
            try:
                prepared = self._prepare(event, trace_header, on_progress)
            except ClaimCheckError as error:
                self._failed(event, event.message_id, error)
                raise
            return self._send_one(prepared)

    def publish_batch(
        self,
        events: Iterable[Event],
        *,
        trace_header: str | None = None,
        on_progress: OnBatchProgress | None = None,
    ) -> list[Published | Unpublished]:
        """Publish any number of events, with as few calls as their number and bytes allow.

        On FIFO queues the order within a group is kept: events after one that was not published are not sent either.

        Args:
            events: What to publish.
            trace_header: Value of ``_X_AMZN_TRACE_ID``, if the caller is traced.
            on_progress: As for `publish`, with the event's place in the order given before it.

        Returns:
            The result of each event, in the order given. One event's failure does not hide another one's success.
        """
        listed = list(events)
        with self._call(len(listed)):
            return self._publish(listed, trace_header, on_progress)

    @property
    def ordered(self) -> bool:
        """Whether it publishes to a FIFO queue."""
        return self._fifo

    def prepare(self, event: Event, *, trace_header: str | None = None) -> Prepared:
        """Write an event's payload and make its message as `publish` does, but send nothing.

        For callers that store the message and send it later, such as an outbox.

        Args:
            event: What is to be published.
            trace_header: Value of ``_X_AMZN_TRACE_ID``, if the caller is traced.

        Raises:
            InvalidEvent: Refused before anything was written.
            PublishError: The payload was not written, or unknown; preparing it again is safe.
        """
        with span("create", queue=self._queue_name):
            return self._prepare(event, trace_header, None)

    def fingerprint(self, event: Event) -> str:
        """What an event's identity is bound to: content, event type and version. Reads the payload, writes nothing.

        Raises:
            InvalidEvent: The payload cannot be read, or is too large.
            PublishError: Reading it failed; repeating it is safe.
        """
        with payload_source.opened(event.payload, max_bytes=self._max_payload) as source:
            return f"{source.sha256}:{event.event_type}:{event.event_version}"

    def check_claim(self, event: Event, claim: Claim) -> None:
        """Check what `publish_claim` would check, and send nothing.

        Args:
            event: As for `publish_claim`.
            claim: The payload; its object need not exist yet.

        Raises:
            InvalidEvent: The queue would not take this event.
        """
        self._check_size(self._message(self._draft(0, event, None, None), claim), CLAIM_SLACK_BYTES)

    def publish_claim(self, event: Event, claim: Claim, *, trace_header: str | None = None) -> Published:
        """Publish the pointer to a payload that is in S3 already.

        The caller guarantees that the object exists, has the claim's content, and is retained long enough.

        Args:
            event: What to publish; its own payload is ignored.
            claim: The payload.
            trace_header: Value of ``_X_AMZN_TRACE_ID``, if the caller is traced.

        Raises:
            InvalidEvent: Refused; nothing was sent.
            PublishError: Not published, or unknown; publishing it again is safe.
        """
        with self._call():
            prepared = self._message(self._draft(0, event, trace_header, None), claim)
            self._check_size(prepared)
            return self._send_one(prepared)

    @contextmanager
    def _call(self, count: int | None = None) -> Iterator[None]:
        """Trace a public call, and emit its metrics once, however it ends."""
        try:
            with span("send", queue=self._queue_name, count=count):
                yield
        finally:
            if self._flushes:
                self._telemetry.flush()

    # --- A batch, wave by wave --------------------------------------------------------------------------------------

    def _publish(
        self, events: Sequence[Event], trace_header: str | None, on_progress: OnBatchProgress | None
    ) -> list[Published | Unpublished]:
        results: dict[int, Published | Unpublished] = {}
        drafts: dict[int, _Draft] = {}
        for index, event in enumerate(events):
            try:
                drafts[index] = self._draft(index, event, trace_header, on_progress and partial(on_progress, index))
            except ClaimCheckError as error:
                results[index] = self._failed(event, event.message_id, error)
        items = [batching.Item(index, 0, draft.group_id if self._fifo else None) for index, draft in drafts.items()]
        stopped: set[str | None] = set()
        with ParallelCalls(self._parallel) as threads:
            for one_round in batching.rounds(items):
                self._publish_round([drafts[item.index] for item in one_round], stopped, results, threads)
        failed = sum(isinstance(one, Unpublished) for one in results.values())
        self._telemetry.log("info", "batch published", queue=self._queue_name, batchSize=len(events), failed=failed)
        return [results[index] for index in range(len(events))]

    def _publish_round(
        self,
        drafts: Sequence[_Draft],
        stopped: set[str | None],
        results: dict[int, Published | Unpublished],
        threads: ParallelCalls,
    ) -> None:
        """Publish events of which no two share a group; add the groups of those that failed to ``stopped``.

        While the messages of one wave are being sent, the next one is prepared.
        """
        free = [draft for draft in drafts if not self._fifo or draft.group_id not in stopped]
        for draft in drafts:
            if self._fifo and draft.group_id in stopped:
                results[draft.index] = self._failed(draft.event, draft.message_id, _overtaken(draft))
        waves = list(_slices(free, WAVE))
        sending: deque[_Wave] = deque()
        for number, wave in enumerate(waves, 1):
            sending.append(self._send_wave(wave, threads, last=number == len(waves)))
            if len(sending) > WAVES_AHEAD:
                self._settle(sending.popleft(), stopped, results)
        for sent in sending:
            self._settle(sent, stopped, results)

    def _send_wave(self, drafts: Sequence[_Draft], threads: ParallelCalls, *, last: bool) -> _Wave:
        """Prepare events, and start sending their messages."""
        outcomes = list(zip(drafts, self._stage_all(drafts, threads), strict=True))
        refused = [(draft, outcome) for draft, outcome in outcomes if not isinstance(outcome, Prepared)]
        prepared = [outcome for _, outcome in outcomes if isinstance(outcome, Prepared)]
        return _Wave(refused, threads.start(self._send, self._calls(prepared), wait=last))

    def _settle(self, wave: _Wave, stopped: set[str | None], results: dict[int, Published | Unpublished]) -> None:
        """Wait for a wave's answers, and record the results."""
        failed = wave.refused
        for call in wave.answers():
            for prepared, answer in call:
                if isinstance(answer, str):
                    results[prepared.draft.index] = self._succeeded(prepared, answer, "debug")
                else:
                    failed.append((prepared.draft, answer))
        for draft, error in failed:
            results[draft.index] = self._failed(draft.event, draft.message_id, error)
            stopped.add(draft.group_id)

    def _calls(self, prepared: Sequence[Prepared]) -> list[list[Prepared]]:
        """Pack messages into calls; where ten exceed the limit of a call, the largest payloads go to S3 first."""
        fitting: list[Prepared] = []
        for ten in _slices(prepared, self._limits.entries):
            sizes = [self._size(one) for one in ten]
            if sum(sizes) <= self._limits.size:
                fitting += ten
                continue
            chosen = batching.to_offload(sizes, [self._size_in_s3(one) for one in ten], self._limits)
            fitting += [self._offload(one) if place in chosen else one for place, one in enumerate(ten)]
        items = [batching.Item(place, self._size(one)) for place, one in enumerate(fitting)]
        return [[fitting[item.index] for item in call] for call in batching.pack(items, self._limits)]

    # --- One event: identity, payload -------------------------------------------------------------------------------

    def _prepare(self, event: Event, trace_header: str | None, on_progress: OnProgress | None) -> Prepared:
        prepared = self._stage(self._draft(0, event, trace_header, on_progress))
        if not isinstance(prepared, Prepared):
            raise prepared
        return prepared

    def _draft(self, index: int, event: Event, trace_header: str | None, on_progress: OnProgress | None) -> _Draft:
        if self._fifo and event.group_id is None:
            raise InvalidEvent(
                "group_id",
                "missing, and the queue is FIFO",
                limit="1 to 128 characters",
                fix="use the id of what must stay in order, such as a document",
            )
        if event.attributes and is_event_bus(self._queue_url):
            raise InvalidEvent(
                "attributes",
                f"{', '.join(event.attributes)}, and the events of a bus have none",
                limit="no attributes",
                fix="use domain_ref, which rules can match, too",
            )
        published_to.get(set()).add(self._queue_url)
        message_id = event.message_id or self._runtime.new_id()
        key = event.idempotency_key or message_id
        group_id = object_keys.message_group(event.tenant_id, event.group_id) if event.group_id else None
        return _Draft(
            index=index,
            event=event,
            message_id=message_id,
            idempotency_key=key,
            published_at=datetime.fromtimestamp(self._runtime.now(), UTC),
            group_id=group_id or (event.tenant_id if self._fair_queues else None),
            trace_header=trace_header if trace_header and _TRACE_HEADER.fullmatch(trace_header) else None,
            trace_context={} if ATTRIBUTE_TRACEPARENT in event.attributes else trace_context(),
            on_progress=on_progress,
        )

    def _stage_all(self, drafts: Sequence[_Draft], threads: ParallelCalls) -> list[Prepared | ClaimCheckError]:
        """Prepare messages: small inline ones at once, those that may need S3 in threads."""
        ready: dict[int, Prepared | ClaimCheckError] = {
            draft.index: small for draft in drafts if (small := self._stage_small(draft)) is not None
        }
        others = [draft for draft in drafts if draft.index not in ready]
        ready |= {
            draft.index: one for draft, one in zip(others, threads.start(self._stage, others, wait=True)(), strict=True)
        }
        return [ready[draft.index] for draft in drafts]

    def _stage_small(self, draft: _Draft) -> Prepared | None:
        payload = draft.event.payload
        if not isinstance(payload, bytes) or len(payload) > min(SMALL_BYTES, self._max_payload):
            return None
        return self._stage_inline(draft, payload_source.of_bytes(payload))

    def _stage(self, draft: _Draft) -> Prepared | ClaimCheckError:
        try:
            with payload_source.opened(
                draft.event.payload,
                max_bytes=self._max_payload,
                part_size=self._store.part_size,
                on_progress=draft.on_progress,
            ) as source:
                return self._stage_inline(draft, source) or self._stage_claim(draft, source)
        except ClaimCheckError as error:
            return error
        except Exception as error:  # noqa: BLE001 - a caller's file may raise anything; it must not hide others' success
            problem = PublishError(
                f"payload: reading or writing failed ({type(error).__name__}). Fix: publish it again"
            )
            problem.__cause__ = error
            return problem

    def _stage_inline(self, draft: _Draft, source: PayloadSource) -> Prepared | None:
        if draft.event.sensitive or self._inline == "never":
            return None
        text = payload_source.json_text(source, draft.event.content_type, self._inline_limit)
        if text is None or (self._wire_format != "claim-check" and not extended_client.fits_inline(text)):
            return None
        prepared = self._message(draft, Inline(content_type=draft.event.content_type, body=text))
        return prepared if self._size(prepared) <= self._inline_limit else None

    def _stage_claim(self, draft: _Draft, source: PayloadSource) -> Prepared:
        self._check_size(self._message(draft, self._expected_claim(draft, source.content_length)), CLAIM_SLACK_BYTES)
        if self._wire_format != "claim-check":
            extended_client.check_text(source)
        self._telemetry.log("debug", "storing the payload", messageId=draft.message_id)
        with span("put_payload"):
            claim = self._store.put(
                source,
                tenant_id=draft.event.tenant_id,
                event_type=draft.event.event_type,
                idempotency_key=draft.idempotency_key,
                message_id=draft.message_id,
                content_type=draft.event.content_type,
            )
        self._telemetry.log("debug", "payload stored", messageId=draft.message_id)
        return self._message(draft, claim)

    def _message(self, draft: _Draft, payload: Inline | Claim) -> Prepared:
        """The message of an event, once its payload is known."""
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
            domain_ref=event.domain_ref,
            payload=payload,
        )
        marks: dict[str, MessageAttribute] = {}
        if self._wire_format == "claim-check":
            body = encode(envelope)
        else:
            body, marks = extended_client.encode(envelope)
        texts = {ATTRIBUTE_EVENT_TYPE: event.event_type, ATTRIBUTE_TENANT_ID: event.tenant_id, **event.attributes}
        room = SQS_MAX_ATTRIBUTES - 1 - len(texts) - len(marks)  # one is for the reason of a dead-lettering
        texts.update(list(draft.trace_context.items())[:room])
        message = OutgoingMessage(
            body=body,
            attributes={name: MessageAttribute(data_type="String", value=text) for name, text in texts.items()} | marks,
            group_id=draft.group_id,
            deduplication_id=envelope.deduplication_id if self._fifo else None,
            trace_header=draft.trace_header,
        )
        return Prepared(
            envelope=envelope,
            payload=payload,
            message=message,
            size=message.size,
            draft=draft,
        )

    def _size(self, prepared: Prepared) -> int:
        return prepared.size + self._reserve

    def _check_size(self, prepared: Prepared, slack: int = 0) -> None:
        size = self._size(prepared) + slack
        if size > self._max_message:
            raise InvalidEvent(
                "attributes, domain_ref",
                f"the message without its payload has {size} bytes, reserves included",
                limit=f"up to {self._max_message} bytes",
                fix="move attributes and domain_ref into the payload",
            )

    def _expected_claim(self, draft: _Draft, content_length: int) -> Claim:
        """A claim as long as the one that a put will return, except for the slack."""
        sha256 = "0" * 64
        key = object_keys.object_key(
            tenant_id=draft.event.tenant_id,
            event_type=draft.event.event_type,
            idempotency_key=draft.idempotency_key,
            sha256=sha256,
        )
        return Claim(
            bucket=self._store.bucket,
            key=key,
            content_type=draft.event.content_type,
            content_length=content_length,
            sha256=sha256,
        )

    def _size_in_s3(self, prepared: Prepared) -> int | None:
        """Size of a message once its payload is in S3; None if it is there already."""
        if isinstance(prepared.payload, Claim):
            return None
        claim = self._expected_claim(prepared.draft, prepared.payload.content_length)
        return self._size(self._message(prepared.draft, claim)) + CLAIM_SLACK_BYTES

    def _offload(self, prepared: Prepared) -> Prepared:
        """Move an inline payload to S3; if that fails it stays inline, in a call with fewer others."""
        if isinstance(prepared.payload, Claim):
            return prepared
        try:
            return self._stage_claim(prepared.draft, payload_source.of_bytes(prepared.payload.content))
        except ClaimCheckError:
            return prepared

    # --- One call ---------------------------------------------------------------------------------------------------

    def _send_one(self, prepared: Prepared) -> Published:
        ((_, answer),) = self._send([prepared])
        if isinstance(answer, str):
            return self._succeeded(prepared, answer, "info")
        raise self._failed(prepared.draft.event, prepared.draft.message_id, answer).error

    def _send(self, call: Sequence[Prepared]) -> list[tuple[Prepared, _Answer]]:
        """Send one call's messages: for each, SQS's id of it or why it was not accepted."""
        messages = [prepared.message for prepared in call]
        results = send_all(self._queue, self._queue_url, messages, retry=self._retry, runtime=self._runtime)
        return [(prepared, _answer(result)) for prepared, result in zip(call, results, strict=True)]

    # --- Results ----------------------------------------------------------------------------------------------------

    def _succeeded(self, prepared: Prepared, sqs_message_id: str, level: Level) -> Published:
        payload = prepared.payload
        self._telemetry.count(Metric.PUBLISHED)
        self._telemetry.count(Metric.PUBLISHED_BYTES, payload.content_length)
        if isinstance(payload, Claim):
            self._telemetry.count(Metric.PUBLISHED_CLAIMS)
        fields = prepared.envelope.log_fields
        self._telemetry.log(level, "published", sqsMessageId=sqs_message_id, queue=self._queue_name, **fields)
        return Published(
            message_id=prepared.envelope.message_id,
            idempotency_key=prepared.envelope.idempotency_key,
            sqs_message_id=sqs_message_id,
            payload=payload,
        )

    def _failed(self, event: Event, message_id: str | None, error: ClaimCheckError) -> Unpublished:
        trace_error(type(error).__name__)
        if not isinstance(error, InvalidEvent):  # an invalid event is not a failure of publishing
            self._telemetry.count(Metric.PUBLISH_FAILED)
        self._telemetry.log(
            "error",
            "not published",
            queue=self._queue_name,
            messageId=message_id,
            tenantId=event.tenant_id,
            eventType=event.event_type,
            correlationId=event.correlation_id,
            errorCode=type(error).__name__,
            reason=None if isinstance(error, InvalidEvent) else str(error),  # that text has values of the event
        )
        return Unpublished(message_id=message_id, error=error)


def _answer(result: SendResult) -> _Answer:
    if result.sqs_message_id is not None:
        return result.sqs_message_id
    if result.sender_fault:
        return PublishError(f"the queue refused the message: {result.error_code}")
    return PublishError(
        f"not accepted by the queue within the retries ({result.error_code}). Fix: publish it again with the same ids"
    )


def _overtaken(draft: _Draft) -> Overtaken:
    return Overtaken(
        f"not sent: an earlier event of group {draft.event.group_id} in this batch was not published. "
        "Fix: publish both again, in order"
    )


def _slices(items: Sequence[_Item], length: int) -> Iterator[Sequence[_Item]]:
    for start in range(0, len(items), length):
        yield items[start : start + length]
