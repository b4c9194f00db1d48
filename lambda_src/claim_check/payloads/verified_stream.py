"""Presents a payload as a binary file that's verified against its claim as it's read."""

import errno
import io
import os
from collections.abc import Buffer, Callable, Iterator
from functools import partial
from typing import Any, Final, Self, overload
lazy import logging

from claim_check.errors import InvalidSetting
from claim_check.payloads import parsing, text
from claim_check.payloads.checksums import Checksum
from claim_check.payloads.download import CHUNK_BYTES, Download
from claim_check.payloads.objects import ByteStream
from claim_check.payloads.payload import Payload
from claim_check.spec.limits import KIB
lazy from claim_check.payloads.file_format import FileFormat
lazy from claim_check.rows.reader import Rows
lazy from claim_check.rows.text_file import TextFile

_BUFFER_BYTES: Final = 128 * KIB


class VerifiedStream(io.BufferedReader):
    """A read-only binary file that verifies a payload against its claim as you read it.

    Reading from start to end takes one request, constant memory, and no disk space. The final bytes are returned only
    if the content matches the claim. If you seek, the payload is first copied to a temporary file and verified.

    If the connection to S3 breaks, the read resumes where it stopped. Reads raise `ChecksumMismatch` if the content
    doesn't match, `Unavailable` if they can't resume, `DeadlineExceeded` if time runs out, and `PayloadTooLarge` if the
    temporary file wouldn't fit. After a failure, every later read raises the same error.
    """

    def __init__(
        self,
        body: ByteStream,
        *,
        content_length: int,
        sha256: str | None,
        checksum: Checksum | None = None,
        checkpoint: Callable[[], None] = lambda: None,
    ) -> None:
        """Wrap an unread stream of your own. The result isn't seekable.

        Args:
            body: The stream to read from.
            content_length: The expected size in bytes.
            sha256: The expected SHA-256 in hexadecimal, or None if the producer didn't record one.
            checksum: The object store's own checksum, used if ``sha256`` is None.
            checkpoint: Called before each read from ``body``. It can raise an exception to stop the stream.
        """
        download = Download(body, length=content_length, sha256=sha256, checksum=checksum)
        self._attach(Payload(download, checkpoint=checkpoint))

    @classmethod
    def _of(cls, payload: Payload) -> Self:
        stream = cls.__new__(cls)
        stream._attach(payload)  # noqa: SLF001 - an instance of this class
        return stream

    def _attach(self, payload: Payload) -> None:
        super().__init__(_Cursor(payload), _buffer_size(payload))
        self._payload = payload

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.readline, b"")  # the base class takes a slower path for subclasses

    @property
    def verified(self) -> bool:
        """Whether the whole payload has been read, and its length and SHA-256 (or the store's checksum) matched."""
        return self._payload.verified

    @property
    def sha256(self) -> str | None:
        """The SHA-256 of the bytes that were read, or None until the whole payload has been read."""
        return self._payload.sha256

    @property
    def failure(self) -> BaseException | None:
        """The error that ended the stream, if any."""
        return self._payload.failure

    def readall(self) -> bytes:
        """Read from the current position to the end."""
        return self.read()

    def open_text(self, encoding: str | None = None, *, errors: str = "strict") -> io.TextIOWrapper:
        """Open the payload as a text file, from the beginning. See `Message.open_text`."""
        payload = self._payload
        # A stream that can't be read twice keeps only its first piece.
        content = open_stream(payload) if payload.seekable else io.BytesIO(payload.read_at(0, CHUNK_BYTES))
        decoding = text.decoding_of(payload, content, encoding, errors)
        return text.open_text(_Cursor(payload), decoding, buffer_size=_buffer_size(payload))

    def text(self, encoding: str | None = None, *, errors: str = "strict") -> str:
        """Read the whole payload as a string. See `Message.text`."""
        return parsing.read_text(self._payload, encoding, errors)

    def json(self, *, parse_float: Callable[[str], Any] | None = None) -> Any:
        """Parse the whole payload as JSON. See `Message.json`."""
        return parsing.read_json(self._payload, parse_float)

    def parse[Model](self, model: type[Model]) -> Model:
        """Parse the whole payload as JSON and validate it with pydantic. See `Message.parse`."""
        try:
            from pydantic import TypeAdapter  # noqa: F401, PLC0415 - pydantic 1 lacks it
        except ImportError as error:
            raise InvalidSetting(
                "parse() needs pydantic 2. Fix: add pydantic to your handler's requirements"
            ) from error
        from claim_check.payloads import model_parsing  # noqa: PLC0415 - needs pydantic

        result: Model = model_parsing.read_model(self._payload, model)
        return result

    @overload
    def rows(
        self, model: None = None, max_rejects: int = 0, *, format: FileFormat | None = None
    ) -> Rows[dict[str, Any]]: ...

    @overload
    def rows[Model](
        self, model: type[Model], max_rejects: int = 0, *, format: FileFormat | None = None
    ) -> Rows[Model]: ...

    def rows[Model](
        self,
        model: type[Model] | None = None,
        max_rejects: int = 0,
        *,
        format: FileFormat | None = None,  # noqa: A002 - the natural name
    ) -> Rows[Any]:
        """Read the rows of a CSV or JSON Lines file, in the given ``format`` if there is one. See `Message.rows`."""
        return read_rows(self._payload, model, max_rejects, format, warn=_log_warning)

    def finish(self) -> None:
        """Read and verify the rest of the payload, then close the stream. This works even after `close`."""
        self._payload.finish()
        self.close()

    def abandon(self) -> None:
        """Release the connection without reading the rest. A handler or a `PayloadStore.open` block then fails."""
        self.close()
        self._payload.close()


