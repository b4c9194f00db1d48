"""A thread pool that falls back to the caller's thread where other threads can't run, or would hang."""

import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

from claim_check.runtime import is_in_log_handler

_EXITING: Final = "cannot schedule new futures after interpreter shutdown"


class ThreadPool(ThreadPoolExecutor):
    """Runs calls on the caller's thread while Python exits, within a log handler, and after ``import grequests``."""

    def submit[**Arguments, Result](
        self, function: Callable[Arguments, Result], /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Future[Result]:
        """Start a call. If it has to run on the caller's thread, this waits for it, and raises its error."""
        if not (is_in_log_handler() or _has_only_gevents_queues()):
            try:
                return super().submit(function, *args, **kwargs)
            except RuntimeError as error:
                if str(error) != _EXITING:  # if a thread can't start, the call is already queued, and could run twice
                    raise
        finished: Future[Result] = Future()
        finished.set_result(function(*args, **kwargs))
        return finished


def _has_only_gevents_queues() -> bool:
    """Return whether gevent has patched queues but not threads. A pool's thread then dies as soon as it's idle."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and monkey.is_module_patched("queue") and not monkey.is_module_patched("threading")
