"""A deployed component, and what is wrong with it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final, Literal

from claim_check_ops import terminal
from claim_check_ops.terminal import format_duration

State = Literal["unhealthy", "unknown", "healthy"]

_AWS_CLI: Final = re.compile(r"(?:^|(?<=\$\())aws ")
_MARKS: Final = {"unhealthy": "!", "unknown": "?", "healthy": " "}


@dataclass(frozen=True, slots=True, kw_only=True)
class Cause:
    """An error that several messages have in common.

    Attributes:
        code: Its error code.
        error: The error of the first of these messages, such as ``KeyError at orders.py:7``.
        estimated: Whether the count comes from a sample, or some of the counted messages may no longer exist.
    """

    count: int
    code: str
    error: str
    estimated: bool = False

    def __str__(self) -> str:
        """Its line."""
        return f"{'about ' if self.estimated else ''}{self.count:,} \N{MULTIPLICATION SIGN} {self.error}"


@dataclass(frozen=True, slots=True)
class Finding:
    """What is wrong, could not be found out, or is worth knowing; and the command to run next.

    Attributes:
        causes: The most frequent errors of the messages that it is about.
        messages: How many messages it is about; None unless their causes were looked for.
    """

    what: str
    command: str | None = None
    severity: Literal["problem", "unknown", "note"] = "problem"
    causes: tuple[Cause, ...] = ()
    messages: int | None = None

    @property
    def cause_lines(self) -> list[str]:
        """A line for each cause, and one for the remaining messages."""
        lines = [str(cause) for cause in self.causes]
        others = (self.messages or 0) - sum(cause.count for cause in self.causes)
        if lines and others > 0:
            lines.append(f"and {others:,} more")
        return lines

    def for_emulator(self, endpoint_url: str, region: str) -> Finding:
        """A copy whose command uses the emulator, and never the AWS account of the shell."""
        if self.command is None:
            return self
        command = self.command.replace("claim-check ", "claim-check --local ")
        options = f"--endpoint-url {endpoint_url} --region {region} --no-sign-request"
        return replace(self, command=_AWS_CLI.sub(f"aws {options} ", command))


@dataclass(slots=True, kw_only=True)
class Component:
    """A deployed component. Numbers are None if they are not known, or if it has none.

    Attributes:
        kind: What it is.
        name: Its name; that of a construct begins with the stack.
        function: Its Lambda function.
        worker: The name that selects its worker, for links.
        waiting: Messages in its queue, or rows that are not sent.
        oldest_seconds: Age of the oldest one.
        in_per_minute: Messages that were sent to its queue.
        out_per_minute: Messages that were completed or were duplicates. Dead-lettered ones do not count.
        dead: Messages in its dead-letter queue, or rows that cannot be sent.
        findings: What needs attention.
        curves: Messages that came in, waited, were done, and were dead-lettered, for each of the last minutes.
    """

    kind: str
    name: str
    function: str | None = None
    worker: str | None = None
    waiting: int | None = None
    oldest_seconds: float | None = None
    in_per_minute: float | None = None
    out_per_minute: float | None = None
    dead: int | None = None
    findings: list[Finding] = field(default_factory=list)
    curves: dict[str, list[float]] = field(default_factory=dict)

    @property
    def state(self) -> State:
        """Whether something is wrong with it, as far as that is known."""
        severities = {finding.severity for finding in self.findings}
        if "problem" in severities:
            return "unhealthy"
        if "unknown" in severities:
            return "unknown"
        return "healthy"

    @property
    def rank(self) -> tuple[object, ...]:
        """Sorts the worst first: what has the most problems, then what has the most messages."""
        problems = sum(finding.severity == "problem" for finding in self.findings)
        messages = (self.dead or 0) + (self.waiting or 0)
        return -problems, self.state == "healthy", -len(self.findings), -messages, self.name

    def document(self) -> dict[str, Any]:
        """The component as JSON."""
        values = {name: value for name, value in asdict(self).items() if name not in {"findings", "worker"}}
        return {"state": self.state, **terminal.camel_case(values)}

    def __str__(self) -> str:
        """Its line: only what is known, and not zero."""
        numbers = []
        if self.waiting:
            numbers.append(f"{self.waiting} waiting")
        if self.oldest_seconds:
            numbers.append(f"oldest {format_duration(self.oldest_seconds)}")
        if self.in_per_minute:
            numbers.append(f"{round(self.in_per_minute, 1):.15g}/min in")
        if self.out_per_minute:
            numbers.append(f"{round(self.out_per_minute, 1):.15g}/min out")
        return f"{_MARKS[self.state]} {self.kind:10} {self.name}  {', '.join(numbers)}".rstrip()


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """The components of an account and Region, worst first, and when they were read. There is at least one."""

    account: str
    region: str
    at: str
    components: Sequence[Component]

    @property
    def state(self) -> State:
        """The state of the worst component."""
        return self.components[0].state

    def document(self) -> dict[str, Any]:
        """The status as JSON."""
        return {
            "healthy": self.state == "healthy",
            "account": self.account,
            "region": self.region,
            "at": self.at,
            "findings": [
                {"about": component.name, **asdict(finding)}
                for component in self.components
                for finding in component.findings
            ],
            "components": [component.document() for component in self.components],
        }
