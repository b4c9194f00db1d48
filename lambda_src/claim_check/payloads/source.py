"""The content of an event, from bytes, a path or a file: its length, SHA-256, and a body that can be sent again.

A file is hashed in one streaming pass and then sent from the same open handle, so that memory use does not depend on
its size; the store's own check of the SHA-256 detects a file that changed in between. The same pass hashes the parts of
a payload that will be uploaded in parts, so that its content is read twice in all.
"""

from __future__ import annotations

import errno
import hashlib
import io
import json
import os
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TYPE_CHECKING, BinaryIO, Final, Literal, NoReturn, TypeAlias

from claim_check.errors import ClaimCheckError, EventTooLarge, InvalidEvent, PublishError
from claim_check.messages.event import Content, checked_payload

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

CHUNK_BYTES: Final = 256 * 1024

Step: TypeAlias = Literal["hash", "upload"]
OnProgress: TypeAlias = Callable[[Step, int, int], object]
"""Receives the progress of a payload: the step, bytes done, bytes in all. Called from any thread; must not raise."""

PartSize: TypeAlias = Callable[[int], int | None]
"""From a payload's length to the size of its parts, bytes; None if it is sent whole."""


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a payload: its number from 1, where it begins, its bytes and their SHA-256, hexadecimal."""

    number: int
    start: int
    content_length: int
    sha256: str


@dataclass(frozen=True, slots=True)
class PayloadSource:
    """An event's content, ready to be sent.

    Attributes:
        content: The bytes themselves, if they are in memory and sent whole.
        section: Otherwise the part of the file that contains them.
        parts: How they are sent in parts; empty if they are sent whole.
        on_progress: Receives the progress of a file.
        compressible: False if its readers need an object with exactly these bytes.
    """

    content_length: int
    sha256: str
    content: bytes | None = None
    section: Section | None = None
    parts: tuple[Part, ...] = ()
    on_progress: OnProgress | None = None
    compressible: bool = True

    def body(self) -> bytes | IO[bytes]:
        """The body of a request, from the start."""
        if self.section is None:
            return self.content or b""
        self.section.seek(0)
        return self.section  # type: ignore[return-value]  # a RawIOBase lacks `IO`'s nominal base

    def part_body(self, part: Part, *, stopped: threading.Event) -> IO[bytes]:
        """The body of the request for a part; reading fails once ``stopped`` is set."""
        assert self.section is not None  # noqa: S101 - what has parts is a section
        return self.section.section(part, stopped)  # type: ignore[return-value]  # as above

    @property
    def side_by_side(self) -> bool:
        """Whether its parts may be read in turns: not where going back is slow (a compressed file)."""
        return self.section is not None and self.section.random_access

    def read(self) -> bytes:
        """All of it, in memory."""
        body = self.body()
        return body if isinstance(body, bytes) else body.read()

    def read_at(self, position: int, size: int) -> bytes:
        """Up to ``size`` bytes from a position before the end. They are not reported as uploaded."""
        if self.section is None:
            return (self.content or b"")[position : position + size]
        return self.section.read_at(position, size)


class _SharedFile:
    """A file that several sections read in turns, from any thread."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._at: int | None = None
        self._lock = threading.Lock()
        self._sent = 0
        self.on_sent: Callable[[int], object] | None = None

    @property
    def random_access(self) -> bool:
        """Whether any position can be read at once: true of plain files and of memory, not of decompression."""
        file = getattr(self._file, "raw", self._file)
        return isinstance(file, io.FileIO | io.BytesIO | tempfile.SpooledTemporaryFile)

    def read_at(self, position: int, size: int) -> bytes:
        with self._lock:
            if self._at != position:
                self._at = None
                self._file.seek(position)
            piece = self._file.read(size)
            self._at = position + len(piece)
        return piece

    def sent(self, by: int) -> None:
        """Report what all sections have sent in sum; a repeated request takes back what it sent before."""
        if self.on_sent is not None:
            with self._lock:
                self._sent += by
                self.on_sent(self._sent)


