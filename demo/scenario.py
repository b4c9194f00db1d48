"""What all scenarios share: send, wait until everything is settled, compare with what is expected, print."""

import secrets
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import ClassVar

from rich.console import Console
from rich.table import Table

from claim_check_ops import terminal
from demo.timeline import Segment
from demo.waiting import wait_until

TENANT = "tenant-1"

Show = Callable[[str, int, int], object]
"""Shows what is being done, how much of it is done, and the total."""

Step = tuple[str, Callable[[], object]]
"""The name of what is sent, and the call that sends it."""


@dataclass(frozen=True, slots=True)
class Row:
    """The outcome of one case.

    Attributes:
        name: The case.
        values: What was found, in the order of `Scenario.columns`.
        problems: What is not as expected.
        settled: Whether its outcome is final.
    """

    name: str
    values: tuple[object, ...]
    problems: tuple[str, ...] = ()
    settled: bool = True


class Scenario(ABC):
    """One part of the deployed application, and everything that is sent to it.

    Attributes:
        run_id: Begins every id that it uses, so that it can be repeated.
        rows: The outcome of every case, after `execute`.
    """

    title: ClassVar[str]
    about: ClassVar[str]
    """What it shows, in a sentence."""

    columns: ClassVar[tuple[str, ...]]
    """Headings: of the cases, and of `Row.values`; ``>`` aligns a column to the right."""

    settle_seconds: ClassVar[float] = 300.0

    def __init__(self) -> None:
        """Prepare a run; nothing is sent yet."""
        self.run_id = f"run-{secrets.token_hex(4)}"
        self.rows: list[Row] = []
        self._general: list[str] = []

    @abstractmethod
    def phases(self) -> Iterable[Sequence[Step]]:
        """What to send. A phase begins, and the last one is followed, when everything before is settled."""

    @abstractmethod
    def look(self) -> list[Row]:
        """The current outcome of everything that was sent."""

    def paths(self) -> Mapping[str, Sequence[Segment]]:
        """The steps of each message, by case, where they are known."""
        return {}

    def execute(self, show: Show = lambda *_: None) -> None:
        """Send, wait, and judge."""
        for steps in self.phases():
            for number, (name, send) in enumerate(steps):
                show(f"sending {name}", number, len(steps))
                send()
            self._settle(show)
        self.rows = self.look()

    def fail(self, problem: str) -> None:
        """Report a problem of the run as a whole."""
        self._general.append(problem)

    @property
    def problems(self) -> list[str]:
        """Everything that is not as expected; a scenario that did nothing is a problem, too."""
        found = [f"{row.name}: {problem}" for row in self.rows for problem in row.problems]
        return [*self._general, *found] if self.rows else [*self._general, f"{self.title}: nothing was sent"]

    def table(self) -> Table:
        """A row for every case."""
        return terminal.table(self.title, [*self.columns, "ok"], self.cells())

    def cells(self) -> list[tuple[object, ...]]:
        """The values of that table."""
        return [(row.name, *map(_text, row.values), "; ".join(row.problems) or "yes") for row in self.rows]

    def document(self) -> dict[str, object]:
        """The same for machines."""
        names = [name.lstrip(">!") for name in self.columns]
        rows = [dict(zip(names, (row.name, *row.values), strict=True), problems=row.problems) for row in self.rows]
        return {"succeeded": not self.problems, "problems": self.problems, "rows": rows}

    def _settle(self, show: Show) -> None:
        def settled() -> bool:
            self.rows = self.look()
            waiting = [row.name for row in self.rows if not row.settled]
            text = f"waiting for {', '.join(waiting[:3])}{', …' if waiting[3:] else ''}" if waiting else "settled"
            show(text, len(self.rows) - len(waiting), len(self.rows))
            return not waiting

        try:
            wait_until(settled, what=f"the {self.title} scenario to finish", timeout=self.settle_seconds, interval=0.25)
        except TimeoutError as error:
            self.fail(str(error))


def _text(value: object) -> object:
    return f"{value:.1f}" if isinstance(value, float) else value


@contextmanager
def progress(console: Console, title: str) -> Iterator[Show]:
    """Show what is being done until the block ends."""
    with terminal.progress(console, title) as show:
        yield lambda text, done, total: show(f"{title} ({done}/{total}): {text}")
