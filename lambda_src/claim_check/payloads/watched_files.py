"""Detects that a file was rewritten after a generator yielded it, but before it was uploaded.

Timestamps alone can't detect this, because two writes within one tick of the file system's clock get the same time. So
a file that was written recently is hashed in full. For an older file, any write changes the timestamp, so only the
start of the file is hashed.
"""

from __future__ import annotations

import hashlib
import os
import sys
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from claim_check.errors import InvalidEvent
from claim_check.messages.file_versions import file_version
from claim_check.payloads.sections import Section
from claim_check.spec.limits import KIB

_RECENT_SECONDS: Final = 3
"""How recent a write must be for the whole file to be hashed. The coarsest common timestamps, on FAT, are 2 seconds."""

_START_BYTES: Final = 64 * KIB


@dataclass(frozen=True, slots=True)
class WatchedFile:
    """A payload file that is waiting to be uploaded, with a snapshot of its size and hash for detecting changes.

    The snapshot is taken when a generator yields the file's event. The defaults describe a file that doesn't exist yet.

    Attributes:
        file: The path or open file to publish.
        events_by_file: For each path, how many of the events being published together use that file. The counts include
            events that were yielded after the snapshot.
        sha256: The hash of the file's first ``hashed_bytes`` bytes.
        is_complete: Whether the snapshot covers the whole file, and nothing suggests that the application was still
            writing it. An empty file suggests that, and so does one that's open for writing.
    """

    file: Path | BinaryIO
    real_path: str
    events_by_file: Counter[str]
    version: object = None
    length: int = 0
    hashed_bytes: int = 0
    sha256: str = hashlib.sha256().hexdigest()
    is_complete: bool = False

    def check_not_deleted(self) -> None:
        """Raise `InvalidEvent` if the payload is a path whose file has gone since ``publish_batch`` received it."""
        if isinstance(self.file, Path) and self.version is not None and file_version(self.file) is None:
            raise InvalidEvent(
                "payload",
                "the file was deleted or moved after the generator had yielded its path",
                limit="a file that exists until the batch is published",
                fix="delete it after the batch, or flush whatever writes to it, call seek(0), and yield the open file "
                "instead of its path",
            )

    def seems_unfinished(self) -> bool:
        """Return whether the application may still have been writing the file, and hasn't changed it since."""
        return not self.is_complete and self.hashed_bytes == self.length and file_version(self.file) == self.version

    def was_finished_late(self, reused_paths: set[str]) -> bool:
        """Return whether a file that seemed unfinished has received content that isn't a later event's."""
        _, size, _ = version = file_version(Path(self.real_path)) or (0, 0, 0)
        if self.real_path in reused_paths:  # if it's always empty, reopening it has erased each late write
            return self.length == 0 and self.events_by_file[self.real_path] > 1 and version != self.version
        return size > self.length and version != self.version

    def payload_in(self, content: Section) -> Section:
        """Return the part of the file's current content that is the event's payload. `check_unchanged` verifies it.

        If events share a file that has grown, such as a log, each gets the bytes that the file had at its own yield.
        """
        if self.is_complete and content.length > self.length and self.events_by_file[self.real_path] > 1:
            return content.first(self.length)
        return content

    def check_unchanged(self, content: Section, sha256: str) -> None:
        """Raise `InvalidEvent` if the payload file has been overwritten since ``publish_batch`` received it.

        Appended bytes are allowed, unless another event uses the same file. ``content`` comes from `payload_in`, and
        ``sha256`` is its hash.
        """
        if sha256 == self.sha256 and content.length == self.length:
            return
        if content.length > self.length:
            # A generator that yields inside ``with open(path, "wb")`` flushes the end of the file afterward. If other
            # events have the same file, there's no telling whose bytes were added.
            is_plausible = self.events_by_file[self.real_path] == 1
        else:
            is_plausible = file_version(self.file) == self.version
        if not is_plausible or _hash_of_start(content, self.hashed_bytes) != self.sha256:
            fix = "write each event's content to a file of its own and close it before the yield, or yield bytes"
            if not self.is_complete and self.hashed_bytes == self.length < content.length:
                fix += ". For a log that only grows, closing it before each yield is enough, except on Windows"
            raise InvalidEvent(
                "payload",
                "the file changed after the generator had yielded its event, so it may hold another event's content",
                limit="a file that stays unchanged until the batch is published",
                fix=fix,
            )


def watch(path: Path, file: Path | BinaryIO, content: Section | None, events_by_file: Counter[str]) -> WatchedFile:
    """Record the current state of the file at a path, and count its event. ``content`` is None if it doesn't exist."""
    real_path = os.path.realpath(path)
    events_by_file[real_path] += 1
    if content is None:
        return WatchedFile(file, real_path, events_by_file)
    status = path.stat()
    is_recent = time.time() - max(status.st_mtime, status.st_ctime) < _RECENT_SECONDS
    hashed_bytes = content.length if is_recent else min(content.length, _START_BYTES)
    sha256 = _hash_of_start(content, hashed_bytes)
    is_complete = 0 < hashed_bytes == content.length and not may_be_unfinished(status)
    return WatchedFile(
        file, real_path, events_by_file, file_version(file), content.length, hashed_bytes, sha256, is_complete
    )


def _hash_of_start(content: Section, length: int) -> str:
    digest = hashlib.sha256()
    for piece in content.pieces(length):
        digest.update(piece)
    return digest.hexdigest()


_DESCRIPTORS: Final = "/proc/self/fd" if sys.platform == "linux" else "/dev/fd"


def may_be_unfinished(file: os.stat_result) -> bool:
    """Whether this process has a file open for writing, or the system can't tell, as on Windows."""
    try:
        import fcntl  # not available on Windows

        descriptors = os.listdir(_DESCRIPTORS)  # noqa: PTH208 - only the names are needed, and there can be thousands
    except (ImportError, OSError):
        return True
    for descriptor in map(int, descriptors):
        with suppress(OSError):  # it has been closed since
            is_same_file = os.path.samestat(os.fstat(descriptor), file)
            if is_same_file and fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_WRONLY | os.O_RDWR):
                return True
    return False
