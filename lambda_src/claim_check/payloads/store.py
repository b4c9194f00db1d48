"""Stores and reads payloads without a pipeline."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from claim_check.errors import InvalidSetting, PublishError, Unavailable, UntrustedReference
from claim_check.messages.event import Content, Event, Id, guess_content_type, id_text
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.payloads.decompression import payload_body
from claim_check.payloads.download import Download
from claim_check.payloads.objects import ByteStream, ObjectStore
from claim_check.payloads.payload import Payload, verified
from claim_check.payloads.source import opened
from claim_check.payloads.verified_stream import VerifiedStream, open_stream
from claim_check.payloads.writer import PayloadWriter
from claim_check.private_apis.credential_errors import credential_errors_as
from claim_check.spec.limits import DAY_SECONDS, S3_MAX_OBJECT_BYTES
from claim_check.spec.wire_format import Compression
lazy from claim_check.messages.envelope import Envelope
lazy from claim_check.payloads.records import envelope_in
lazy from claim_check.payloads.wiring import payload_objects

EVENT_TYPE: Final = "Payload"
"""The event type used in the object keys of payloads that don't belong to an event."""


class PayloadStore:
    """Stores payloads in an S3 bucket and reads them back verified, with no queue or pipeline involved.

    It's safe to share between threads.
    """

    def __init__(
        self,
        bucket: str,
        *,
        objects: ObjectStore | None = None,
        compression: Compression | None = None,
        boto3_session: Any = None,
    ) -> None:
        """Create a store for one bucket.

        Args:
            bucket: The bucket's name. Payloads are stored under the prefix ``payloads/``.
            objects: The storage backend. Defaults to S3. Pass ``claim_check.testing.InMemoryObjects()`` in tests, or
                ``claim_check.aws.s3.S3ObjectStore(client)`` to use your own client.
            compression: Set to ``gzip`` to have `put` compress payloads that shrink by at least 10%. `open` reads
                compressed payloads regardless of this setting.
            boto3_session: A ``boto3.Session`` to use for every AWS call. By default, the credentials and Region come
                from the environment and the AWS config files.

        Raises:
            InvalidSetting: ``compression`` isn't a supported value, or you passed both ``objects`` and
                ``boto3_session``.
        """
        if objects is not None and boto3_session is not None:
            raise InvalidSetting(
                "boto3_session: cannot be combined with objects, which has its own connection. Fix: pass only one"
            )
        if objects is None:
            objects = payload_objects(boto3_session)
        self.bucket = bucket
        self._objects = objects
        self._writer = PayloadWriter(objects, bucket=bucket, before_send_seconds=DAY_SECONDS, compression=compression)

    def put(
        self,
        payload: Content,
        *,
        tenant_id: Id = "default",
        message_id: Id | None = None,
        content_type: str | None = None,
    ) -> Claim:
        """Store a payload in S3.

        It's safe to retry: within a day, repeating the call finds the object that the first call wrote.

        Args:
            payload: The content: bytes, a ``Path``, or a file opened in binary mode.
            tenant_id: The tenant that owns the payload. It becomes part of the object key.
            message_id: Set this to give each message its own object. By default, a tenant's identical payloads share
                one.
            content_type: The media type. By default it's inferred from the file extension, falling back to
                ``application/octet-stream``.

        Returns:
            The claim to pass to `open`. Use ``claim.to_json()`` to send or save it.

        Raises:
            InvalidEvent: An argument is invalid. Nothing was written.
            PublishError: The upload failed, or its outcome is unknown. It's safe to retry.
        """
        event = Event(
            EVENT_TYPE,
            tenant_id=tenant_id,
            payload=payload,
            message_id=message_id,
            content_type=content_type or guess_content_type(payload),
        )
        with (
            opened(event.payload, max_bytes=S3_MAX_OBJECT_BYTES, part_size=self._writer.part_size) as source,
            credential_errors_as(PublishError),
        ):
            identity = event.message_id or source.sha256
            return self._writer.put(
                source,
                tenant_id=event.tenant_id,
                event_type=event.event_type,
                idempotency_key=identity,
                message_id=identity,
                content_type=event.content_type,
            )

    @contextmanager
    def open(self, claim: Claim, *, tenant_id: Id | None = None) -> Iterator[VerifiedStream]:
        """Open a payload as a binary file, for use in a ``with`` statement.

        Anything you leave unread is read and verified when the block exits.

        Args:
            claim: The payload's claim. It's checked first, so it can come from an untrusted message.
            tenant_id: Open the payload only if it belongs to this tenant. By default, any tenant is allowed.

        Yields:
            A `VerifiedStream`, which also has ``open_text``, ``text``, ``json``, ``parse``, and ``rows`` methods.

        Raises:
            UntrustedReference: The claim points to another bucket, another tenant, or an object that isn't a payload.
            ChecksumMismatch: The content doesn't match the claim. Raised by the read that would return the last byte.
            MissingPayload, AccessDenied, Unavailable: S3 didn't return the object.
            TypeError: ``claim`` isn't a `Claim`. If you have its JSON, call `Claim.from_json` first.
        """
        if not isinstance(claim, Claim):
            raise TypeError(f"claim: of type {type(claim).__name__}. Fix: read JSON with Claim.from_json(text)")
        claim.check_place(bucket=self.bucket, tenant_id=id_text(tenant_id))
        payload = self._download(claim)
        with verified(payload), open_stream(payload) as stream:
            yield stream

    @contextmanager
    def open_record(self, record: Any, *, tenant_id: Id | None = None) -> Iterator[tuple[Envelope, VerifiedStream]]:
        """Open the event that a `Producer` sent in an SQS message, for use in a ``with`` statement.

        The whole payload is verified before the block starts, so your code never acts on damaged content. A payload
        over 1 MiB is kept in a temporary file until the block ends.

        Args:
            record: An item of a Lambda event's ``Records``, an ``SQSRecord`` from Powertools, or an item of the
                ``Messages`` that ``receive_message`` returns. It can have come through a topic or an event bus.
            tenant_id: Open the event only if it belongs to this tenant. By default, any tenant is allowed.

        Yields:
            The event's `Envelope`, and its payload as a `VerifiedStream`.

        Raises:
            InvalidEnvelope, UnsupportedVersion: The message isn't from a `Producer`, or is from a newer one.
            UntrustedReference: The event is another tenant's, or it points to another bucket or event's payload.
            ChecksumMismatch: The content doesn't match the claim.
            MissingPayload, AccessDenied, Unavailable: S3 didn't return the object, or the temporary file doesn't fit.
            TypeError: ``record`` isn't one SQS message.
        """
        envelope = envelope_in(record)
        if tenant_id is not None and envelope.tenant_id != id_text(tenant_id):
            raise UntrustedReference("tenantId: belongs to another tenant")
        content = envelope.payload
        if isinstance(content, Inline):
            payload = Payload(Download.of(content), content_type=content.content_type)
        else:
            assert isinstance(content, Claim)  # noqa: S101 - a producer's claims all have a checksum
            content.check_place(
                bucket=self.bucket,
                tenant_id=envelope.tenant_id,
                event_type=envelope.event_type,
                idempotency_key=envelope.idempotency_key,
            )
            payload = self._download(content)
        with verified(payload), open_stream(payload) as stream:
            payload.spool()
            yield envelope, stream

    def _download(self, claim: Claim) -> Payload:
        @credential_errors_as(Unavailable)
        def fetch() -> ByteStream:
            stored = self._objects.open(bucket=claim.bucket, key=claim.key, version_id=claim.version_id)
            return payload_body(stored, claim.content_length)

        download = Download(fetch(), length=claim.content_length, sha256=claim.sha256, fetch_again=fetch)
        return Payload(download, content_type=claim.content_type)
