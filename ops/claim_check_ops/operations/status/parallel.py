"""Runs AWS reads in parallel, and records failures so that one failed read doesn't hide the other results."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from typing import Final, ParamSpec, Self, TypeVar

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.errors import ClaimCheckError
from claim_check_ops.operations.status.facts import FailedRead
from claim_check_ops.shell.aws import without_credentials

_Arguments = ParamSpec("_Arguments")
_Value = TypeVar("_Value")

_THREADS: Final = 16


class ParallelReads:
    """A context manager that runs reads in background threads, and waits for all of them on exit."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(_THREADS)
        self._started: list[str] = []
        self._errors: dict[str, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Wait until every AWS read that was submitted with `start` has finished."""
        self._pool.shutdown()

    def start(
        self, what: str, read: Callable[_Arguments, _Value], /, *args: _Arguments.args, **kwargs: _Arguments.kwargs
    ) -> Future[_Value | None]:
        """Call ``read``, a function that fetches data from AWS, in a background thread.

        If AWS rejects the request or doesn't respond, the future's result is None, and the error is listed in `failed`.
        ``what`` labels the error in that list, for example ``"queue"``, and must be unique.
        """

        def run() -> _Value | None:
            try:
                return read(*args, **kwargs)
            except (ClaimCheckError, ClientError, BotoCoreError) as error:
                self._errors[what] = without_credentials(str(error))
                return None

        self._started.append(what)
        return self._pool.submit(copy_context().run, run)  # the context holds the caller's `MinuteCache`

    @property
    def failed(self) -> list[FailedRead]:
        """The reads that failed, in the order in which they were started."""
        return [FailedRead(what, self._errors[what]) for what in self._started if what in self._errors]
