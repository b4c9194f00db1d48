"""Runs a status report's reads side by side, because most of its time is spent waiting for AWS."""

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from itertools import chain, islice
from typing import Final, Self

from claim_check_ops.operations.status.facts import MAX_ROWS, FailedRead
from claim_check_ops.shell import aws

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
        self._pool.shutdown()

    def start[**Arguments, Value](
        self, what: str, read: Callable[Arguments, Value], /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Future[Value | None]:
        """Call ``read`` in a background thread, so that one failed read doesn't hide the other results.

        If AWS rejects the request or doesn't respond, the future's result is None, and the error is listed in `failed`.
        ``what`` labels the error in that list, for example ``"queue"``, and must be unique.
        """

        def run() -> Value | None:
            try:
                return read(*args, **kwargs)
            except aws.AWS_ERRORS as error:
                self._errors[what] = aws.without_credentials(str(error))
                return None

        self._started.append(what)
        return self._pool.submit(copy_context().run, run)  # the context holds the caller's `MinuteCache`

    @property
    def failed(self) -> list[FailedRead]:
        """The reads that failed, in the order in which they were started."""
        return [FailedRead(what, self._errors[what]) for what in self._started if what in self._errors]


def rows_in[State, Row](states: Sequence[State], read: Callable[[State], Iterable[Row]]) -> list[Row]:
    """Read the first `MAX_ROWS` rows in each of the states, all at once."""

    def first_rows(state: State) -> list[Row]:
        return list(islice(read(state), MAX_ROWS))

    with ThreadPoolExecutor(len(states)) as pool:
        return list(chain.from_iterable(pool.map(first_rows, states)))
