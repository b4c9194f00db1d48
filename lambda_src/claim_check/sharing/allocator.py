"""Returns a large payload's memory to the operating system, so that it's available for the next message."""

from __future__ import annotations

import gc
import math
import mmap
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from claim_check.spec.limits import MIB

if TYPE_CHECKING:
    from ctypes import CDLL

_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
"""Parameters of glibc's ``mallopt``."""

_LARGE_BLOCK_BYTES: Final = 2 * MIB

_TOLERATED_BYTES: Final = 8 * MIB
"""How much memory earlier messages may leave behind. It's about a tenth of an idle consumer's memory."""


@cache
def unmap_large_blocks() -> None:
    """Make glibc return large blocks to the operating system as soon as they're freed.

    By default, after the first large payload, glibc keeps up to 64 MiB of freed memory for each thread. Ten threads
    that read payloads one at a time would then use as much memory as ten that read them all at once.
    """
    if (glibc := _glibc()) is not None:
        glibc.mallopt(_M_MMAP_THRESHOLD, _LARGE_BLOCK_BYTES)
        glibc.mallopt(_M_TRIM_THRESHOLD, 2 * _LARGE_BLOCK_BYTES)


def return_unused_memory() -> None:
    """Collect reference cycles, such as tracebacks, and return the freed memory to the operating system."""
    gc.collect()
    _trim()


class RetainedMemory:
    """The memory that messages leave behind in a process that handles one at a time.

    No other message is using memory between two of them, so the process's size shows whether there's any to return.
    """

    def __init__(self) -> None:
        self._smallest_size = math.inf

    def note_size(self) -> None:
        """Call this before a payload is read."""
        self._smallest_size = min(self._smallest_size, _resident_bytes() or math.inf)

    def return_if_large(self, *, reusable: int) -> None:
        """Return unused memory if the process has grown, not counting ``reusable`` bytes of buffers.

        Collecting is slow, so do it only if trimming isn't enough.
        """
        if not self._has_grown(_TOLERATED_BYTES + reusable):
            return
        _trim()
        if self._has_grown(_TOLERATED_BYTES):
            return_unused_memory()
            self._smallest_size = _resident_bytes() or math.inf  # the application may keep more than it did before

    def _has_grown(self, tolerated: int) -> bool:
        size = _resident_bytes()
        return size is None or size > self._smallest_size + tolerated


def _resident_bytes() -> int | None:
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    except OSError:  # only Linux has the file
        return None


def _trim() -> None:
    if (glibc := _glibc()) is not None:
        glibc.malloc_trim(0)


@cache
def _glibc() -> CDLL | None:
    try:
        from ctypes import CDLL  # noqa: PLC0415 - a Python build can lack it

        library = CDLL("libc.so.6")
    except ImportError, OSError:
        return None
    if not hasattr(library, "malloc_trim"):  # musl also loads under the name libc.so.6
        return None
    return library
