"""Lets other messages use the event loop while an async handler is in one of the library's blocking calls.

This is apart from `shared_loop` so that synchronous handlers don't import asyncio.
"""

from __future__ import annotations

import threading
from contextlib import AbstractContextManager, nullcontext
from typing import Final, Protocol

from claim_check.runtime import PerProcess


class _Borrower(Protocol):
    def sharing_loop(self) -> AbstractContextManager[None]: ...

    def give_back(self) -> None: ...

    def take_back(self) -> None: ...


class _ThreadState(threading.local):
    borrower: _Borrower | None = None
    """Set while the thread runs a step of an async handler's task."""


this_thread: Final = PerProcess(_ThreadState)


def blocking_call() -> AbstractContextManager[None]:
    """Mark a block that waits for the network or for another message, and runs none of the application's code.

    Enter it before taking a lock that messages share.
    """
    borrower = this_thread.get().borrower
    return nullcontext() if borrower is None else borrower.sharing_loop()
