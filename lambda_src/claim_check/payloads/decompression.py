"""Reads objects that hold their payload compressed.

The metadata of an object decides how it is read, so a claim that an application has rebuilt from bucket, key, length
and SHA-256 still opens it. `Download` compares the result with the claim, and asks for no more than its length. The
objects of other producers have no such metadata, so their claims decide.

The metadata also decides because a retry with a different compression setting reuses the existing object. A compressed
claim has ``uncompressedLength`` instead of ``contentLength``, which makes earlier releases reject it rather than
misread it.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING, Final

from claim_check.errors import ChecksumMismatch
from claim_check.limits import KIB
from claim_check.messages.envelope import Claim
from claim_check.object_keys import METADATA_SHA256
from claim_check.wire_format import GZIP

if TYPE_CHECKING:
    from claim_check.payloads.objects import ByteStream, OpenedObject, StoredObject

METADATA_COMPRESSION: Final = "compression"
"""Marks an object that holds its payload compressed. `METADATA_SHA256` is that of the payload in every object."""

METADATA_UNCOMPRESSED_LENGTH: Final = "uncompressed-length"

METADATA_COMPRESSED_SHA256: Final = "compressed-sha256"

GZIP_WINDOW_BITS: Final = 16 + zlib.MAX_WBITS
"""Selects the format of gzip in zlib."""

_INPUT_BYTES: Final = 64 * KIB


def is_compressed(stored: StoredObject) -> bool:
    """Whether an object is marked as compressed, and is shorter than its payload, as the format requires."""
    return payload_length(stored) != stored.content_length


def payload_length(stored: StoredObject) -> int:
    """Bytes of the payload that an object holds."""
    if stored.metadata.get(METADATA_COMPRESSION) != GZIP:
        return stored.content_length
    try:
        return max(int(stored.metadata.get(METADATA_UNCOMPRESSED_LENGTH, "")), stored.content_length)
    except ValueError:
        return stored.content_length


def payload_sha256(stored: StoredObject) -> str | None:
    """SHA-256 of the payload by the headers of its object; None if the store has no checksum that confirms it."""
    if is_compressed(stored) and stored.sha256 and stored.sha256 == stored.metadata.get(METADATA_COMPRESSED_SHA256):
        return stored.metadata.get(METADATA_SHA256)
    return stored.sha256


def holds_compressed(stored: StoredObject, claimed_length: int) -> bool:
    """Whether a claim of this length means the payload in a compressed object, and not the bytes of the object."""
    return is_compressed(stored) and claimed_length != stored.content_length


def is_senders_gzip(stored: StoredObject, claim: object) -> bool:
    """Whether only its claim says that an object is compressed. The headers then show neither length nor hash."""
    if not isinstance(claim, Claim) or claim.compression != GZIP or METADATA_SHA256 in stored.metadata:
        return False
    return stored.content_length != claim.content_length


def payload_body(opened: OpenedObject, claimed_length: int, claim: object = None) -> ByteStream:
    """The bytes of the payload that a claim of this length means."""
    if holds_compressed(opened.info, claimed_length) or is_senders_gzip(opened.info, claim):
        return _GzipBody(opened.body)
    return opened.body


class _GzipBody:
    """A `ByteStream` of the content of one gzip member. It decompresses only as many bytes as a read asks for."""

    def __init__(self, body: ByteStream) -> None:
        self._body = body
        self._decompressor = zlib.decompressobj(GZIP_WINDOW_BITS)

    def read(self, size: int, /) -> bytes:
        if size == 0:  # zlib takes 0 for no limit
            return b""
        compressed = self._decompressor.unconsumed_tail
        while not self._decompressor.eof:
            try:
                piece = self._decompressor.decompress(compressed, size)
            except zlib.error:
                raise ChecksumMismatch("payload: its object is not valid gzip") from None
            if piece:
                return piece
            if not self._decompressor.eof:
                compressed = self._next_input()
        if self._decompressor.unused_data or self._body.read(1):
            raise ChecksumMismatch("payload: its object has more bytes after the end of the gzip data")
        return b""

    def close(self) -> None:
        self._body.close()

    def _next_input(self) -> bytes:
        compressed = self._body.read(_INPUT_BYTES)
        if not compressed:
            raise ChecksumMismatch("payload: its object ends before the end of the gzip data")
        return compressed
