"""Support for long-running commands: the health file, and running a worker in several processes."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import wait
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from claim_check.errors import DeadlineExceeded, InvalidSetting
from claim_check_ops.signals import stopped_by_signals
from claim_check_ops.terminal import FAILED, exit_codes

if TYPE_CHECKING:
    from claim_check.worker.loop import Worker

_ALIVE_SECONDS: Final = 60
_EXIT_SECONDS: Final = 5
_STOP_SECONDS: Final = 30
"""How long to wait, after the grace period, before killing a worker process.

A worker needs at most five seconds, unless it's still importing its handler.
"""


@contextlib.contextmanager
def health(path: Path | None) -> Iterator[Callable[[], None] | None]:
    """Yield a function that touches the health file. If ``path`` is None, yield None instead.

    The file doesn't exist until the function is first called, and is deleted when the block ends.
    """
    if path is None:
        yield None
        return
    try:
        path.touch()
        path.unlink()
    except OSError as error:
        raise InvalidSetting(f"--health-file {path}: cannot be written: {error.strerror}") from error

    def touch() -> None:
        with contextlib.suppress(OSError):  # if this fails, the file goes stale, which signals the problem
            path.touch()

    try:
        yield touch
    finally:
        with contextlib.suppress(OSError):
            path.unlink(missing_ok=True)


def run_until_stopped(worker: Worker) -> None:
    """Run a worker until a signal arrives. If it gives up on its handlers, make sure that the process ends."""
    try:
        with stopped_by_signals(worker.stop):
            worker.run()
    except DeadlineExceeded:  # at exit, Python would wait forever for a thread pool that a handler hangs in
        forced_exit = threading.Timer(_EXIT_SECONDS, os._exit, [FAILED])
        forced_exit.daemon = True
        forced_exit.start()
        raise


def in_processes(
    count: int, make: Callable[[Callable[[], None]], Worker], alive: Callable[[], None] | None, *, grace: float = 0
) -> int:
    """Run ``count`` worker processes until a signal arrives or one of them exits. Return the highest exit code.

    Each child calls ``make`` with a heartbeat function to create its worker. ``alive`` is called only while all
    children are sending heartbeats. The children stop when their pipe to the parent closes, so they also stop if the
    parent is killed.

    Raises:
        InvalidSetting: The platform doesn't support ``fork``.
    """
    if not hasattr(os, "fork"):
        raise InvalidSetting(
            f"--processes {count}: not supported on Windows. Fix: omit it, and start the command {count} times"
        )
    _export_proxies_before_fork()
    context = multiprocessing.get_context("fork")
    closed, keep_running = context.Pipe(duplex=False)
    last_beats = context.RawArray("d", count)

    def stop_when_closed(worker: Worker) -> None:
        closed.poll(None)
        worker.stop()

    def run(number: int) -> None:
        def beat() -> None:
            last_beats[number] = time.time()
            if alive is not None and time.time() - min(last_beats) < _ALIVE_SECONDS:
                alive()

        keep_running.close()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)  # terminate immediately until there is a worker to stop
        try:
            with exit_codes():
                worker = make(beat)
                threading.Thread(target=stop_when_closed, args=[worker], daemon=True).start()
                run_until_stopped(worker)
        except typer.Exit as end:
            sys.exit(end.exit_code)

    processes = [context.Process(target=run, args=[number]) for number in range(count)]
    with stopped_by_signals(keep_running.close):
        for process in processes:
            process.start()
        wait([closed, *(process.sentinel for process in processes)])
        keep_running.close()
        ends = time.monotonic() + grace + _STOP_SECONDS
        for process in processes:
            process.join(max(0, ends - time.monotonic()))
            process.kill()
    return max(_exit_code(process.exitcode) for process in processes)


def _export_proxies_before_fork() -> None:
    """Keep the children from asking macOS for its proxies, which crashes a forked process (python/cpython#105912)."""
    if sys.platform == "darwin":
        from urllib.request import getproxies  # slow to import

        for scheme, address in (getproxies() or {"no": "localhost"}).items():
            os.environ.setdefault(f"{scheme}_proxy", address)


def _exit_code(status: int | None) -> int:
    """Convert a child's exit status to an exit code. A child that was killed, or is still running, has failed."""
    if status is None or status < 0:
        return FAILED
    return status
