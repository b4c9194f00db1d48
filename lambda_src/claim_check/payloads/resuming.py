"""Resumes a read after its connection breaks, as when a NAT gateway or a proxy drops a slow reader's stream.

The rest of the object is requested with ``Range`` and ``If-Match``, so decompression and the checksum see one
uninterrupted stream. Only consecutive requests that return nothing are limited. A limit on all requests would fail a
slow handler whose idle connection is dropped again and again.
"""

import os
from collections.abc import Callable
from typing import Final

from claim_check.errors import Unavailable
from claim_check.spec.limits import KIB, MIB
lazy from claim_check.payloads.objects import ByteStream

MAX_RESUMES: Final = 3
"""How many consecutive requests may break without returning data. A stream that makes progress can always resume."""

_CAREFUL_READ_BYTES: Final = 16 * KIB
"""The largest read after a broken connection. A failed read loses its data, so a large one might never succeed."""

_CAREFUL_BYTES: Final = 8 * MIB
"""How far the small reads go on after a break. They take several times the CPU, and gigabytes may remain."""


class ResumingStream:
    """A `ByteStream` over a byte range that reconnects after a failure.

    In a forked process, the stream makes a new request instead of sharing the parent's connection.
    """

    can_idle = True

    def __init__(self, body: ByteStream, first: int, last: int, open_range: Callable[[int, int], ByteStream]) -> None:
        """Wrap ``body``, which has the object's bytes from offset ``first`` to offset ``last``.

        ``open_range`` is called to reconnect, and must read the same version of the object as ``body``.
        """
        self._body = body
        self._position = first
        self._last = last
        self._open_range = open_range
        self._process = os.getpid()
        self._careful_until = 0
        self._closed = False

    def read(self, size: int, /) -> bytes:
        if self._process == os.getpid():
            try:
                return self._read_body(size)
            except Unavailable:
                self._careful_until = self._position + _CAREFUL_BYTES
        for _ in range(MAX_RESUMES):
            if self._position > self._last:
                return b""
            self._resume()
            try:
                return self._read_body(size)
            except Unavailable as error:
                self._careful_until = self._position + _CAREFUL_BYTES
                problem = error
        raise Unavailable(f"{problem}, and {MAX_RESUMES} requests for the rest returned nothing") from problem

    def close(self) -> None:
        """Release the connection. This is safe while another thread is reading."""
        self._closed = True
        self._close_body()

    def _read_body(self, size: int) -> bytes:
        is_careful = self._position < self._careful_until
        piece = self._body.read(min(size, _CAREFUL_READ_BYTES) if is_careful else size)
        self._position += len(piece)
        return piece

    def _resume(self) -> None:
        self._close_body()
        self._check_open()
        self._body = self._open_range(self._position, self._last)
        self._process = os.getpid()
        self._check_open()

    def _check_open(self) -> None:
        if self._closed:
            self._close_body()
            raise Unavailable("the payload was closed while it was read")

    def _close_body(self) -> None:
        if self._process == os.getpid():
            self._body.close()
