"""Deletes the downloads of an attempt whose process has died.

Lambda keeps its temporary folder after a timeout or a crash, and no ``with`` block runs, so each such attempt would
leave a copy of its payload there. An attempt therefore describes its downloads in a *note*, and meanwhile holds a
shared ``flock`` on the folder. If a new process can lock the folder, every note belongs to a dead one. Process IDs
couldn't tell, because they repeat.

A note is an extended attribute of the folder, so that a handler that lists the folder sees only its own files. If the
file system has no such attributes, it's a hidden file. A temporary folder for each process would be simpler, but a
handler that empties ``/tmp`` would then fail on that folder, or delete it and be unable to create temporary files.

Leaving a file is always safer than deleting the wrong one. So a file is deleted only if the download created its
content, and it still matches the note. Any failure here only leaves a file behind.
"""

import json
import os
import stat
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple

from claim_check.per_process import PerProcess

_PREFIX: Final = ".claim-check-downloads-"

_NO_ATTRIBUTES: Final = (OSError, AttributeError)
"""Python has the functions for extended attributes only on Linux."""

_WRITE_NANOSECONDS: Final = 500_000_000
"""How soon a write must follow its entry in the note. A later change could be someone else's."""


class _Entry(NamedTuple):
    """What a downloaded file looks like, or can look like if its process dies during a write."""

    inode: int
    smallest: int
    largest: int
    changed_by_ns: int
    modified_ns: int | None
    """None during a write."""

    def matches(self, path: str) -> bool:
        try:
            status = os.lstat(path)
        except OSError:
            return False
        has_size = self.smallest <= status.st_size <= self.largest
        has_times = status.st_ctime_ns <= self.changed_by_ns and self.modified_ns in {None, status.st_mtime_ns}
        return status.st_ino == self.inode and has_size and has_times


def _entry_of(descriptor: int, coming: int) -> _Entry:
    status = os.fstat(descriptor)
    if coming:
        return _Entry(status.st_ino, status.st_size, status.st_size + coming, time.time_ns() + _WRITE_NANOSECONDS, None)
    # A file's times can advance in ticks of several milliseconds. Backdating reveals a write within the same tick.
    os.utime(descriptor, ns=(status.st_atime_ns, status.st_mtime_ns - 1))
    status = os.fstat(descriptor)
    return _Entry(status.st_ino, status.st_size, status.st_size, status.st_ctime_ns, status.st_mtime_ns)


class _Held(NamedTuple):
    """A locked folder, and the name of a note in it."""

    folder: Path
    descriptor: int
    note: str


class DownloadNote:
    """One attempt's note. It does nothing outside Lambda's temporary folder, or in a forked process."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._lock = threading.Lock()
        self._entries: dict[str, _Entry] = {}
        self._held: _Held | None = None
        self._clears = 0
        """How often the note was cleared. A download that began before that, in a stray thread, must not revive it."""

    def recorder(self, path: Path) -> Callable[..., None] | None:
        """Return `_record` for a download that's about to begin, or None if the file must never be deleted."""
        folder = _temporary_folder()
        name = os.path.realpath(path)
        if folder is None or not Path(name).is_relative_to(folder):
            return None
        try:
            status = os.lstat(name)
            is_empty = stat.S_ISREG(status.st_mode) and status.st_size == 0
        except OSError:
            is_empty = True
        earlier = self._entries.get(name)
        is_own = earlier is not None and earlier.matches(name)
        return partial(self._record, self._clears, folder, name) if is_own or is_empty else None

    def _record(self, clears: int, folder: Path, name: str, file: IO[bytes], *, coming: int = 0) -> None:
        """Describe an open file as it is now, or as it will be while ``coming`` more bytes are written to it."""
        if os.getpid() != self._process:
            return
        with self._lock, suppress(OSError, ImportError):
            if clears != self._clears:
                return
            if self._held is None:
                self._held = _Held(folder, _lock(folder, is_shared=True), f"{_PREFIX}{uuid.uuid4().hex}")
            self._entries[name] = _entry_of(file.fileno(), coming)
            _store(self._held.folder, self._held.note, json.dumps(self._entries).encode())

    def clear(self) -> None:
        """Leave the files to the handler, because the attempt is about to commit or has ended."""
        if os.getpid() != self._process:
            return
        with self._lock:
            self._clears += 1
            held, self._held = self._held, None
            self._entries = {}
            if held is not None:
                _erase(held.folder, held.note)
                with suppress(OSError):
                    _unlock(held.descriptor)


class _Sweep:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.is_done = False


_sweep: Final = PerProcess(_Sweep)


def delete_leftovers() -> None:
    """Delete what dead processes have noted, once in each process. Other threads wait until that's done."""
    sweep = _sweep.get()
    with sweep.lock:
        if sweep.is_done:
            return
        sweep.is_done = True
        if (folder := _temporary_folder()) is None:
            return
        with suppress(OSError, ImportError):
            descriptor = _lock(folder, is_shared=False)
            try:
                for note, content in _notes(folder).items():
                    _delete_noted(content, folder)
                    _erase(folder, note)
            finally:
                _unlock(descriptor)


def _delete_noted(content: bytes, folder: Path) -> None:
    with suppress(ValueError, TypeError, AttributeError):  # the note is empty or damaged
        for name, entry in json.loads(content).items():
            if Path(os.path.realpath(name)).is_relative_to(folder) and _Entry(*entry).matches(name):
                with suppress(OSError):
                    Path(name).unlink()


def _lock(folder: Path, *, is_shared: bool) -> int:
    """Lock the folder until `_unlock` is called with the result. Raise `OSError` instead of waiting."""
    import fcntl  # noqa: PLC0415 - Windows lacks it

    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _unlock(descriptor: int) -> None:
    import fcntl  # noqa: PLC0415 - Windows lacks it

    fcntl.flock(descriptor, fcntl.LOCK_UN)  # closing isn't enough if a forked child shares the descriptor
    os.close(descriptor)


def _store(folder: Path, note: str, content: bytes) -> None:
    try:
        os.setxattr(folder, f"user{note}", content)
    except _NO_ATTRIBUTES:
        (folder / note).write_bytes(content)


def _notes(folder: Path) -> dict[str, bytes]:
    notes = {}
    with suppress(*_NO_ATTRIBUTES):
        for attribute in os.listxattr(folder):
            if attribute.startswith(f"user{_PREFIX}"):
                notes[attribute.removeprefix("user")] = os.getxattr(folder, attribute)
    return notes | {file.name: file.read_bytes() for file in folder.glob(f"{_PREFIX}*")}


def _erase(folder: Path, note: str) -> None:
    with suppress(*_NO_ATTRIBUTES):
        os.removexattr(folder, f"user{note}")
    with suppress(OSError):
        (folder / note).unlink()


def _temporary_folder() -> Path | None:
    """Return Lambda's temporary folder, or None outside Lambda.

    `tempfile.gettempdir` would fix its answer for the handler too, and would choose another folder if this one is full.
    """
    if "AWS_LAMBDA_FUNCTION_NAME" not in os.environ:
        return None
    folder = Path(os.path.realpath(os.environ.get("TMPDIR") or "/tmp"))  # noqa: S108 - where Lambda has it
    is_shared = folder.is_relative_to("/mnt")  # a mounted file system, which other instances use too
    return Path("/tmp") if is_shared else folder  # noqa: S108 - likewise
