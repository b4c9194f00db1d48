"""What can be said of a file by reading it once, in pieces: memory stays the same, whatever is in the file. Pure."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from claim_check.limits import KIB

CHUNK_BYTES: Final = 256 * KIB
HEAD_BYTES: Final = 512
MAX_RECORD_CHARACTERS: Final = 1024 * KIB
"""A longer CSV record is refused: a file without line ends would otherwise be held in memory as a whole."""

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
    """Facts of a file.

    Attributes:
        detected_type: Media type as the first bytes tell it.
        rows: Number of CSV records, its header line not counted; None if it is no CSV.
    """

    detected_type: str
    rows: int | None


def examine(stream: io.BufferedReader, *, content_type: str) -> FileFacts:
    """Read a stream to its end.

    Args:
        stream: The file.
        content_type: What its producer says it is: CSV cannot be told from its first bytes.

    Raises:
        UnicodeDecodeError: A CSV is not UTF-8.
        csv.Error: A CSV cannot be parsed.
    """
    if content_type.partition(";")[0].strip().lower() == "text/csv":
        return FileFacts("text/csv", max(0, count_records(stream) - 1))
    file = io.BufferedReader(stream, CHUNK_BYTES)
    detected = detect(file.read(HEAD_BYTES))
    while file.read(CHUNK_BYTES):
        pass
    return FileFacts(detected, None)


def detect(head: bytes) -> str:
    """The media type that a file's first bytes tell, ``application/octet-stream`` if they tell none."""
    for signature, media_type in _SIGNATURES:
        if head.startswith(signature):
            return media_type
    if head.lstrip()[:1] in {b"{", b"["}:
        return "application/json"
    return "application/octet-stream"


def count_records(stream: io.BufferedReader) -> int:
    """Number of records in a CSV, blank lines not counted; raises like `examine`."""
    text = io.TextIOWrapper(io.BufferedReader(stream, CHUNK_BYTES), encoding="utf-8-sig", newline="")
    length = 0

    def lines() -> Iterator[str]:
        nonlocal length
        while line := text.readline(MAX_RECORD_CHARACTERS):
            length += len(line)
            if length >= MAX_RECORD_CHARACTERS:
                raise csv.Error(f"a record has {MAX_RECORD_CHARACTERS} characters or more")
            yield line

    records = 0
    for record in csv.reader(lines()):
        length = 0
        records += bool(record)
    return records
