"""Copies a caller's stream, which can be read only once, to a temporary file.

Reaching EOF doesn't prove that the copy is complete. The stream may have been read before, or it may be a download
whose connection broke. So this module remembers which streams the library has read, and checks a download against its
announced length.
"""

import errno
import io
import logging
import os
import sys
import threading
import weakref
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import BinaryIO, Final, cast
lazy from http.client import HTTPResponse

from claim_check.errors import InvalidEvent, PublishError
from claim_check.payloads.sections import CHUNK_BYTES, check_size
from claim_check.payloads.wrappers import is_pipe, layers_of, wrapped_file
from claim_check.per_process import PerProcess

OPEN_AGAIN: Final = "open it again from its beginning; a stream that cannot seek can be read only once"

_RESTART_WRITER: Final = 'restart the program that fills the pipe, and pass open(path, "rb") instead of the path'

_WITHOUT_BODY: Final = (204, 304)
"""HTTP statuses whose Content-Length doesn't describe the response itself."""

_MAX_PINNED: Final = 1000

_OWN_REFERENCES: Final = 2
"""The count that `sys.getrefcount` reports for a stream that its owner dropped: `_pinned`, plus the argument."""


@dataclass(slots=True)
class _History:
    bytes_read: int = 0
    abandoned_at: int | None = None
    """The position at which a copy failed, or 0 if the stream has no position. None if no copy has failed."""


_histories: Final[dict[Hashable, _History]] = {}
_pinned: Final[dict[int, object]] = {}
"""Recent streams that don't support weak references. Keeping them alive stops Python from reusing their IDs."""
_PINNING: Final = PerProcess(threading.Lock)

_warned_with: Final[set[str]] = set()
"""The fixes that `warn_of_skipped_start` has already logged."""


def copy_stream(stream: BinaryIO, copy: BinaryIO, *, max_bytes: int, pipe: Hashable | None = None) -> None:
    """Copy the rest of ``stream`` to ``copy``.

    Earlier reads are tracked for each file object, to detect a stream that was already consumed. A named pipe gets a
    new file object whenever it's opened, so pass a stable ID for it as ``pipe``.
    """
    history = _history_of(stream) if pipe is None else _histories.setdefault(pipe, _History())
    start = _position(stream) or _download_position(stream)
    read_before = start or history.bytes_read
    is_partly_read = start not in (0, history.bytes_read)  # a refilled stream continues after its last payload
    was_closed = getattr(stream, "closed", False) is True
    with _read_to_its_end(stream, history, fix=OPEN_AGAIN if pipe is None else _RESTART_WRITER):
        while piece := cast("bytes | None", stream.read(CHUNK_BYTES)):
            history.bytes_read += len(piece)
            copy.write(piece)
            check_size(copy.tell(), max_bytes)
        if piece is None and isinstance(cast("object", stream), io.IOBase):  # a non-blocking stream has no data yet
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        copy.flush()
        _check_download(stream)
    if read_before and not copy.tell():
        raise already_at_end(read_before, fix=OPEN_AGAIN)
    if was_closed and not copy.tell() and not _is_empty_response(stream):
        raise InvalidEvent(
            "payload",
            "the stream is closed, so the payload would be empty",
            limit="an open stream",
            fix="publish it inside the with block that opens it, before anything else reads it",
        )
    if is_partly_read:
        warn_of_skipped_start(start, fix="pass the stream from its beginning, before anything else reads it")


def warn_of_skipped_start(skipped_bytes: int, *, fix: str) -> None:
    """Warn that a payload lacks the start of its file. It's logged once, because some programs skip it on purpose."""
    if fix in _warned_with:
        return
    _warned_with.add(fix)
    logging.getLogger(__name__).warning(
        "claim-check reads a file from its current position, so the first %s bytes are left out of a payload. Fix: "
        "unless you skipped them on purpose, %s. This warning isn't repeated for later payloads",
        skipped_bytes,
        fix,
    )


def _is_empty_response(stream: BinaryIO) -> bool:
    """Return whether a stream is an HTTP response with a Content-Length of 0, which a client may close at once."""
    return str(getattr(stream, "headers", {}).get("Content-Length")) == "0"


def already_at_end(size: int, *, fix: str) -> InvalidEvent:
    return InvalidEvent(
        "payload",
        f"the file has {size} bytes but is already at EOF, so the payload would be empty",
        limit="a file with content after its position, or an empty one",
        fix=fix,
    )


@contextmanager
def _read_to_its_end(stream: BinaryIO, history: _History, *, fix: str) -> Iterator[None]:
    """Guard a block that copies a stream, and record in ``history`` if the copy fails.

    If an earlier copy of the stream failed, raise `InvalidEvent`, unless the caller has since rewound the stream.
    """
    if history.abandoned_at is not None and not _is_before(stream, history.abandoned_at):
        raise InvalidEvent(
            "payload",
            "an earlier attempt read a part of this stream, so the payload would be incomplete",
            limit="a stream that hasn't been read",
            fix=fix,
        )
    history.abandoned_at = None
    try:
        yield
    except BaseException:
        history.abandoned_at = _position(_origin(stream)) or 0
        raise


def _is_before(stream: BinaryIO, position: int) -> bool:
    current = _position(_origin(stream))
    return current is not None and current < position


def _origin(stream: BinaryIO) -> BinaryIO:
    """Return the stream inside a wrapper such as `gzip.open`, or the stream itself if it isn't a wrapper.

    The inner stream is the one to track, because a retry may put a new wrapper around the same inner stream.
    """
    inner = wrapped_file(stream)
    return stream if inner is None else inner


def _history_of(stream: BinaryIO) -> _History:
    origin = _origin(stream)
    if id(origin) not in _histories:
        try:
            weakref.finalize(origin, _histories.pop, id(origin), None)
        except TypeError:
            _pin(origin)
    return _histories.setdefault(id(origin), _History())


def _pin(stream: BinaryIO) -> None:
    """Keep a reference to a stream, so that Python can't give the stream's `id` to another object.

    ``_histories`` records how much of each stream has been read, keyed by `id`. A new stream with a reused ID would
    appear to have been read already.

    Also release the pinned streams that nothing else refers to, which frees their files and buffers.
    """
    with _PINNING.get():
        for key in list(_pinned):
            if sys.getrefcount(_pinned[key]) <= _OWN_REFERENCES or len(_pinned) >= _MAX_PINNED:
                _histories.pop(key, None)
                del _pinned[key]
        _pinned[id(stream)] = stream


def _position(stream: BinaryIO) -> int | None:
    try:
        return None if is_pipe(stream) else stream.tell()
    except Exception:  # noqa: BLE001 - a stream without a position may raise anything
        return None


def _download_position(stream: BinaryIO) -> int:
    """Return how many bytes of an `http.client` response have been read, or 0 for any other stream.

    The count comes from the Content-Length header, because `http.client` doesn't report a position.
    """
    if not isinstance(stream, HTTPResponse):
        return 0
    unread = getattr(stream, "length", None)
    if not isinstance(unread, int):
        return 0
    has_body = stream.status not in _WITHOUT_BODY and getattr(stream, "_method", None) != "HEAD"
    length = stream.headers.get("Content-Length", "")
    return int(length) - unread if has_body and length.isdecimal() else 0


def _check_download(stream: BinaryIO) -> None:
    """Raise if a server sent less than its Content-Length, which `http.client` reports as an ordinary EOF."""
    for layer in layers_of(stream):
        if isinstance(layer, HTTPResponse) and layer.isclosed() and layer.length:
            raise PublishError(f"payload: the download ended {layer.length} bytes early. Fix: {OPEN_AGAIN}")
