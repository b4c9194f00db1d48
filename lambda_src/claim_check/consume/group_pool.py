"""The runner for a consumer with a ``concurrency``: runs a batch's ordering groups on threads.

The calling thread only waits, so it returns in time even if a handler hangs, and the other groups keep their results.
Python can't kill a thread, so such an *overdue* handler keeps running, but it can no longer read or commit.
"""

import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from contextvars import copy_context
from typing import Final

from claim_check.consume.batch import Batch, Group
from claim_check.consume.timeouts import BESIDE_OVERDUE
from claim_check.consume.visibility import Visibility
from claim_check.handler.contexts import without_cache_clients
from claim_check.per_process import PerProcess
from claim_check.runtime import Runtime
from claim_check.sharing.permits import unfinished_groups
from claim_check.spec.limits import START_SECONDS, STOP_SECONDS

_SHORT_WAIT_SHARE: Final = 0.1  # a batch that has waited for more of its spare time than this is postponed


class GroupPool:
    """Runs the batches of a consumer that takes several messages at a time."""

    def __init__(self, visibility: Visibility, concurrency: int, runtime: Runtime) -> None:
        self._visibility = visibility
        self._concurrency = concurrency
        self._runtime = runtime
        self._idle_pools = PerProcess(list[ThreadPoolExecutor])  # `PerProcess` starts afresh after a fork
        self._overdue = PerProcess(list[Future[Group]])

    def run(self, batch: Batch) -> None:
        """Work through the groups concurrently, and then through those that were set aside, one at a time."""
        if not batch.groups:
            return
        for group in self._run_groups(batch, batch.groups, alone=False):
            self._run_groups(batch, [group], alone=True)

    def _run_groups(self, batch: Batch, groups: Sequence[Group], *, alone: bool) -> list[Group]:
        """Run groups on threads until they end or the time is up. Return what they have set aside."""
        give_up_at = batch.give_up_at()
        with self._threads() as (pool, running):

            def count_running() -> int:
                return min(self._concurrency, len(groups) - sum(future.done() for future in running))

            caller = copy_context()
            caller.run(unfinished_groups.set, count_running)  # tells `@batched` how many messages may still join
            for group in groups:
                context = without_cache_clients(caller)  # Django's cache clients aren't thread-safe
                running.append(pool.submit(context.run, self._work_through, batch, group, alone=alone))
            try:
                if not alone:  # the first run does it for the whole batch
                    self._visibility.shorten(batch.deliveries, batch.seconds, running)
            finally:
                done, late = wait(running, timeout=max(0.0, give_up_at - time.monotonic()))
                if late:
                    batch.abandon()
                if self._concurrency == 1:
                    self._overdue.get().extend(future for future in late if future.running())
        set_aside = [future.result() for future in running if future in done]
        return [group for group in set_aside if group]

    @contextmanager
    def _threads(self) -> Iterator[tuple[ThreadPoolExecutor, list[Future[Group]]]]:
        """Provide a thread pool and a list for its futures. The next batch reuses the pool, unless a call is stuck."""
        try:
            pool = self._idle_pools.get().pop()
        except IndexError:
            pool = ThreadPoolExecutor(max_workers=self._concurrency, thread_name_prefix="group")
        calls: list[Future[Group]] = []
        try:
            yield pool, calls
        finally:
            if calls and all(call.done() for call in calls):
                self._idle_pools.get().append(pool)
            else:
                pool.shutdown(wait=False, cancel_futures=True)

    def _work_through(self, batch: Batch, group: Group, *, alone: bool) -> Group:
        self._wait_for_overdue_handler(batch)
        return batch.work_through(group, alone=alone)

    def _wait_for_overdue_handler(self, batch: Batch) -> None:
        """At a concurrency of 1, give the handler that an earlier batch left running half of this batch's spare time.

        Each handler gets one such wait, so that one that never returns doesn't slow down every later batch. After a
        long wait, the batch is postponed to an invocation that has its full time. Otherwise, a slow but healthy message
        would lose an attempt, and become the next overdue handler.
        """
        overdue = self._overdue.get()
        began = self._runtime.monotonic()
        spare_seconds = batch.ends_at - STOP_SECONDS - START_SECONDS - began
        if not overdue or spare_seconds <= 0:
            return
        if wait(overdue, timeout=spare_seconds / 2).not_done:
            self._runtime.telemetry.log("error", BESIDE_OVERDUE)
        overdue.clear()
        if self._runtime.monotonic() - began > _SHORT_WAIT_SHARE * spare_seconds:
            batch.postpone()
