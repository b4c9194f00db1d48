"""Reads payloads that are stored compressed.

The S3 object's metadata, rather than the claim, determines whether the object is decompressed. There are two reasons:

- An application may have rebuilt the claim from only the bucket, key, length, and SHA-256.
- A producer may publish an event again with a different compression setting. It then reuses the existing object.

`Download` compares the decompressed bytes with the claim, and reads no more than the claimed length. Objects from other
producers have no such metadata, so the claim's ``compression`` field determines whether they're decompressed.

The claim of a compressed payload has ``uncompressedLength`` instead of ``contentLength``, so that a reader that
can't decompress it rejects the claim rather than misread it.

isal decompresses faster than zlib, but can reject a valid header whose optional fields span two reads. It's therefore
used only if an object has both the metadata and the header that this library writes. The metadata alone isn't enough,
because producers in other languages write it too.
"""

import zlib
from types import ModuleType
from typing import Any, Final

lazy from isal import isal_zlib

from claim_check.errors import ChecksumMismatch
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.objects import ByteStream, OpenedObject, StoredObject, can_idle
from claim_check.spec.limits import KIB
from claim_check.spec.object_keys import METADATA_SHA256
from claim_check.spec.wire_format import GZIP

METADATA_COMPRESSION: Final = "compression"
"""The metadata key that marks a compressed object. `METADATA_SHA256` is always the uncompressed payload's hash."""

METADATA_UNCOMPRESSED_LENGTH: Final = "uncompressed-length"

METADATA_COMPRESSED_SHA256: Final = "compressed-sha256"

GZIP_WINDOW_BITS: Final = 16 + zlib.MAX_WBITS
"""The ``wbits`` value that selects the gzip format in zlib."""

_OWN_HEADER: Final = b"\x1f\x8b\x08\x00"
"""The start of a gzip header that has no optional fields, such as a file name."""

_MIN_INPUT_BYTES: Final = 64 * KIB
_USUAL_RATIO: Final = 4
"""Sizes the input for a large read. More input would be slower, because each read copies the part that it leaves."""


def is_compressed(stored: StoredObject) -> bool:
    """Return whether an object's metadata says that it's compressed, and it's smaller than the payload."""
    return payload_length(stored) != stored.content_length


def payload_length(stored: StoredObject) -> int:
    if stored.metadata.get(METADATA_COMPRESSION) != GZIP:
        return stored.content_length
    try:
        return max(int(stored.metadata.get(METADATA_UNCOMPRESSED_LENGTH, "")), stored.content_length)
    except ValueError:
        return stored.content_length


def payload_sha256(stored: StoredObject) -> str | None:
    """Return the uncompressed payload's SHA-256 from the object's headers, or None if S3 has no SHA-256 checksum.

    For a compressed object, the hash comes from the metadata. That hash is used only if the metadata also has the hash
    of the compressed bytes, and S3's own checksum matches it.
    """
    if is_compressed(stored) and stored.sha256 and stored.sha256 == stored.metadata.get(METADATA_COMPRESSED_SHA256):
        return stored.metadata.get(METADATA_SHA256)
    return stored.sha256


def holds_compressed(stored: StoredObject, claimed_length: int) -> bool:
    """Return whether a claim of this length refers to an object's decompressed content, not its stored bytes."""
    return is_compressed(stored) and claimed_length != stored.content_length


def is_senders_gzip(stored: StoredObject, claim: object) -> bool:
    """Return whether an object is a gzip file that another producer wrote.

    The headers of such an object give neither the size nor the hash of the uncompressed payload.
    """
    if not isinstance(claim, Claim) or claim.compression != GZIP or METADATA_SHA256 in stored.metadata:
        return False
    return stored.content_length != claim.content_length


def payload_body(opened: OpenedObject, claimed_length: int, claim: object = None) -> ByteStream:
    """Return a stream of the payload's bytes, decompressing the object if the claim calls for that."""
    if holds_compressed(opened.info, claimed_length):
        return _GzipBody(opened.body, has_own_metadata=True)
    if is_senders_gzip(opened.info, claim):
        return _GzipBody(opened.body, has_own_metadata=False)
    return opened.body


class _GzipBody:
    """A `ByteStream` that decompresses a single gzip member, producing only as many bytes as each read asks for."""

    def __init__(self, body: ByteStream, *, has_own_metadata: bool) -> None:
        self._has_own_metadata = has_own_metadata
        self.can_idle = can_idle(body)
        self._body = body
        self._library: ModuleType = zlib
        self._decompressor: Any = None

    def read(self, size: int, /) -> bytes:
        if size == 0:  # zlib treats 0 as no limit
            return b""
        if self._decompressor is None:
            compressed = self._next_input(size)
            self._choose_decompressor(compressed)
        else:
            compressed = self._decompressor.unconsumed_tail
        while not self._decompressor.eof:
            try:
                piece: bytes = self._decompressor.decompress(compressed, size)
            except self._library.error:
                raise ChecksumMismatch("payload: its object is not valid gzip") from None
            if piece:
                return piece
            if not self._decompressor.eof:
                compressed = self._next_input(size)
        if self._decompressor.unused_data or self._body.read(1):
            raise ChecksumMismatch("payload: its object has more bytes after the end of the gzip data")
        return b""

    def close(self) -> None:
        self._body.close()

    def _choose_decompressor(self, first_input: bytes) -> None:
        if self._has_own_metadata and first_input.startswith(_OWN_HEADER):
            self._library = isal_zlib
        self._decompressor = self._library.decompressobj(GZIP_WINDOW_BITS)

    def _next_input(self, output_bytes: int) -> bytes:
        compressed = self._body.read(max(_MIN_INPUT_BYTES, output_bytes // _USUAL_RATIO))
        if not compressed:
            raise ChecksumMismatch("payload: its object ends before the end of the gzip data")
        return compressed
