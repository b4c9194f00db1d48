"""Cross-platform signal handling for the CLI."""

from __future__ import annotations

import multiprocessing
import os
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from types import FrameType


def exit_on_sigterm() -> AbstractContextManager[None]:
    """Treat SIGTERM, SIGHUP, and Ctrl-Break like Ctrl-C, so that the command can clean up before it exits."""
    return _handled(signal.default_int_handler, _existing_signals("SIGTERM", "SIGHUP", "SIGBREAK"))


def uninterrupted() -> AbstractContextManager[None]:
    """Ignore Ctrl-C, SIGTERM, SIGHUP, and Ctrl-Break while the command cleans up."""
    return _handled(lambda *_: None, _existing_signals("SIGINT", "SIGTERM", "SIGHUP", "SIGBREAK"))


@contextmanager
def stopped_by_signals(stop: Callable[[], object]) -> Iterator[None]:
    """Call ``stop`` on the first SIGTERM, Ctrl-C, or Ctrl-Break, and exit at once on the second.

    No message is lost in either case, because SQS redelivers unfinished messages.
    """
    stopping = False

    def on_signal(number: int, _frame: FrameType | None) -> None:
        nonlocal stopping
        if stopping:
            for child in multiprocessing.active_children():
                child.kill()
            os._exit(128 + number)
        stopping = True
        stop()

    numbers = _existing_signals("SIGINT", "SIGTERM", "SIGBREAK")
    before = {number: signal.signal(number, on_signal) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _existing_signals(*names: str) -> list[int]:
    """Return the named signals that exist on this platform. Windows lacks SIGHUP, and only Windows has SIGBREAK."""
    return [getattr(signal, name) for name in names if hasattr(signal, name)]


@contextmanager
def _handled(handle: Callable[..., object], numbers: Iterable[int]) -> Iterator[None]:
    caught = [number for number in numbers if signal.getsignal(number) != signal.SIG_IGN]  # respect nohup
    before = {number: signal.signal(number, handle) for number in caught}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
