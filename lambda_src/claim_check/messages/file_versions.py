"""Detects cheaply whether a payload's file was modified, without reading from it or changing its position."""

from __future__ import annotations

import io
import os
import zlib
from contextlib import suppress
from pathlib import Path
from stat import S_ISREG
from typing import Final

from claim_check.spec.limits import KIB

_SAMPLE_BYTES: Final = 64 * KIB


def file_version(payload: object) -> tuple[int, ...] | None:
    """Return a value that most writes change, or None unless the payload is a readable regular file or ``BytesIO``."""
    with suppress(OSError, ValueError):  # the file is missing or closed
        if type(payload) is io.BytesIO:
            content = payload.getvalue()  # doesn't copy the bytes
            return len(content), zlib.crc32(content[:_SAMPLE_BYTES])
        if isinstance(payload, Path):
            return _version_of(payload.stat())
        if isinstance(payload, io.FileIO):
            return _version_of(os.fstat(payload.fileno()))
        if isinstance(payload, io.BufferedReader | io.BufferedRandom):
            return file_version(payload.raw)
        if type(payload).__module__ == "tempfile":  # asking a spooled file for its descriptor would write it to disk
            return file_version(vars(payload).get("file", vars(payload).get("_file")))
    return None


def _version_of(status: os.stat_result) -> tuple[int, ...] | None:
    return (status.st_ino, status.st_size, status.st_mtime_ns) if S_ISREG(status.st_mode) else None
