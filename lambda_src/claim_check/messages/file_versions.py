"""Detects cheaply whether a payload's file was modified, without changing its position.

An event reads its file only when it's published or staged. A program that reuses one file or buffer for several events
could therefore give one tenant's event the content of another's. So all events of a process that have the same file
share a record of the content that the newest of them saw, however they're passed to the library later.
"""

from __future__ import annotations

import io
import os
import zlib
from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from stat import S_ISREG
from typing import Final
from weakref import WeakValueDictionary

from claim_check.spec.limits import KIB

_SAMPLE_BYTES: Final = 64 * KIB


@dataclass
class _SharedFile:
    newest_content: object = None


_SHARED_FILES: Final[WeakValueDictionary[Hashable, _SharedFile]] = WeakValueDictionary()


class SeenFile:
    """What a payload's file or buffer held at the moment when this was created for an event."""

    __slots__ = ("_content", "_shared", "payload")

    def __init__(self, payload: object) -> None:
        self.payload = payload
        self._content = _content_mark(payload)
        self._shared = _SharedFile()
        if self._content is not None:
            self._shared = _SHARED_FILES.setdefault(_identity_of(payload), self._shared)
            self._shared.newest_content = self._content

    def has_changed(self) -> bool:
        """Return whether the file is known to have been modified since."""
        return self._content is not None and _content_mark(self.payload) not in (self._content, None)

    def was_reused(self) -> bool:
        """Return whether the file has changed, and a later event has seen other content in it."""
        return self._shared.newest_content != self._content and self.has_changed()


def file_version(payload: object) -> tuple[int, ...] | None:
    """Return a value that most writes change, or None unless the payload is a readable regular file or ``BytesIO``."""
    file = _innermost(payload)
    with suppress(OSError, ValueError):  # the file is missing or closed
        if type(file) is io.BytesIO:
            content = file.getvalue()  # doesn't copy the bytes
            return len(content), zlib.crc32(content[:_SAMPLE_BYTES])
        if isinstance(file, Path):
            return _version_of(file.stat())
        if isinstance(file, io.FileIO):
            return _version_of(os.fstat(file.fileno()))
    return None


def _version_of(status: os.stat_result) -> tuple[int, ...] | None:
    return (status.st_ino, status.st_size, status.st_mtime_ns) if S_ISREG(status.st_mode) else None


def _innermost(payload: object) -> object:
    if isinstance(payload, io.BufferedReader | io.BufferedRandom):
        return _innermost(payload.raw)
    if type(payload).__module__ == "tempfile":  # asking a spooled file for its descriptor would write it to disk
        return _innermost(vars(payload).get("file", vars(payload).get("_file")))
    return payload


def _identity_of(payload: object) -> Hashable:
    name = payload if isinstance(payload, Path) else getattr(payload, "name", None)
    return Path(name).absolute() if isinstance(name, str | Path) else id(payload)


def _content_mark(payload: object) -> object:
    """Like `file_version`, but it also tells apart writes of the same length within one tick of the clock."""
    file = _innermost(payload)
    if type(file) is io.BytesIO:
        return None if file.closed else (len(content := file.getvalue()), zlib.crc32(content))
    version = file_version(file)
    if version is None:
        return None
    with suppress(OSError):  # the upload reports a file that can't be read
        if isinstance(file, Path):
            with file.open("rb", buffering=0) as opened:
                return version, _checksum_of_ends(opened, size=version[1])
        if isinstance(file, io.FileIO):
            return version, _checksum_of_ends(file, size=version[1])
    return version


def _checksum_of_ends(file: io.FileIO, *, size: int) -> int:
    if not hasattr(os, "pread"):  # on Windows, reading would move the position
        return 0
    starts = {0, max(0, size - _SAMPLE_BYTES)}
    return zlib.crc32(b"".join(os.pread(file.fileno(), min(size, _SAMPLE_BYTES), start) for start in sorted(starts)))
