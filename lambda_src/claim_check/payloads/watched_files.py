"""Detects that a generator yielded a file before closing it, or rewrote the file before it was uploaded.

Timestamps alone can't detect a rewrite, because two writes within one tick of the file system's clock get the same
time. So a file that was written recently is hashed in full. For an older file, any write changes the timestamp, so only
the start of the file is hashed.
"""

import hashlib
import os
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from claim_check.errors import InvalidEvent
from claim_check.messages.file_versions import file_version, is_open_for_writing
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
            writing it. An empty file suggests that, and so does a system that can't list a process's open files.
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
            # Another process may have added the end of the file. If other events have the same file, there's no telling
            # whose bytes were added.
            is_plausible = self.events_by_file[self.real_path] == 1
        else:
            is_plausible = file_version(self.file) == self.version
        if not is_plausible or _hash_of_start(content, self.hashed_bytes) != self.sha256:
            raise InvalidEvent(
                "payload",
                "the file changed after the generator had yielded its event, so it may hold another event's content",
                limit="a file that stays unchanged until the batch is published",
                fix="write each event's content to a file of its own and close it before the yield, or yield bytes",
            )


def watch(path: Path, file: Path | BinaryIO, content: Section | None, events_by_file: Counter[str]) -> WatchedFile:
    """Record the current state of the file at a path, and count its event. ``content`` is None if it doesn't exist.

    Raises:
        InvalidEvent: This process has the file open for writing. Its buffered bytes might be flushed only when the
            generator resumes, which is after the upload if the event is the last of its window.
    """
    real_path = os.path.realpath(path)
    events_by_file[real_path] += 1
    if content is None:
        return WatchedFile(file, real_path, events_by_file)
    status = path.stat()
    has_writer = is_open_for_writing(status)
    if has_writer:
        raise InvalidEvent(
            "payload",
            "the generator yielded a file that this process still has open for writing, so it may be incomplete",
            limit="a file that is closed before its event is yielded",
            fix="close the file before the yield, including any SQLite connection or descriptor from mkstemp. If it "
            "has to stay open, flush whatever writes to it, and yield its bytes. For a NamedTemporaryFile, pass "
            "delete_on_close=False, close it, and yield open(file.name, 'rb')",
        )
    is_recent = time.time() - max(status.st_mtime, status.st_ctime) < _RECENT_SECONDS
    hashed_bytes = content.length if is_recent else min(content.length, _START_BYTES)
    sha256 = _hash_of_start(content, hashed_bytes)
    is_complete = 0 < hashed_bytes == content.length and has_writer is not None
    return WatchedFile(
        file, real_path, events_by_file, file_version(file), content.length, hashed_bytes, sha256, is_complete
    )


def _hash_of_start(content: Section, length: int) -> str:
    digest = hashlib.sha256()
    for piece in content.pieces(length):
        digest.update(piece)
    return digest.hexdigest()
