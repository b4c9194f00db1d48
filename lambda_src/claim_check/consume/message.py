"""The message that a handler receives, the checks that it and its payload must pass, and the call of the handler."""

from __future__ import annotations

import errno
import inspect
import json
import os
import shutil
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial, wraps
from io import BytesIO
from pathlib import Path
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, BinaryIO, Final, TypeAlias, TypeVar

from claim_check import extended_client
from claim_check.consume.batch import Reading
from claim_check.envelope import Claim, Envelope, Inline, UnverifiedClaim, decode
from claim_check.errors import (
    ChecksumMismatch,
    ClaimMismatch,
    HandlerFailed,
    InvalidSetting,
    PayloadTooLarge,
    PermanentError,
    Stale,
    Unavailable,
    UnsupportedContentType,
    UnsupportedVersion,
    UntrustedReference,
)
from claim_check.limits import DAY_SECONDS, KIB, S3_MAX_OBJECT_BYTES
from claim_check.metrics import Metric
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check.runtime import Deadline, Runtime, Telemetry, span

if TYPE_CHECKING:
    from claim_check.delivery import Delivery
    from claim_check.payloads.objects import ByteStream, ObjectStore, OpenedObject, StoredObject
    from claim_check.settings import ConsumerSettings

CHUNK_BYTES: Final = 256 * KIB

_NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE})

_Result = TypeVar("_Result")


