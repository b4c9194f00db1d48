"""Detects a file's type and counts the rows of a CSV file, in constant memory."""

import codecs
from dataclasses import dataclass
from typing import Final

from claim_check.payloads.verified_stream import VerifiedStream

HEAD_BYTES: Final = 512

_MAX_IRREGULAR_ROWS: Final = 10_000

_SIGNATURES: Final = (
    (b"%PDF-", "application/pdf"),
    (b"\x89PNG\r\n\x1a\n", "image/png"),
    (b"\xff\xd8\xff", "image/jpeg"),
    (b"GIF8", "image/gif"),
    (b"PK\x03\x04", "application/zip"),
    (b"\x1f\x8b", "application/gzip"),
)


@dataclass(frozen=True, slots=True)
class FileFacts:
    """The result of examining a file.

    Attributes:
        detected_type: The media type, detected from the file's first bytes.
        rows: The number of rows in a CSV file, excluding the header and empty rows. None for other files.
    """

    detected_type: str
    rows: int | None


def examine(stream: VerifiedStream, *, content_type: str) -> FileFacts:
    """Detect a file's type, and count its rows if ``content_type`` says that it's a CSV file.

    Raises:
        InvalidPayload: The CSV file is invalid.
    """
    if media_type(content_type) == "text/csv":
        return FileFacts("text/csv", _count_rows(stream))
    return FileFacts(detect(stream.read(HEAD_BYTES)), None)


def media_type(content_type: str) -> str:
    """Return a content type in lowercase, without parameters such as ``charset``."""
    return content_type.partition(";")[0].strip().lower()


def detect(head: bytes) -> str:
    """Detect the media type from a file's first bytes. Return ``application/octet-stream`` if it's unknown."""
    for signature, detected in _SIGNATURES:
        if head.startswith(signature):
            return detected
    if head.removeprefix(codecs.BOM_UTF8).lstrip()[:1] in {b"{", b"["}:
        return "application/json"
    return "application/octet-stream"


def _count_rows(stream: VerifiedStream) -> int:
    """Count the rows below the header.

    Rows that don't match the header are counted too, because the file is only being described, not loaded.
    """
    if not stream.peek(1):
        return 0
    rows = stream.rows(max_rejects=_MAX_IRREGULAR_ROWS)
    return len(rows) + len(rows.rejects)