class Section(io.RawIOBase):
    """Exactly ``length`` bytes of a file from ``start`` on, as a seekable file.

    A file that grows is cut there; one that became shorter raises instead of sending less than was announced.
    """

    def __init__(
        self, file: BinaryIO | _SharedFile, start: int, length: int, *, stopped: threading.Event | None = None
    ) -> None:
        """Start at the section's beginning; sections of one `_SharedFile` may be read in several threads."""
        super().__init__()
        self._file = file if isinstance(file, _SharedFile) else _SharedFile(file)
        self._start = start
        self._length = length
        self._at = 0
        self._reported = 0
        self._stopped = stopped

    @property
    def random_access(self) -> bool:
        """Whether sections of it may be read in turns."""
        return self._file.random_access

    def report(self, on_sent: Callable[[int], object]) -> None:
        """Report from now on how many bytes were read, by this section and its parts."""
        self._reported = 0
        self._file.on_sent = on_sent

    def section(self, part: Part, stopped: threading.Event) -> Section:
        """A part of it."""
        return Section(self._file, self._start + part.start, part.content_length, stopped=stopped)

    def readable(self) -> bool:
        """A section can be read, which `io.RawIOBase` denies by default."""
        return True

    def seekable(self) -> bool:
        """Always true, so that a failed request can be sent again."""
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        """Move within the section."""
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self._at, os.SEEK_END: self._length}[whence]
        self._at = max(0, base + offset)
        return self._at

    def tell(self) -> int:
        """Bytes from the section's beginning."""
        return self._at

    def read(self, size: int = -1, /) -> bytes:
        """Read up to ``size`` bytes, all that is left if it is negative.

        Raises:
            PublishError: The file became shorter while it was published, or the upload was stopped.
        """
        if size < 0:
            return self.readall()
        piece = self.read_at(self._at, size)
        if piece:
            self._at += len(piece)
            self._file.sent(self._at - self._reported)
            self._reported = self._at
        return piece

    def read_at(self, position: int, size: int) -> bytes:
        """Read as `read` does, but from any position, without moving and without reporting."""
        wanted = min(size, self._length - position, CHUNK_BYTES)
        if wanted <= 0:
            return b""
        if self._stopped is not None and self._stopped.is_set():
            raise PublishError("payload: the upload was stopped. Fix: publish it again")
        piece = self._file.read_at(self._start + position, wanted)
        if not piece:
            raise PublishError("payload: the file became shorter while it was being published. Fix: publish it again")
        return piece

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        """Fill the buffer as far as one `read` does."""
        view = memoryview(buffer).cast("B")
        piece = self.read(len(view))
        view[: len(piece)] = piece
        return len(piece)


@contextmanager
def opened(
    content: Content,
    *,
    max_bytes: int,
    part_size: PartSize = lambda _: None,
    on_progress: OnProgress | None = None,
) -> Iterator[PayloadSource]:
    """Open and hash an event's payload. A source that cannot seek is copied to a temporary file.

    Raises:
        EventTooLarge: It has more; raised before anything is hashed where the size is known.
        InvalidEvent: It is no payload, cannot be read, or is a file that stands at the end of its content.
        PublishError: Reading it failed for a reason of this machine, such as a full disk.
    """
    payload = checked_payload(content)
    if isinstance(payload, bytes):
        check_size(len(payload), max_bytes)
        if part_size(len(payload)) is None:
            yield of_bytes(payload)
            return
        payload = io.BytesIO(payload)  # shares the bytes
    with ExitStack() as stack:
        try:
            section = _section(payload, max_bytes, stack)
            length = section.seek(0, os.SEEK_END)
            digest, parts = _hash(section, length, part_size(length), on_progress)
        except ClaimCheckError:
            raise
        except (OSError, ValueError) as error:
            raise _unreadable(payload, error) from None  # its text names the file
        if on_progress is not None:
            section.report(lambda done: on_progress("upload", done, length))
        yield PayloadSource(length, digest, section=section, parts=parts, on_progress=on_progress)


def of_bytes(content: bytes) -> PayloadSource:
    """A payload in memory that is sent whole."""
    return PayloadSource(len(content), hashlib.sha256(content).hexdigest(), content=content)