class Message:
    """One message to be handled.

    Its payload is read once, by `open`, `read`, `text`, `json` or `download`. What a handler leaves unread is read and
    verified before anything is committed: bytes that do not match the claim never lead to an effect.

    Attributes:
        message_id: Identity of the event.
        event_type: Kind of event.
        event_version: Version of the event's schema.
        tenant_id: Tenant.
        correlation_id: Ties messages of one business transaction together.
        idempotency_key: What makes two messages the same work.
        occurred_at: When it happened.
        published_at: When it was published.
        domain_ref: References to domain objects.
        payload: How the payload travelled: an `Inline` or a `Claim`, or their unverified forms.
        content_type: Media type of the payload.
        content_length: Bytes of the payload.
        verified: Whether the payload is compared with what its producer said of it. False for an Extended Client's
            message (`claim_check.ForeignMessages`): of a payload in S3 only the length, and S3's own checksum where it
            has one, are compared.
        attempt: 1 for the first attempt; counted anew after a redrive.
        effect_token: Stable over every delivery of this message to this consumer. Pass it to systems outside the
            transaction, whose effects are at-least-once.
        redriven: Whether it was sent back from a dead-letter queue.
        last_error: What the log says of the attempt before; None for the first.
    """

    def __init__(
        self,
        envelope: Envelope,
        *,
        stream: VerifiedStream | None,
        deadline: Deadline,
        attempt: int,
        effect_token: str,
        redriven: bool,
        last_error: str | None,
        read_limit: int,
        derive: Callable[[bytes | Path | BinaryIO, str | None], Claim],
    ) -> None:
        """Created by the consumer; ``stream`` is None if the consumer opens no payloads."""
        self.message_id = envelope.message_id
        self.event_type = envelope.event_type
        self.event_version = envelope.event_version
        self.tenant_id = envelope.tenant_id
        self.correlation_id = envelope.correlation_id
        self.idempotency_key = envelope.idempotency_key
        self.occurred_at = envelope.occurred_at
        self.published_at = envelope.published_at
        self.domain_ref = envelope.domain_ref
        self.payload = envelope.payload
        self.content_type = envelope.payload.content_type
        self.content_length = envelope.payload.content_length
        self.verified = envelope.payload.verified
        self.attempt = attempt
        self.effect_token = effect_token
        self.redriven = redriven
        self.last_error = last_error
        self._stream = stream
        self._deadline = deadline
        self._read_limit = read_limit
        self._derive = derive
        self._opened = False

    @property
    def sha256(self) -> str:
        """SHA-256 of the payload, hexadecimal.

        An Extended Client's message does not have it: there it is the one of the bytes as they were read.

        Raises:
            ValueError: That payload was not read to its end yet, or this consumer opens no payloads.
        """
        if not isinstance(self.payload, UnverifiedClaim):
            return self.payload.sha256
        found = self._stream.sha256 if self._stream is not None else None
        if found is None:
            raise ValueError("the SHA-256 of an unverified payload is known once it was read to its end")
        return found

    def remaining_seconds(self) -> float:
        """Time left before streams and transaction refuse further work."""
        return self._deadline.remaining()

    def open(self) -> VerifiedStream:
        """The payload as a binary stream, in constant memory; reading its last byte verifies it.

        Wrap it in `io.TextIOWrapper` for lines of text.

        Raises:
            ValueError: It was opened before, or this consumer opens no payloads.
        """
        if self._stream is None:
            raise ValueError("this consumer is set to payload access 'none'; choose 'stream', 'memory' or 'file'")
        if self._opened:
            raise ValueError("the payload can be read once, and only before the first SQL statement")
        self._opened = True
        return self._stream

    def read(self, limit: int | None = None) -> bytes:
        """The whole payload, verified.

        Args:
            limit: Bytes to accept at most; by default what this function's memory was sized for.

        Raises:
            PayloadTooLarge: The payload is longer.
            ChecksumMismatch: The bytes are not those of the claim.
        """
        allowed = self._read_limit if limit is None else limit
        if self.content_length > allowed:
            raise PayloadTooLarge(
                f"payload: {self.content_length} bytes exceed the {allowed} that may be read into memory; "
                "stream it with open(), or set payload access 'memory'"
            )
        stream = self.open()
        content = stream.read()
        stream.finish()
        return content or b""

    def text(self, encoding: str = "utf-8") -> str:
        """The whole payload as text; limits and errors like `read`."""
        return self.read().decode(encoding)

    def json(self) -> Any:  # noqa: ANN401 - any JSON
        """The whole payload as JSON; limits and errors like `read`."""
        return json.loads(self.read())

    def derive(self, content: bytes | Path | BinaryIO, *, content_type: str | None = None) -> Claim:
        """Write data that the handler made from the payload, such as the text of a scan, to S3.

        It becomes another object of the same event, in the bucket of the pipeline, and is kept as long as a payload.
        The payload itself is never overwritten. If the handler runs again, equal content is not stored again.

        Args:
            content: The content: bytes, the path of a file, or a binary file.
            content_type: Media type. By default the one of the file's extension, else ``application/octet-stream``.

        Returns:
            Its claim. Store it in a row as ``claim.to_json()``, and open it with `claim_check.payloads.PayloadStore`.

        Raises:
            PublishError: It was not written, or it is unknown whether it was. The consumer's role needs the permissions
                of ``PayloadBucket.grant_put``.
        """
        return self._derive(content, content_type)

    def end_reading(self) -> None:
        """Verify a payload that was not opened; from then on it cannot be read. Called before the first SQL statement.

        Raises:
            ValueError: It was opened, but not read to its end.
        """
        if self._stream is None or self._stream.verified:
            return
        if self._opened:
            raise InvalidSetting(
                "an SQL transaction would stay open while the payload is read. Fix: read() or download() all of it "
                "before the first statement"
            )
        self._opened = True
        self._stream.finish()

    def download(self, path: Path) -> Path:
        """Write the payload to a file; when this returns, the file's bytes are verified.

        Args:
            path: File to be written, in temporary storage that was sized for it (payload access ``file``).

        Raises:
            ChecksumMismatch: The bytes are not those of the claim; the file is removed.
            Unavailable: The disk is full, or too many files are open: no fault of the message, so the attempt does not
                count.
        """
        stream = self.open()
        try:
            with path.open("wb") as file:
                shutil.copyfileobj(stream, file, CHUNK_BYTES)
            stream.finish()
        except BaseException as error:  # an interrupt, too, must leave no unverified file
            path.unlink(missing_ok=True)
            if isinstance(error, OSError) and error.errno in _NO_ROOM:
                raise Unavailable(f"the payload cannot be downloaded: {error.strerror}") from error
            raise
        return path


