"""Prepares a payload for upload: computes its length and SHA-256, and provides a body that can be resent.

The payload can be bytes, a path, or a file object. A file is hashed in one streaming pass and then sent from the same
open handle, so memory use doesn't depend on its size. If the file changes in between, S3's own SHA-256 check fails. The
hashing pass also hashes the parts for a multipart upload, so the content is read only twice in all.

The `handover` module deals with files that several events share, or that the caller reuses.
"""

import hashlib
import json
import threading
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import IO, Final, Literal, NoReturn

from claim_check.messages.event import Content
from claim_check.messages.file_versions import has_other_writer
from claim_check.payloads.handover import borrowed, explaining_errors
from claim_check.payloads.sections import CHUNK_BYTES, Part, Section, check_size, section_of
from claim_check.payloads.watched_files import WatchedFile
from claim_check.serialization.refusals import WrongContent, refuse_event
from claim_check.spec.limits import SQS_MAX_MESSAGE_BYTES

type Readable = Content | Section | WatchedFile
"""A payload as a caller passes it, or as `claim_check.payloads.handover.Handover` has captured it."""

type Step = Literal["hash", "upload"]
type OnProgress = Callable[[Step, int, int], object]
"""A progress callback that takes the step, the bytes done, and the total. It runs on any thread and mustn't raise."""

type PartSize = Callable[[int], int | None]
"""A function from a payload's length to its part size in bytes, or to None for a single-request upload."""


@dataclass(frozen=True, slots=True)
class PayloadSource:
    """An event's content, hashed and ready to be sent.

    Attributes:
        content: The bytes, if they were passed as bytes or are small enough to travel inline.
        section: The file range that holds the content. None for bytes that are sent in a single request.
        parts: The parts of a multipart upload, or empty for a single-request upload.
        on_progress: The progress callback for a file.
        compressible: False if consumers need the object to have exactly these bytes.
    """

    content_length: int
    sha256: str
    content: bytes | None = None
    section: Section | None = None
    parts: tuple[Part, ...] = ()
    on_progress: OnProgress | None = None
    compressible: bool = True

    def body(self) -> bytes | IO[bytes]:
        if self.section is None:
            return self.content or b""
        self.section.seek(0)
        return self.section  # type: ignore[return-value]  # a RawIOBase lacks `IO`'s nominal base

    def part_body(self, part: Part, *, stopped: threading.Event) -> IO[bytes]:
        """Return the request body for one part. Reading it fails once ``stopped`` is set."""
        assert self.section is not None  # noqa: S101 - a source with parts always has a section
        return self.section.section(part, stopped)  # type: ignore[return-value]  # as above

    @property
    def side_by_side(self) -> bool:
        """Whether the parts can be read concurrently. They can't if seeking is slow, as in a compressed file."""
        return self.section is not None and self.section.random_access

    def read(self) -> bytes:
        """Return the whole payload. A small one comes from the copy that was hashed, so it always matches the hash."""
        if self.content is None and self.section is not None:
            return self.section.content()
        if self.on_progress is not None and self.content:
            self.on_progress("upload", self.content_length, self.content_length)
        return self.content or b""

    def read_at(self, position: int, size: int) -> bytes:
        """Read up to ``size`` bytes from a position before the end, without reporting upload progress."""
        if self.section is None:
            return (self.content or b"")[position : position + size]
        return self.section.read_at(position, size)


@contextmanager
def opened(
    content: Readable,
    *,
    max_bytes: int,
    part_size: PartSize = lambda _: None,
    on_progress: OnProgress | None = None,
    turn: Hashable = None,
) -> Iterator[PayloadSource]:
    """Open and hash an event's payload. A source that cannot seek is copied to a temporary file.

    Raises:
        EventTooLarge: The payload exceeds ``max_bytes``. If its size is known, this is raised before hashing.
        InvalidEvent: The payload has an unsupported type, can't be read, or is a file that is already at EOF, or
            empty and still being written.
        PublishError: Reading failed because of a local problem, such as a full disk.
    """
    if isinstance(content, bytes):
        check_size(len(content), max_bytes)
        if part_size(len(content)) is None:
            yield of_bytes(content)
            return
    if isinstance(content, WatchedFile):
        content.check_not_deleted()
    payload = content.file if isinstance(content, WatchedFile) else content
    with borrowed(payload, max_bytes=max_bytes, turn=turn) as whole:
        section = content.payload_in(whole) if isinstance(content, WatchedFile) else whole
        length = section.length
        with explaining_errors(payload):
            if not length and has_other_writer(payload):
                refuse_event(_unflushed())
            small = section.content() if length <= SQS_MAX_MESSAGE_BYTES else None
            hashed = section if small is None else section_of(small)
            digest, parts = _hash(hashed, length, part_size(length), on_progress)
            section.check_not_moved()
            if isinstance(content, WatchedFile):
                content.check_unchanged(hashed, digest)
        if on_progress is not None:
            section.report(lambda done: on_progress("upload", done, length))
        yield PayloadSource(length, digest, content=small, section=section, parts=parts, on_progress=on_progress)


def _unflushed() -> WrongContent:
    return WrongContent(
        "payload",
        "the file is empty, and this process still has it open for writing, so its content may not be flushed yet",
        limit="a file that is closed, or flushed and not empty",
        fix="close the file first, as by leaving the with block that writes it. For a binary NamedTemporaryFile, call "
        "seek(0), and pass the file instead of its path",
    )


def of_bytes(content: bytes) -> PayloadSource:
    return PayloadSource(len(content), hashlib.sha256(content).hexdigest(), content=content)


def _hash(
    section: Section, length: int, part_size: int | None, on_progress: OnProgress | None
) -> tuple[str, tuple[Part, ...]]:
    """Compute the SHA-256 of the whole payload and of each part, in one pass."""
    section.seek(0)
    whole = hashlib.sha256()
    parts: list[Part] = []
    step = part_size or max(1, length)
    for start in range(0, length, step):
        end = min(length, start + step)
        digest = hashlib.sha256()
        while section.tell() < end:
            piece = section.read(min(CHUNK_BYTES, end - section.tell()))
            whole.update(piece)
            if part_size:
                digest.update(piece)
            if on_progress is not None:
                on_progress("hash", section.tell(), length)
        if part_size:
            parts.append(Part(len(parts) + 1, start, end - start, digest.hexdigest()))
    return whole.hexdigest(), tuple(parts)


def is_json_type(content_type: str) -> bool:
    media_type = content_type.partition(";")[0].strip().lower()
    return media_type == "application/json" or media_type.endswith("+json")


def json_text(source: PayloadSource, content_type: str, limit: int, *, is_json: bool = False) -> str | None:
    """Return a JSON payload's exact text, or None if it isn't JSON or is longer than ``limit`` bytes."""
    if source.content_length > limit or not is_json_type(content_type):
        return None
    try:
        text = source.read().decode()
        if not is_json:
            _JSON.decode(text)
    except ValueError, RecursionError:
        return None
    return text


def _skip(_: str) -> None:
    """Leave a JSON number unconverted. A number with 10,000 digits is valid JSON, but Python would reject it."""


def _refuse(name: str) -> NoReturn:
    raise ValueError(name)  # NaN and Infinity are not JSON


_JSON: Final = json.JSONDecoder(parse_int=_skip, parse_float=_skip, parse_constant=_refuse)
"""A decoder that only validates. It's shared, because creating one costs more than reading a small payload."""
