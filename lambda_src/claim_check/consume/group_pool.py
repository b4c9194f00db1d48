"""Runs a batch's ordering groups on threads, so that a handler that hangs doesn't cost other groups their results."""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from contextvars import copy_context
from typing import Any, Final

from claim_check.consume.timeouts import BESIDE_OVERDUE, WatchedDeadline, abandon
from claim_check.handler.contexts import without_cache_clients
from claim_check.per_process import PerProcess
from claim_check.runtime import Runtime
from claim_check.sharing.permits import unfinished_groups
from claim_check.spec.limits import START_SECONDS, STOP_SECONDS

_SHORT_WAIT_SHARE: Final = 0.1  # a batch that has waited for more of its spare time than this is postponed


class GroupPool:
    """The threads of a consumer that has a ``concurrency``."""

    def __init__(self, concurrency: int, runtime: Runtime) -> None:
        self._concurrency = concurrency
        self._runtime = runtime
        self._idle_pools = PerProcess(list[ThreadPoolExecutor])  # `PerProcess` starts afresh after a fork
        self._overdue = PerProcess(list[Future[Any]])  # handlers that were still running when their batch ended

    def run[Group](
        self,
        work_through: Callable[[Group], Group],
        groups: Sequence[Group],
        deadlines: Sequence[WatchedDeadline],  # grows as the messages start
        *,
        give_up_at: float,
        meanwhile: Callable[[Sequence[Future[Group]]], None] = lambda _: None,
    ) -> list[Group]:
        """Run ordering groups concurrently, and return the rest of each one that stopped at a message to run alone.

        Python can't kill a thread, so a handler that runs out of time keeps running, but can no longer read or commit.
        """
        if not groups:
            return []
        with self._threads() as (pool, running):

            def count_running() -> int:
                return min(self._concurrency, len(groups) - sum(future.done() for future in running))

            caller = copy_context()
            caller.run(unfinished_groups.set, count_running)  # tells `@batched` how many messages may still join
            for group in groups:
                context = without_cache_clients(caller)  # Django's cache clients aren't thread-safe
                running.append(pool.submit(context.run, work_through, group))
            try:
                meanwhile(running)
            finally:
                done, late = wait(running, timeout=max(0.0, give_up_at - time.monotonic()))
                if late:
                    abandon(deadlines)  # closes them, so that the late handlers can't commit
                if self._concurrency == 1:
                    self._overdue.get().extend(future for future in late if future.running())
        set_aside = [future.result() for future in running if future in done]
        return [group for group in set_aside if group]

    @contextmanager
    def _threads(self) -> Iterator[tuple[ThreadPoolExecutor, list[Future[Any]]]]:
        """Provide a thread pool and a list for its futures. The next batch reuses the pool, unless a call is stuck."""
        try:
            pool = self._idle_pools.get().pop()
        except IndexError:
            pool = ThreadPoolExecutor(max_workers=self._concurrency, thread_name_prefix="group")
        calls: list[Future[Any]] = []
        try:
            yield pool, calls
        finally:
            if calls and all(call.done() for call in calls):
                self._idle_pools.get().append(pool)
            else:
                pool.shutdown(wait=False, cancel_futures=True)

    def wait_for_overdue_handler(self, ends_at: float) -> bool:
        """At a concurrency of 1, give the handler that an earlier batch left running half of this batch's spare time.

        Each handler gets one such wait, so that one that never returns doesn't slow down every later batch. Return
        True after a long wait, to postpone the batch to an invocation that has its full time. Otherwise, a slow but
        healthy message would lose an attempt, and become the next overdue handler.
        """
        overdue = self._overdue.get()
        began = self._runtime.monotonic()
        spare_seconds = ends_at - STOP_SECONDS - START_SECONDS - began
        if not overdue or spare_seconds <= 0:
            return False
        if wait(overdue, timeout=spare_seconds / 2).not_done:
            self._runtime.telemetry.log("error", BESIDE_OVERDUE)
        overdue.clear()
        return self._runtime.monotonic() - began > _SHORT_WAIT_SHARE * spare_seconds