def reading_twice(handle: Callable[[], _Result], telemetry: Telemetry, **fields: str | float | None) -> _Result:
    """Handle a payload, and once more from the start if it differs: the bytes of one answer may have been damaged."""
    try:
        return handle()
    except ChecksumMismatch:
        telemetry.log("warning", "the payload differs; it is read once more", **fields)
        return handle()


@contextmanager
def fetching(runtime: Runtime) -> Iterator[None]:
    """Trace and measure a request for an object, whether it succeeds or not."""
    began = runtime.monotonic()
    try:
        with span("fetch"):
            yield
    finally:
        runtime.telemetry.count(Metric.FETCH_MILLISECONDS, (runtime.monotonic() - began) * 1000)


def check_content_type(content_type: str, settings: ConsumerSettings) -> None:
    """Refuse a media type that is not accepted, by itself or by its family; parameters and case do not matter.

    Raises:
        UnsupportedContentType: The consumer does not accept it.
    """
    media = content_type.partition(";")[0].strip().lower()
    accepted = [one.lower() for one in settings.content_types]
    if accepted and media not in accepted and f"{media.partition('/')[0]}/*" not in accepted:
        raise UnsupportedContentType(f"contentType: this consumer takes {', '.join(sorted(accepted))}")


class PayloadReader:
    """Opens payloads for one consumer: size and type are checked first, then there is one request."""

    def __init__(
        self,
        settings: ConsumerSettings,
        objects: Callable[[str], ObjectStore],
        runtime: Runtime,
    ) -> None:
        self._settings = settings
        self._objects = objects
        self._runtime = runtime

    def open(self, envelope: Envelope, deadline: Deadline) -> VerifiedStream | None:
        """Open the payload of an event: one GET for a claim. None for a consumer that never opens payloads.

        Raises:
            PayloadTooLarge, UnsupportedContentType: The consumer does not accept it.
            ChecksumMismatch: Its length is not the claim's.
            MissingPayload, AccessDenied, Unavailable: S3 did not return it.
        """
        payload = envelope.payload
        length = payload.content_length
        most = self._settings.max_payload_bytes
        if length > most:
            raise PayloadTooLarge(f"contentLength: {length} bytes; this consumer takes {most}")
        check_content_type(payload.content_type, self._settings)
        if self._settings.payload_access == "none":
            return None
        sha256 = None if isinstance(payload, UnverifiedClaim) else payload.sha256
        checksum = None
        if isinstance(payload, Inline):
            body: ByteStream = BytesIO(payload.content)
        else:
            opened = self._fetch(envelope.tenant_id, payload)
            body = opened.body
            checksum = opened.info.checksum if sha256 is None else None
        return VerifiedStream(body, content_length=length, sha256=sha256, checksum=checksum, checkpoint=deadline.check)

    def derive(self, envelope: Envelope, content: bytes | Path | BinaryIO, content_type: str | None) -> Claim:
        """Write another object of an event, for `Message.derive`."""
        from claim_check.event import guess_content_type  # noqa: PLC0415 - most handlers write no payloads
        from claim_check.payloads.source import opened  # noqa: PLC0415 - see above
        from claim_check.payloads.writer import PayloadWriter  # noqa: PLC0415 - see above

        objects = self._objects(envelope.tenant_id)
        writer = PayloadWriter(
            objects, bucket=self._settings.bucket, before_send_seconds=DAY_SECONDS, runtime=self._runtime
        )
        with opened(content, max_bytes=S3_MAX_OBJECT_BYTES, part_size=writer.part_size) as source:
            return writer.put(
                source,
                tenant_id=envelope.tenant_id,
                event_type=envelope.event_type,
                idempotency_key=envelope.idempotency_key,
                message_id=envelope.message_id,
                content_type=content_type or guess_content_type(content),
                generation=1,  # equal content must not share the object of the payload, which may be deleted earlier
            )

    def _fetch(self, tenant_id: str, claim: Claim | UnverifiedClaim) -> OpenedObject:
        """One GET; length and type are checked by the answer's headers before anything is read."""
        known = isinstance(claim, Claim)
        with fetching(self._runtime):
            opened = self._objects(tenant_id).open(
                bucket=claim.bucket, key=claim.key, version_id=claim.version_id, checksum=not known
            )
        self._count_retention_left(opened.info)
        try:
            length = opened.info.content_length
            if length != claim.content_length:
                text = f"contentLength: the object has {length} bytes, the claim says {claim.content_length}"
                raise ChecksumMismatch(text)
            if known:  # Extended Clients do not set the type of their objects
                check_content_type(opened.info.content_type, self._settings)
        except PermanentError:
            opened.body.close()
            raise
        return opened

    def _count_retention_left(self, info: StoredObject) -> None:
        """Measure the time until the object expires: by the header of S3, otherwise by its age and the retention."""
        if info.expires_at is not None:
            ends = info.expires_at.timestamp()
        elif info.last_modified is not None:
            ends = info.last_modified.timestamp() + self._settings.inbox_ttl_seconds
        else:
            return
        self._runtime.telemetry.count(Metric.PAYLOAD_RETENTION_LEFT, (ends - self._runtime.now()) / DAY_SECONDS)