def check_size(size: int, max_bytes: int) -> None:
    """Raise `EventTooLarge` for a payload over the maximum."""
    if size > max_bytes:
        raise EventTooLarge(
            "payload",
            f"{size} bytes",
            limit=f"up to {max_bytes} bytes",
            fix="raise max_payload_bytes on the producer and its consumers, or split the payload",
        )


_WRONG_PATH: Final = frozenset(
    {errno.ENOENT, errno.EACCES, errno.EPERM, errno.EISDIR, errno.ENOTDIR, errno.ENAMETOOLONG, errno.ELOOP}
)


def _unreadable(payload: Path | BinaryIO, error: OSError | ValueError) -> InvalidEvent | PublishError:
    if isinstance(error, ValueError) and getattr(payload, "closed", False):
        return InvalidEvent(
            "payload",
            "cannot be read (the file is closed)",
            limit="an open file",
            fix="publish it inside the with block that opens it, or pass its Path",
        )
    reason = getattr(error, "strerror", None) or type(error).__name__
    if isinstance(error, ValueError) or (isinstance(payload, Path) and error.errno in _WRONG_PATH):
        return InvalidEvent(
            "payload",
            f"cannot be read ({reason})",
            limit="a readable file",
            fix="check that it exists, and is open for reading",
        )
    return PublishError(
        f"payload: reading it failed on this machine ({reason}). Fix: correct that, and publish it again"
    )


def _section(payload: Path | BinaryIO, max_bytes: int, stack: ExitStack) -> Section:
    file: BinaryIO
    start = 0
    if isinstance(payload, Path):
        file = stack.enter_context(payload.open("rb", buffering=0))
    elif hasattr(payload, "seekable") and payload.seekable():
        file = payload
        start = file.tell()
        stack.callback(file.seek, start)
    else:
        file = _spool(payload, max_bytes, stack)
    file.seek(0, os.SEEK_END)
    end = file.tell()
    if 0 < end <= start:
        raise _at_its_end(end, fix="call seek(0) first")
    length = max(0, end - start)
    check_size(length, max_bytes)
    return Section(file, start, length)


def _spool(payload: BinaryIO, max_bytes: int, stack: ExitStack) -> BinaryIO:
    read_before = 0
    with suppress(AttributeError, OSError):  # a pipe does not know it
        read_before = payload.tell()
    copy = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - the stack closes it
    while piece := payload.read(CHUNK_BYTES):
        copy.write(piece)
        check_size(copy.tell(), max_bytes)
    if read_before and not copy.tell():
        raise _at_its_end(read_before, fix="open it again; a stream that cannot seek can be read only once")
    return copy


def _at_its_end(size: int, *, fix: str) -> InvalidEvent:
    return InvalidEvent(
        "payload",
        f"the file has {size} bytes but is already at EOF, so the payload would be empty",
        limit="a file with content after its position, or an empty one",
        fix=fix,
    )


def _hash(
    section: Section, length: int, part_size: int | None, on_progress: OnProgress | None
) -> tuple[str, tuple[Part, ...]]:
    """SHA-256 of all, and the parts with theirs, in one pass."""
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
    """Whether a media type is JSON: ``application/json``, or any ``+json``."""
    media_type = content_type.partition(";")[0].strip().lower()
    return media_type == "application/json" or media_type.endswith("+json")


def json_text(source: PayloadSource, content_type: str, limit: int, *, is_json: bool = False) -> str | None:
    """A JSON payload as its exact text; None if it is not JSON, or longer than ``limit`` bytes."""
    if source.content_length > limit or not is_json_type(content_type):
        return None
    try:
        text = source.read().decode()
        if not is_json:
            _JSON.decode(text)
    except (ValueError, RecursionError):
        return None
    return text


def _skip(_: str) -> None:
    """Numbers are not converted: one of ten thousand digits is valid JSON."""


def _refuse(name: str) -> NoReturn:
    raise ValueError(name)  # NaN and Infinity are not JSON


_JSON: Final = json.JSONDecoder(parse_int=_skip, parse_float=_skip, parse_constant=_refuse)
"""Created once: creating one for every event would cost more than reading a small payload."""
