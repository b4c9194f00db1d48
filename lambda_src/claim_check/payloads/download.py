"""Downloads a payload, and verifies it against its claim as the bytes arrive."""

import hashlib
import io
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Final

from claim_check.errors import ChecksumMismatch, Unavailable
from claim_check.messages.payload_kinds import BytesInline, Inline
from claim_check.payloads import checksums
from claim_check.payloads.checksums import Checksum
from claim_check.payloads.objects import ByteStream, can_idle
from claim_check.spec.limits import MIB

CHUNK_BYTES: Final = 1024 * 1024
"""The largest single read from a body. It limits the memory that a reader needs."""

_MAX_IDLE_BYTES: Final = 16 * MIB
"""For a larger payload, a second request costs little compared with the smaller reads of a resumed stream."""


class Download:
    """Reads a body from start to end. The final read raises an error if the content doesn't match the claim.

    A download can restart from the beginning with a new request, which begins a new *pass*. The new bytes are then
    compared with the bytes returned earlier, so that `verified` covers every byte that was ever returned.

    Attributes:
        position: The number of bytes read in the current pass.
        verified: Whether the current pass is complete, and the length and SHA-256 (or S3's checksum) matched.
        sha256: The content's SHA-256 in hexadecimal, or None until a pass is complete.
        was_string: Whether the payload arrived as a string, so that its bytes are this library's own UTF-8.
        waiting: Wraps each read, which may wait for the network.
    """

    def __init__(
        self,
        body: ByteStream,
        *,
        length: int,
        sha256: str | None,
        checksum: Checksum | None = None,
        fetch_again: Callable[[], ByteStream] | None = None,
    ) -> None:
        """Wrap an unread body, which must have this ``length`` and ``sha256``.

        If the producer recorded no ``sha256``, S3's own ``checksum`` is verified instead. ``fetch_again`` requests the
        same object again. Without it, the download can't restart.
        """
        self.length = length
        self.sha256: str | None = None
        self.was_string = False
        self._expected = sha256
        self._checksum = checksum
        self._fetch_again = fetch_again
        self.waiting: Callable[[], AbstractContextManager[None]] = nullcontext
        self._body: ByteStream | None = body
        self._earlier_passes: dict[int, bytes] = {}
        """The SHA-256 of the bytes that each earlier pass returned, keyed by the position where that pass ended."""
        self._begin()

    @staticmethod
    def of(inline: Inline) -> Download:
        """Serve an inline payload as if it were downloaded."""
        body = partial(io.BytesIO, inline.content)
        download = Download(body(), length=inline.content_length, sha256=inline.sha256, fetch_again=body)
        download.was_string = not isinstance(inline, BytesInline)
        return download

    @property
    def can_restart(self) -> bool:
        return self._fetch_again is not None

    @property
    def stays_open(self) -> bool:
        """Whether to keep the connection during a wait, even though S3 closes idle connections."""
        return self._body is not None and can_idle(self._body) and self.length <= _MAX_IDLE_BYTES

    def read(self, size: int) -> bytes:
        """Read up to ``size`` bytes. An empty result means that the payload has been fully read and verified."""
        if self.verified:
            return b""
        with self.waiting():
            return self._read(size)

    def _read(self, size: int) -> bytes:
        body = self._open_body()
        stop = min((end for end in self._earlier_passes if end > self.position), default=self.length)
        wanted = min(size, CHUNK_BYTES, stop - self.position)
        piece = b""
        if wanted:
            piece = body.read(wanted)
            if not piece:
                raise ChecksumMismatch(f"payload: {self.length - self.position} bytes shorter than its claim")
        self._hash.update(piece)
        if self._running_checksum is not None:
            self._running_checksum.update(piece)
        self.position += len(piece)
        if self.position in self._earlier_passes and self._earlier_passes[self.position] != self._hash.digest():
            raise ChecksumMismatch("payload: two requests returned different bytes")
        if self.position >= self.length:
            self._verify(body)
        return piece

    def restart(self) -> None:
        """Release the connection. The next read makes a new request and starts from the beginning."""
        if self.position:
            self._earlier_passes[self.position] = self._hash.digest()
        self.close()
        self._begin()

    def close(self) -> None:
        """Release the connection. Call `restart` before reading again."""
        if self._body is not None:
            self._body.close()
            self._body = None

    def _begin(self) -> None:
        self.position = 0
        self.verified = False
        self._hash = hashlib.sha256()
        self._running_checksum = None if self._checksum is None else checksums.running(self._checksum.algorithm)

    def _open_body(self) -> ByteStream:
        if self._body is None:
            if self._fetch_again is None:
                raise io.UnsupportedOperation("this stream wraps a body that can be read only once")
            if self.position:  # a new request would start from the beginning
                raise Unavailable("the payload was closed while it was read")
            self._body = self._fetch_again()
        return self._body

    def _verify(self, body: ByteStream) -> None:
        if self.position > self.length or body.read(1):
            raise ChecksumMismatch("payload: longer than its claim")
        if self._expected is not None and self._hash.hexdigest() != self._expected:
            raise ChecksumMismatch("payload: its SHA-256 does not match the claim")
        if self._checksum and self._running_checksum and self._running_checksum.digest() != self._checksum.value:
            raise ChecksumMismatch(f"payload: its {self._checksum.algorithm} does not match the one stored in S3")
        self.verified = True
        self.sha256 = self._hash.hexdigest()
        self.close()
