"""A handler that hangs on the thread that Lambda calls, until the function times out."""

import threading
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait

from claim_check.consume import watcher
from claim_check.spec.limits import STOP_SECONDS


class Hangs:
    """The library watches a handler from another thread, in real time. During a hang, its wait moves the clock."""

    def __init__(self, account, monkeypatch):
        """Call this before the consumer's first invocation."""
        self._clock = account.clock
        self._hanging = Future()
        self._watchers = watchers = []

        class Pool(ThreadPoolExecutor):
            def submit(self, *arguments, **options):
                watchers.append(super().submit(*arguments, **options))
                return watchers[-1]

        monkeypatch.setattr(watcher, "ThreadPoolExecutor", Pool)
        monkeypatch.setattr(watcher, "wait", self._wait)

    def hang(self, function):
        """Call this from a handler. It lets the other thread finish, and never returns."""
        assert threading.current_thread() is threading.main_thread()
        self._hanging.set_result(function)
        wait(self._watchers)
        wait(self._watchers)  # a tick has started the watcher by now
        self._hanging = Future()
        function.time_out()

    def _wait(self, futures, timeout):
        (handler,) = futures
        wait([handler, self._hanging], timeout, FIRST_COMPLETED)
        if self._hanging.done():
            self._clock.advance(self._hanging.result().remaining_seconds() - STOP_SECONDS / 2)
        return wait(futures, 0)
