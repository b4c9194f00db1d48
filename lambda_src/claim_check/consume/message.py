"""The message that a handler receives."""

from __future__ import annotations

import errno
import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO, Final

from claim_check.envelope import Claim, Envelope, UnverifiedClaim
from claim_check.errors import (
    InvalidSetting,
    PayloadTooLarge,
    Unavailable,
)
from claim_check.limits import KIB
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check.runtime import Deadline

CHUNK_BYTES: Final = 256 * KIB

_NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE})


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
