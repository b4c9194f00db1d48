"""Injects failures into chosen calls to the fakes, either before or after the call takes effect."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Literal

When = Literal["before", "after"]


class Crash(SystemExit):
    """Simulates a process crash. It's a `SystemExit`, so ``except Exception`` doesn't catch it."""


@dataclass
class _Plan:
    name: str | None
    when: When
    action: Callable[[], object]
    skip: int
    times: int


@dataclass
class Faults:
    """Records in ``calls`` the names of the calls to all fakes that share it, and runs actions around chosen ones."""

    calls: list[str] = field(default_factory=list)
    _plans: list[_Plan] = field(default_factory=list)
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def on(  # noqa: D417 - `name` is positional
        self, name: str | None, action: Callable[[], object], *, when: When = "before", skip: int = 0, times: int = 1
    ) -> None:
        """Run ``action`` at each call named ``name``. Any exception that it raises reaches the fake's caller.

        Args:
            action: Any function. It might raise an error, advance a clock, or run another worker.
            when: Whether to run before the call takes effect, or after it does but before it returns.
            skip: How many matching calls to leave alone first.
            times: How many calls to affect after those.
        """
        with self._lock:
            self._plans.append(_Plan(name, when, action, skip, times))

    def fail(
        self, name: str | None, error: BaseException, *, when: When = "before", skip: int = 0, times: int = 1
    ) -> None:
        """Raise ``error`` from calls named ``name``, or from any call if ``name`` is None."""

        def throw() -> None:
            raise error

        self.on(name, throw, when=when, skip=skip, times=times)

    def crash_at(self, index: int, when: When) -> None:
        """Raise `Crash` at call number ``index``, counting all calls from now on and starting at 0."""
        self.fail(None, Crash(f"{when} call {index}"), when=when, skip=index)

    def count(self, name: str) -> int:
        with self._lock:
            return self.calls.count(name)

    def clear(self) -> None:
        with self._lock:
            self.calls.clear()
            self._plans.clear()

    @contextmanager
    def around(self, name: str) -> Iterator[None]:
        """Record a call to a fake, and run the actions that are scheduled before and after it."""
        with self._lock:
            self.calls.append(name)
            hit = [plan for plan in self._plans if plan.name in {None, name} and self._due(plan)]
        self._run(hit, "before")
        yield
        self._run(hit, "after")

    @staticmethod
    def _due(plan: _Plan) -> bool:
        if plan.skip > 0:
            plan.skip -= 1
            return False
        plan.times -= 1
        return plan.times >= 0

    @staticmethod
    def _run(plans: list[_Plan], when: When) -> None:
        for plan in plans:
            if plan.when == when:
                plan.action()
