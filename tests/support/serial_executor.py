"""An executor without threads, so that a random history can be repeated."""

from concurrent.futures import Future
from typing import Any


class HereAndNow:
    """An executor that runs each task immediately, on the calling thread."""

    def __init__(self, **_: Any) -> None:
        """Accept and ignore any options."""

    def submit(self, function: Any, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(function(*args, **kwargs))
        except Exception as error:  # noqa: BLE001 - a future holds it
            future.set_exception(error)
        return future

    def shutdown(self, **_: Any) -> None:
        """Do nothing, because every task has already finished."""
