"""Presents a byte range of a file as a seekable file, for uploading a payload or one part of a multipart upload.

Seeking allows a failed upload request to be retried.
"""

import io
import os
import tempfile
import threading
from collections.abc import Buffer, Callable, Iterator
from dataclasses import dataclass
from typing import BinaryIO, Final

from claim_check.errors import EventTooLarge, PublishError

CHUNK_BYTES: Final = 256 * 1024


@dataclass(frozen=True, slots=True)
class Part:
    """One part of a multipart upload: its number (from 1), offset, size, and hexadecimal SHA-256."""

    number: int
    start: int
    content_length: int
    sha256: str


class _SharedFile:
    """A file that several sections can read from any thread, one read at a time."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._at: int | None = None
        self._lock = threading.Lock()
        self._sent = 0
        self._sent_by_start: dict[int, int] = {}
        self.on_sent: Callable[[int], object] | None = None

    @property
    def random_access(self) -> bool:
        """Whether seeking is cheap, as it is for plain files and buffers, but not for decompressed streams."""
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

    def was_moved(self) -> bool:
        with self._lock:
            return self._at is not None and self._file.tell() != self._at

    def sent(self, start: int, size: int) -> None:
        """Record how much of the section at ``start`` is sent, and report the total. A retry lowers it."""
        if self.on_sent is not None:
            with self._lock:
                self._sent += size - self._sent_by_start.get(start, 0)
                self._sent_by_start[start] = size
                self.on_sent(self._sent)


class Section(io.RawIOBase):
    """A seekable view of exactly ``length`` bytes of a file, beginning at ``start``.

    If the file grows, the extra bytes are ignored. If it shrinks, reads raise an error instead of returning less.
    """

    def __init__(
        self, file: BinaryIO | _SharedFile, start: int, length: int, *, stopped: threading.Event | None = None
    ) -> None:
        """Create a section. Sections that share a `_SharedFile` can be read from different threads."""
        super().__init__()
        self._file = file if isinstance(file, _SharedFile) else _SharedFile(file)
        self.start = start
        self.length = length
        self._at = 0
        self._stopped = stopped

    @property
    def random_access(self) -> bool:
        return self._file.random_access

    def report(self, on_sent: Callable[[int], object]) -> None:
        """After each read, call ``on_sent`` with the bytes read so far, from this section and all of its parts."""
        self._file.on_sent = on_sent

    def section(self, part: Part, stopped: threading.Event) -> Section:
        return Section(self._file, self.start + part.start, part.content_length, stopped=stopped)

    def first(self, length: int) -> Section:
        return Section(self._file, self.start, length)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self._at, os.SEEK_END: self.length}[whence]
        self._at = max(0, base + offset)
        return self._at

    def tell(self) -> int:
        return self._at

    def read(self, size: int = -1, /) -> bytes:
        if size < 0:
            return self.readall()
        piece = self.read_at(self._at, size)
        if piece:
            self._at += len(piece)
            self._file.sent(self.start, self._at)
        return piece

    def read_at(self, position: int, size: int) -> bytes:
        """Read up to ``size`` bytes from any offset, without changing the position or reporting progress."""
        wanted = min(size, self.length - position, CHUNK_BYTES)
        if wanted <= 0:
            return b""
        if self._stopped is not None and self._stopped.is_set():
            raise PublishError("payload: the upload was stopped. Fix: publish it again")
        piece = self._file.read_at(self.start + position, wanted)
        if not piece:
            raise PublishError("payload: the file became shorter while it was being published. Fix: publish it again")
        return piece

    def pieces(self, end: int) -> Iterator[bytes]:
        """Yield the first ``end`` bytes in chunks, without changing the position or reporting progress."""
        position = 0
        while piece := self.read_at(position, end - position):
            position += len(piece)
            yield piece

    def content(self) -> bytes:
        return b"".join(self.pieces(self.length))

    def check_not_moved(self) -> None:
        """Raise `PublishError` if other code changed the file's position between reads, such as with ``seek(0)``."""
        if self._file.was_moved():
            raise moved_error()

    def readinto(self, buffer: Buffer, /) -> int:
        view = memoryview(buffer).cast("B")
        piece = self.read(len(view))
        view[: len(piece)] = piece
        return len(piece)


def moved_error() -> PublishError:
    return PublishError(
        "payload: other code moved the file while it was being read. Fix: leave the file alone until it's published, "
        "or open it separately for each event"
    )


def section_of(content: bytes) -> Section:
    """Return a section over all of ``content``, without copying the bytes."""
    return Section(io.BytesIO(content), 0, len(content))


def check_size(size: int, max_bytes: int) -> None:
    if size > max_bytes:
        raise EventTooLarge(
            "payload",
            f"{size} bytes",
            limit=f"up to {max_bytes} bytes",
            fix="raise max_payload on each pipeline and deploy, or split the payload. On a topic, the strictest "
            "subscriber's max_payload applies",
        )