# --- What a consumer accepts, before the inbox is read ---------------------------------------------------------------


def read(delivery: Delivery, settings: ConsumerSettings, runtime: Runtime) -> Reading:
    """Decode a message and check its tenant, its versions, its age and where its claim points."""
    envelope = None
    try:
        if settings.foreign is None:
            envelope = decode(delivery.body)
        else:
            found = extended_client.read(delivery, settings.foreign)
            envelope = found.envelope
            if found.counter is not None:
                runtime.telemetry.count(found.counter)
        _check_version(envelope, settings)
        _check_age(envelope, delivery, settings.inbox_ttl_seconds, runtime)
        _check_reference(envelope, settings)
    except PermanentError as error:
        return Reading(delivery, f"#{delivery.sqs_message_id}", envelope, error)
    return Reading(delivery, f"{envelope.tenant_id}#{envelope.idempotency_key}", envelope)


def _check_version(envelope: Envelope, settings: ConsumerSettings) -> None:
    if not settings.event_types:
        return
    versions = settings.event_types.get(envelope.event_type)
    if versions is None:
        raise UnsupportedVersion(f"eventType: not among the types of consumer {settings.consumer}")
    if envelope.event_version not in versions:
        known = ", ".join(map(str, sorted(versions)))
        raise UnsupportedVersion(f"eventVersion: {envelope.event_version} is unknown; this consumer reads {known}")


def _check_age(envelope: Envelope, delivery: Delivery, ttl_seconds: int, runtime: Runtime) -> None:
    published = envelope.published_at.timestamp() if envelope.published_at else delivery.sent_at
    age = runtime.now() - published
    if published and age > ttl_seconds:
        raise Stale(f"publishedAt: {age:.0f} s ago; the inbox remembers {ttl_seconds} s")


def _check_reference(envelope: Envelope, settings: ConsumerSettings) -> None:
    if settings.tenants and envelope.tenant_id not in settings.tenants:
        raise UntrustedReference(f"tenantId: not among the tenants of consumer {settings.consumer}")
    claim = envelope.payload
    if isinstance(claim, Inline):
        return
    allowed = settings.foreign is not None and settings.foreign.allows(claim.bucket, claim.key)
    if isinstance(claim, UnverifiedClaim):
        if not allowed:
            raise UntrustedReference("s3BucketName, s3Key: not among the foreign buckets of this consumer")
        return
    claim.check_place(
        bucket=claim.bucket if allowed else settings.bucket,
        tenant_id=envelope.tenant_id,
        event_type=envelope.event_type,
        idempotency_key=envelope.idempotency_key,
    )


