"""Lets ``status --watch`` and the console make their costly reads once a minute, instead of on every refresh.

Results expire when the clock's minute changes, rather than after 60 seconds, because the checks work out which minute
a metric's value belongs to from the current time.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final, cast

from claim_check_ops.shell.suggestions import is_emulator

_current: Final[ContextVar[MinuteCache | None]] = ContextVar("minute_cache", default=None)


class MinuteCache:
    """The results of the current minute's successful reads. Threads can share it."""

    def __init__(self, *, local: bool) -> None:
        """Cache nothing on the emulator."""
        self._is_emulator = local or is_emulator()
        self._lock = threading.Lock()
        self._key_locks = defaultdict[Hashable, threading.Lock](threading.Lock)
        self._results: dict[Hashable, tuple[float, object]] = {}

    @contextmanager
    def in_use(self) -> Iterator[None]:
        with _current.set(None if self._is_emulator else self):
            yield

    def get[Value](self, key: Hashable, read: Callable[[], Value]) -> Value:
        with self._lock:
            key_lock = self._key_locks[key]
        with key_lock:
            minute = time.time() // 60
            read_in, result = self._results.get(key, (None, None))
            if read_in != minute:
                result = read()
                self._results[key] = minute, result
            return cast("Value", result)


def once_a_minute[Value](key: Hashable, read: Callable[[], Value]) -> Value:
    """Call ``read`` through the `MinuteCache` that is in use, if any. The result is shared, so don't modify it."""
    cache = _current.get()
    return read() if cache is None else cache.get(key, read)