def open_stream(payload: Payload) -> VerifiedStream:
    """Open a new stream at the start of a payload. Closing it doesn't affect other streams."""
    return VerifiedStream._of(payload)  # noqa: SLF001 - private to users, not to this module


def payload_of(stream: VerifiedStream) -> Payload:
    return stream._payload  # noqa: SLF001 - private to users, not to this module


def read_rows[Model](
    payload: Payload,
    model: type[Model] | None,
    max_rejects: int,
    file_format: FileFormat | None,
    *,
    warn: Callable[[str], None],
) -> Rows[Any]:
    """Implement `Message.rows`. ``warn`` is called with a warning if the values depend on a guess about the format."""
    return Rows(partial(TextFile, payload, lambda: _Cursor(payload)), model, max_rejects, file_format, warn)


def _log_warning(warning: str) -> None:
    logging.getLogger("claim_check.rows").warning(warning)


def reads_payload(stream: object) -> bool:
    return isinstance(stream, io.BufferedReader) and isinstance(stream.raw, _Cursor)


def _buffer_size(payload: Payload) -> int:
    return min(_BUFFER_BYTES, payload.length + 1)


class _Cursor(io.RawIOBase):
    """One reader's position in a payload. Seeking to the end to find the size doesn't download anything."""

    closed: bool = False  # checked for every line, and much faster than the base class's property

    def __init__(self, payload: Payload) -> None:
        self._payload = payload
        self._position = 0

    def close(self) -> None:
        self.closed = True

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return self._payload.seekable

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        origins = {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self._payload.length}
        if whence not in origins or origins[whence] + offset < 0:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))  # as a file does; zipfile relies on it
        self._position = origins[whence] + offset
        return self._position

    def readinto(self, buffer: Buffer, /) -> int:
        view = memoryview(buffer).cast("B")
        if not view:
            return 0
        piece = self._payload.read_at(self._position, min(len(view), CHUNK_BYTES))
        view[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)

    def readall(self) -> bytes:
        self._payload.reserve_memory(parsing.BYTES_FACTOR * max(0, self._payload.length - self._position))
        content = self._payload.read_from(self._position)
        self._position += len(content)
        return content