# --- The domain's own record of a payload ---------------------------------------------------------------------------

_ATTRIBUTE: Final = "__claim_check_expects__"

ExpectedClaim: TypeAlias = "Callable[[Envelope], Claim | Awaitable[Claim | None] | None]"
"""Looks up the claim that the domain has on record for a message; None if it has none."""

_Handler = TypeVar("_Handler", bound=Callable[..., Any])


def expecting(find: ExpectedClaim) -> Callable[[_Handler], _Handler]:
    """Run a handler only if the claim of the message is the one that the application has recorded.

    ::

        @expecting(recorded_claim)
        def handle(message, tx): ...

    The claims are compared before the payload is fetched. If they differ, the handler is not called, and the message is
    dead-lettered with the error `ClaimMismatch`. An error that ``find`` raises counts as the handler's.

    Args:
        find: Given the envelope, returns the claim that the domain has stored, or None if it has none.
    """

    def mark(handler: _Handler) -> _Handler:
        setattr(handler, _ATTRIBUTE, find)
        return handler

    return mark


def check_expected(handler: object, envelope: Envelope) -> None:
    """Compare a message's claim with the domain's record, if the handler names one.

    Raises:
        ClaimMismatch: The record has another object, version, length or hash; the text names what differs.
    """
    find: ExpectedClaim | None = getattr(handler, _ATTRIBUTE, None)
    expected = None if find is None else synchronous(find)(envelope)
    if expected is None:
        return
    claim = envelope.payload
    if not isinstance(claim, Claim):
        raise ClaimMismatch("payloadRef: missing, but the domain's record says that the payload is in S3")
    names = ["bucket", "key", "content_length", "sha256"]
    if None not in {claim.version_id, expected.version_id}:
        names.append("version_id")
    different = [name for name in names if getattr(claim, name) != getattr(expected, name)]
    if different:
        raise ClaimMismatch(f"payloadRef: {', '.join(different)} not as in the domain's record")


# --- Calls to handlers ------------------------------------------------------------------------------------------------


class HandlerCanceled(HandlerFailed):
    """The handler raised an error that is not an `Exception`, such as `asyncio.CancelledError`."""


def synchronous(handler: Callable[..., Any]) -> Callable[..., Any]:
    """The handler as a function that returns when its work is done: a coroutine function gets an event loop per call.

    Whatever it raises is an `Exception`, unless it asks the process to end.

    Raises:
        InvalidSetting: Calling the handler would not run it.
    """
    function = handler.func if isinstance(handler, partial) else handler
    name = f"handler {function.__module__}:{getattr(function, '__qualname__', type(function).__qualname__)}"
    if isinstance(function, type):
        raise InvalidSetting(f"{name}: is a class. Fix: name a function, or a method of an instance")
    for code in (function, type(function).__call__):
        if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
            raise InvalidSetting(f"{name}: is a generator function, which a call does not run. Fix: remove its yield")

    @wraps(handler, assigned=())  # what `expecting` has marked may be a partial, not its function
    @wraps(function)
    def call(*arguments: object) -> object:
        try:
            result = handler(*arguments)
            while inspect.isawaitable(result):
                result = _run(result)
        except (Exception, SystemExit, KeyboardInterrupt):
            if os.environ.get("CLAIM_CHECK_TRACEBACKS"):  # set on the embedded AWS only: they may quote payloads
                traceback.print_exc()
            raise
        except BaseException as error:
            raise HandlerCanceled(type(error).__qualname__).with_traceback(error.__traceback__) from error
        if isinstance(result, GeneratorType | AsyncGeneratorType | map):
            raise InvalidSetting(
                f"{name}: returned a {type(result).__name__}, which was never run. Fix: iterate over it"
            )
        return result

    return call


def _run(awaitable: Awaitable[object]) -> object:
    import asyncio  # noqa: PLC0415 - takes 70 ms, which other handlers need not wait for

    async def main() -> object:
        return await awaitable

    return asyncio.run(main())
