"""One measured figure and the limit it is held to."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Self, TypeAlias

from benchmarks.page_rows import Row, Topic

Value: TypeAlias = float | str


class BenchmarkError(Exception):
    """Something cannot be measured here; the text says why, and how to fix it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Figure:
    """One line of the result: a regression check, unless `as_goal` or `on_page` makes its limit a goal.

    Attributes:
        name: What was measured.
        value: The outcome; None if it could not be measured.
        limit: What it is held to; None if it is for information only.
        unit: Unit of value and limit; empty if they speak for themselves.
        passed: Whether the limit holds.
        how: How it was measured, or why it could not be.
        bound: The words before the limit, such as ``at most``.
        topic: Its subheading on the page; None if it is not on the page.
        rows: What the page shows for it.
        is_goal: Whether a missed limit is only reported.
    """

    name: str
    value: Value | None
    limit: Value | None
    unit: str
    passed: bool
    how: str
    bound: str = ""
    topic: Topic | None = None
    rows: tuple[Row, ...] = ()
    is_goal: bool = False

    @classmethod
    def at_most(cls, name: str, value: float, limit: float, *, unit: str, how: str) -> Self:
        """A number that may not exceed its limit."""
        return cls(name=name, value=value, limit=limit, unit=unit, passed=value <= limit, how=how, bound="at most")

    @classmethod
    def at_least(cls, name: str, value: float, limit: float, *, unit: str, how: str) -> Self:
        """A number that may not fall below its limit."""
        return cls(name=name, value=value, limit=limit, unit=unit, passed=value >= limit, how=how, bound="at least")

    @classmethod
    def exactly(cls, name: str, value: Value, limit: Value, *, unit: str = "", how: str) -> Self:
        """A value that must be this and no other."""
        return cls(name=name, value=value, limit=limit, unit=unit, passed=value == limit, how=how)

    @classmethod
    def noted(cls, name: str, value: Value, *, unit: str, how: str) -> Self:
        """A value for information, without a limit."""
        return cls(name=name, value=value, limit=None, unit=unit, passed=True, how=how)

    @classmethod
    def unmeasured(cls, name: str, why: str) -> Self:
        """A figure that could not be measured fails the run."""
        return cls(name=name, value=None, limit=None, unit="", passed=False, how=why)

    def as_goal(self) -> Self:
        """The same figure with its limit as a goal, which is shown as missed and fails no run."""
        return replace(self, is_goal=True)

    def on_page(self, topic: Topic, *rows: Row) -> Self:
        """The same figure, shown on the page as these rows with `how` below their table. Its limit is then a goal."""
        return replace(self.as_goal(), topic=topic, rows=rows)

    @property
    def fails_the_run(self) -> bool:
        """Whether it was not measured, or is a regression check that does not hold."""
        return self.value is None or not (self.passed or self.is_goal)

    @property
    def shown_value(self) -> str:
        """The value with its unit."""
        return "not measured" if self.value is None else shown(self.value, self.unit)

    @property
    def shown_limit(self) -> str:
        """The limit with its bound and unit; empty if there is none."""
        return "" if self.limit is None else f"{self.bound} {shown(self.limit, self.unit)}".lstrip()


def how_notes(figures: Iterable[Figure]) -> dict[str, int]:
    """How the figures were measured: each way once, with its number."""
    return {how: number for number, how in enumerate(dict.fromkeys(figure.how for figure in figures), start=1)}


def shown(value: Value, unit: str) -> str:
    """A value with its unit; texts speak for themselves."""
    return value if isinstance(value, str) else f"{value:g} {unit}".rstrip()
