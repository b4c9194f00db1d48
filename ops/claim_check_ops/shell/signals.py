"""Cross-platform signal handling for the CLI."""

import multiprocessing
import os
import signal
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from multiprocessing.process import BaseProcess
from types import FrameType
from typing import Any, Final
lazy from multiprocessing.context import DefaultContext
lazy from multiprocessing.pool import Pool

_TERMINATE_SECONDS: Final = 0.1


def exit_on_sigterm() -> AbstractContextManager[None]:
    """Treat SIGTERM, SIGHUP, and Ctrl-Break like Ctrl-C, so that the command can clean up before it exits."""
    return _handled(signal.default_int_handler, _unless_ignored("SIGTERM", "SIGHUP", "SIGBREAK"))


def uninterrupted() -> AbstractContextManager[None]:
    """Ignore Ctrl-C, SIGTERM, SIGHUP, and Ctrl-Break while the command cleans up."""
    return _handled(lambda *_: None, _unless_ignored("SIGINT", "SIGTERM", "SIGHUP", "SIGBREAK"))


def stopped_by_signals(stop: Callable[[], object]) -> AbstractContextManager[None]:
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

    return _handled(on_signal, _existing_signals("SIGINT", "SIGTERM", "SIGBREAK"))


@contextmanager
def terminable_pools() -> Iterator[None]:
    """Let a `multiprocessing.Pool` end its forked processes, which survive SIGTERM under `stopped_by_signals`.

    Don't restore SIGTERM's default in forked children instead. A signal to the whole process group, as systemd sends,
    would then end them during the grace period, and their handler could commit a partial result.
    """
    before = vars(Pool)["Process"]
    Pool.Process = staticmethod(_pool_process)  # type: ignore[assignment]  # Pool has no hook for this
    try:
        yield
    finally:
        Pool.Process = before  # type: ignore[method-assign]  # restores the original


def _pool_process(context: DefaultContext, *arguments: Any, **options: Any) -> BaseProcess:
    process = context.Process(*arguments, **options)
    if context.get_start_method() == "fork":
        # A reference cycle would keep the process's pipes open until the next garbage collection.
        vars(process)["terminate"] = partial(_terminate_or_kill, weakref.proxy(process))
    return process


def _terminate_or_kill(process: BaseProcess) -> None:
    process.__class__.terminate(process)
    process.join(_TERMINATE_SECONDS)
    process.kill()


def _existing_signals(*names: str) -> list[int]:
    """Leave out the signals that this platform lacks: Windows has no SIGHUP, and only Windows has SIGBREAK."""
    return [getattr(signal, name) for name in names if hasattr(signal, name)]


def _unless_ignored(*names: str) -> list[int]:
    return [number for number in _existing_signals(*names) if signal.getsignal(number) != signal.SIG_IGN]  # for nohup


@contextmanager
def _handled(handle: Callable[..., object], numbers: Iterable[int]) -> Iterator[None]:
    before = {number: signal.signal(number, handle) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
