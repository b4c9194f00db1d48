"""State that a forked process must not inherit."""

import os
from collections.abc import Callable


class PerProcess[Value]:
    """A value that a forked process must not inherit, such as connections, threads, a lock, or unreported metrics.

    A forked process creates the value again. It notices the fork by its process ID, because servers that fork from C,
    such as uWSGI, may not run Python's fork hooks. The child never closes the parent's value, since closing takes
    locks that another thread may have held at the fork.
    """

    def __init__(self, make: Callable[[], Value]) -> None:
        """Call ``make`` now, and again on first use in each forked process."""
        self._make = make
        self._by_process = {os.getpid(): make()}

    def get(self) -> Value:
        """Return this process's value. Racing threads may each call ``make``, but they all get the same value."""
        process = os.getpid()
        if process not in self._by_process:
            self._by_process.setdefault(process, self._make())
        return self._by_process[process]
