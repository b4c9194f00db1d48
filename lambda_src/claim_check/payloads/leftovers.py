"""Deletes the downloads of an attempt whose process has died.

Lambda keeps its temporary folder after a timeout or a crash, and no ``with`` block runs, so each such attempt would
leave a copy of its payload there. An attempt therefore describes its downloads in a hidden file, its *note*, and holds
an ``flock`` on that file. A note that nobody has locked belongs to a dead process.

Leaving a file is always safer than deleting the wrong one. So a file is deleted only if the download created its
content, and it still matches the note. Any failure here only leaves a file behind.
"""

from __future__ import annotations

import json
import os
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple

from claim_check.runtime import PerProcess

_PREFIX: Final = ".claim-check-downloads-"

_WRITE_NANOSECONDS: Final = 500_000_000
"""How soon a write must follow its entry in the note. A later change could be someone else's."""


class _Entry(NamedTuple):
    """What a downloaded file looks like, or can look like if its process dies during a write."""

    inode: int
    smallest: int
    largest: int
    changed_by_ns: int

    def matches(self, path: str) -> bool:
        try:
            status = os.lstat(path)
        except OSError:
            return False
        has_size = self.smallest <= status.st_size <= self.largest
        return status.st_ino == self.inode and has_size and status.st_ctime_ns <= self.changed_by_ns


class DownloadNote:
    """One attempt's note. It does nothing outside Lambda's temporary folder, or in a forked process."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._lock = threading.Lock()
        self._entries: dict[str, _Entry] = {}
        self._file: tuple[int, str] | None = None
        self._length = 0

    def recorder(self, path: Path) -> Callable[..., None] | None:
        """Return `_record` for a download that's about to begin, or None if the file must never be deleted."""
        folder = _temporary_folder()
        name = os.path.realpath(path)
        if folder is None or not Path(name).is_relative_to(folder):
            return None
        try:
            has_content = os.lstat(name).st_size > 0
        except OSError:
            has_content = False
        earlier = self._entries.get(name)
        is_own = earlier is not None and earlier.matches(name)
        return partial(self._record, name) if is_own or not has_content else None

    def _record(self, name: str, file: IO[bytes], *, coming: int = 0) -> None:
        """Describe an open file as it is now, or as it will be while ``coming`` more bytes are written to it."""
        if os.getpid() != self._process:
            return
        with self._lock, suppress(OSError, ImportError):
            status = os.fstat(file.fileno())
            changed_by = time.time_ns() + _WRITE_NANOSECONDS if coming else status.st_ctime_ns
            self._entries[name] = _Entry(status.st_ino, status.st_size, status.st_size + coming, changed_by)
            self._write()

    def clear(self) -> None:
        """Leave the files to the handler, because the attempt is about to commit or has ended."""
        if not self._entries or os.getpid() != self._process:
            return
        with self._lock:
            self._entries = {}
            if self._file is None:
                return
            (descriptor, name), self._file = self._file, None
            with suppress(OSError):
                os.ftruncate(descriptor, 0)  # another process may have opened the note already
            with suppress(OSError):
                Path(name).unlink()
            with suppress(OSError):
                os.close(descriptor)

    def _write(self) -> None:
        if self._file is None:
            self._file = _new_locked_note()
        content = json.dumps(self._entries).encode().ljust(self._length)  # one write replaces all of it
        self._length = len(content)
        os.pwrite(self._file[0], content, 0)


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
        with suppress(OSError):
            for note in list(folder.glob(f"{_PREFIX}*")):
                with suppress(OSError, ImportError):
                    _delete_noted(note, folder)


def _delete_noted(note: Path, folder: Path) -> None:
    with note.open("rb") as file:
        _lock(file.fileno())
        with suppress(ValueError, TypeError, AttributeError):  # the note is empty or damaged
            for name, entry in json.load(file).items():
                if Path(os.path.realpath(name)).is_relative_to(folder) and _Entry(*entry).matches(name):
                    with suppress(OSError):
                        Path(name).unlink()
        note.unlink()


def _new_locked_note() -> tuple[int, str]:
    descriptor, name = tempfile.mkstemp(prefix=_PREFIX, dir=_temporary_folder())
    try:
        _lock(descriptor)
    except BaseException:
        os.close(descriptor)
        Path(name).unlink()
        raise
    return descriptor, name


def _lock(descriptor: int) -> None:
    """Lock a note, or raise `OSError` if its process is alive. Process IDs can't tell, because they repeat."""
    import fcntl  # Windows has none

    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def _temporary_folder() -> Path | None:
    """Return Lambda's temporary folder, or None outside Lambda.

    `tempfile.gettempdir` would fix its answer for the handler too, and would choose another folder if this one is full.
    """
    if "AWS_LAMBDA_FUNCTION_NAME" not in os.environ:
        return None
    folder = Path(os.path.realpath(os.environ.get("TMPDIR") or "/tmp"))  # noqa: S108 - where Lambda has it
    is_shared = folder.is_relative_to("/mnt")  # a mounted file system, which other instances use too
    return Path("/tmp") if is_shared else folder  # noqa: S108 - likewise
