"""Finds two mistakes with threads that would otherwise fail some test, once in many runs.

A thread that outlives its test meets the next test's patches. And a thread that's creating an AWS client reads every
environment variable, so it crashes if one is removed at that moment.

Only threads that are running the product's code count, so a pool's idle threads and a test's own servers don't. Both
checks first give those threads time to finish, so that the result doesn't depend on the machine's speed.
"""

import os
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic, sleep  # by name, because tests replace them in `time`
from unittest.mock import patch

import pytest

from claim_check.handler.tasks.shared_loop import THREAD_NAME as EVENT_LOOP_THREAD
from tests.support.worker_world import PATIENCE_SECONDS

_PRODUCT = ("claim_check.", "claim_check_ops.")


@contextmanager
def no_stray_threads(seconds: float = PATIENCE_SECONDS / 2) -> Iterator[None]:
    """Fail if a thread that the block starts keeps running after it, or while it removes an environment variable.

    Args:
        seconds: How long the threads get to finish. By default, it's less than a thread waits at a closed `Gate`.
    """
    earlier = set(threading.enumerate())
    unsetenv = os.unsetenv
    mistakes = []

    def unset_when_safe(name: bytes) -> None:
        if not mistakes and (running := _wait_for_new_threads(earlier, seconds)):
            mistakes.append(
                f"{os.fsdecode(name)} was removed while these threads ran: {running}. "
                "Fix: set variables before the threads start, and remove them after they end. If the test calls "
                "run_command, start the threads inside command_environment, and pass both the same variables."
            )
        unsetenv(name)

    with patch.object(os, "unsetenv", unset_when_safe):
        yield
    if running := _wait_for_new_threads(earlier, seconds):
        mistakes.append(f"These threads outlive the test: {running}. Fix: stop or unblock them before it ends.")
    if mistakes:
        pytest.fail("\n".join(mistakes), pytrace=False)


def _wait_for_new_threads(earlier: set[threading.Thread], seconds: float) -> list[str]:
    """Wait for other threads to leave the product's code, and describe those that don't."""
    deadline = monotonic() + seconds
    while (running := list(_running_threads(earlier))) and monotonic() < deadline:
        sleep(0.005)
    return running


def _running_threads(earlier: set[threading.Thread]) -> Iterator[str]:
    for thread in set(threading.enumerate()) - earlier - {threading.current_thread()}:
        innermost = sys._current_frames().get(thread.ident)
        if innermost is None or thread.name == EVENT_LOOP_THREAD:  # which lasts as long as the process
            continue
        for frame, line in traceback.walk_stack(innermost):
            module = frame.f_globals.get("__name__", "")
            if module.startswith(_PRODUCT):
                yield f"{thread.name} at {module}:{line}"
                break
