"""Support for long-running commands: the health file, ending a failed worker, and running several workers."""

import contextlib
import multiprocessing
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Final
lazy from urllib.request import getproxies

import typer

from claim_check.errors import DeadlineExceeded, InvalidSetting
from claim_check_ops.shell.signals import stopped_by_signals
from claim_check_ops.shell.terminal import FAILED, exit_codes
lazy from claim_check.worker.loop import Worker

_ALIVE_SECONDS: Final = 60
_CHECK_SECONDS: Final = 0.25
"""How often to check on a worker process. Its sentinel is no use, because any process that it forks keeps that open."""

_EXIT_SECONDS: Final = 25
"""How long a failed worker's background work and exit hooks get to finish."""

_STOP_SECONDS: Final = 30
"""How long to wait, after the grace period, before killing a worker process.

A worker needs at most five seconds, unless it's still importing its handler.
"""


@contextlib.contextmanager
def health(path: Path | None) -> Iterator[Callable[[], None] | None]:
    """Yield a function that touches the health file, or None without a path. Delete the file at the end."""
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


def owns_process(context: typer.Context) -> bool:
    """Return whether the process ends with this command, which it doesn't if a program has called the CLI."""
    return bool(context.obj == {"owns_process": True})


class ForcedExit:
    """Ends a failed worker's process, in which Python would wait forever for a handler's threads and executors.

    It spares a program that has called the CLI, and a worker that was asked to stop, because SIGKILL follows. But a
    worker that gives up on its handlers ends any process, because nothing else can stop them.
    """

    def __init__(self, *, owns_process: bool) -> None:
        self._owns_process = owns_process
        self._is_stopping = False

    def stop_gracefully(self, worker: Worker) -> None:
        """Ask the worker to stop, and leave the time limit to whoever asked for that."""
        self._is_stopping = True
        worker.stop()

    @contextlib.contextmanager
    def on_failure(self) -> Iterator[None]:
        """Schedule the exit if the block fails, unless it's interrupted by Ctrl-C."""
        try:
            yield
        except (Exception, SystemExit) as error:
            self.schedule(error)
            raise

    def schedule(self, error: BaseException) -> None:
        """Exit in `_EXIT_SECONDS` with the code for ``error``, unless this process is spared or has ended by then."""
        has_given_up = isinstance(error, DeadlineExceeded)
        if has_given_up or (self._owns_process and not self._is_stopping):
            timer = threading.Timer(_EXIT_SECONDS, self._exit, [_code_for(error)])
            timer.daemon = True
            timer.start()

    def _exit(self, code: int) -> None:
        try:
            if self._owns_process:  # an executor's processes would wait for work forever
                for child in multiprocessing.active_children():
                    child.kill()
        finally:
            os._exit(code)


def _code_for(error: BaseException) -> int:
    match error:
        case typer.Exit(exit_code=code) | SystemExit(code=int(code)):
            return code
        case SystemExit(code=None):
            return 0
    return FAILED


def run_until_stopped(worker: Worker, forced_exit: ForcedExit | None = None) -> None:
    """Run a worker until a signal arrives or it fails."""
    forced_exit = forced_exit or ForcedExit(owns_process=False)
    try:
        with stopped_by_signals(partial(forced_exit.stop_gracefully, worker)):
            worker.run()
    except BaseException as error:
        forced_exit.schedule(error)
        raise


def in_processes(
    count: int, make: Callable[[Callable[[], None]], Worker], alive: Callable[[], None] | None, *, grace: float = 0
) -> int:
    """Run ``count`` forked workers until a signal arrives or one exits, and return the highest exit code.

    ``make`` creates a worker from its heartbeat function. ``alive`` is called only while all send heartbeats. The
    children stop when their pipe to the parent closes, so they also stop if the parent is killed.
    """
    if not hasattr(os, "fork"):
        raise InvalidSetting(
            f"--processes {count}: not supported on Windows. Fix: omit it, and start the command {count} times"
        )
    _export_proxies_before_fork()
    context = multiprocessing.get_context("fork")
    closed, keep_running = context.Pipe(duplex=False)
    last_beats = context.RawArray("d", count)

    def run(number: int) -> None:
        def beat() -> None:
            last_beats[number] = time.time()
            if alive is not None and time.time() - min(last_beats) < _ALIVE_SECONDS:
                alive()

        keep_running.close()
        _run_child(partial(make, beat), wait_for_stop=partial(closed.poll, None))

    processes = [context.Process(target=run, args=[number]) for number in range(count)]
    with stopped_by_signals(keep_running.close):
        for process in processes:
            process.start()
        while all(process.is_alive() for process in processes):
            if closed.poll(_CHECK_SECONDS):
                break
        keep_running.close()
        _join_or_kill(processes, grace + _STOP_SECONDS)
    return max(_exit_code(process.exitcode) for process in processes)


def _run_child(make: Callable[[], Worker], *, wait_for_stop: Callable[[], object]) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # terminate immediately until there is a worker to stop
    forced_exit = ForcedExit(owns_process=True)

    def stop_on_request(worker: Worker) -> None:
        wait_for_stop()
        forced_exit.stop_gracefully(worker)

    try:
        with forced_exit.on_failure(), exit_codes():
            worker = make()
            threading.Thread(target=stop_on_request, args=[worker], daemon=True).start()
            run_until_stopped(worker, forced_exit)
    except typer.Exit as end:
        sys.exit(end.exit_code)
    except Exception:  # noqa: BLE001 - multiprocessing may wait for the handler's processes before it prints this
        traceback.print_exc()
        sys.exit(FAILED)


def _join_or_kill(processes: Sequence[BaseProcess], seconds: float) -> None:
    ends = time.monotonic() + seconds
    for process in processes:
        while process.is_alive() and time.monotonic() < ends:
            process.join(_CHECK_SECONDS)
        process.kill()


def _export_proxies_before_fork() -> None:
    """Keep the children from asking macOS for its proxies, which crashes a forked process (python/cpython#105912)."""
    if sys.platform == "darwin":
        for scheme, address in (getproxies() or {"no": "localhost"}).items():
            os.environ.setdefault(f"{scheme}_proxy", address)


def _exit_code(status: int | None) -> int:
    """Convert a child's exit status to an exit code. A child that was killed, or is still running, has failed."""
    if status is None or status < 0:
        return FAILED
    return status
