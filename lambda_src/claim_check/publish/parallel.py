"""Calls a function in parallel on a limited number of threads."""

from collections.abc import Callable, Sequence
from contextvars import copy_context
from typing import Self

from claim_check.payloads.thread_pool import ThreadPool


class ParallelCalls:
    """A thread pool whose ``with`` block waits for its calls. An exception cancels those that haven't started."""

    def __init__(self, parallel: int) -> None:
        """Allow up to ``parallel`` concurrent calls. With 1, no threads are used."""
        self.parallel = parallel
        self._pool: ThreadPool | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=kind is not None)

    def map[Item, Result](self, function: Callable[[Item], Result], items: Sequence[Item]) -> list[Result]:
        return self.start(function, items, wait=True)()

    def start[Item, Result](
        self, function: Callable[[Item], Result], items: Sequence[Item], *, wait: bool = False
    ) -> Callable[[], list[Result]]:
        """Start calling a function for each item, and return a function that waits for the results, in order.

        Set ``wait`` if you'll wait for the results immediately, so that a single call needs no thread.
        """
        if self.parallel == 1 or (wait and len(items) <= 1):
            results = [function(item) for item in items]
            return lambda: results
        if self._pool is None:
            self._pool = ThreadPool(self.parallel, thread_name_prefix="publish")
        futures = [self._pool.submit(copy_context().run, function, item) for item in items]
        return lambda: [future.result() for future in futures]
