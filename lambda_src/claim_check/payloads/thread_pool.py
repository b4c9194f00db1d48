"""A thread pool that still works after the main thread has ended, so that an exiting program can publish and read."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final, ParamSpec, TypeVar

_Arguments = ParamSpec("_Arguments")
_Result = TypeVar("_Result")

_EXITING: Final = "cannot schedule new futures after interpreter shutdown"


class ThreadPool(ThreadPoolExecutor):
    """Runs calls on the caller's thread once Python's pools accept no more work."""

    def submit(
        self, function: Callable[_Arguments, _Result], /, *args: _Arguments.args, **kwargs: _Arguments.kwargs
    ) -> Future[_Result]:
        """Start a call. If it has to run on the caller's thread, this waits for it, and raises its error."""
        try:
            return super().submit(function, *args, **kwargs)
        except RuntimeError as error:
            if str(error) != _EXITING:  # if a thread can't start, the call is already queued, and could run twice
                raise
        finished: Future[_Result] = Future()
        finished.set_result(function(*args, **kwargs))
        return finished
