"""Records how a CLI command was called, and prints a notice if the user relied on something deprecated."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from claim_check_ops.shell import terminal

Document: TypeAlias = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """One invocation of a command.

    Attributes:
        command: The words after ``claim-check``, such as ``dlq list``.
        arguments: The arguments for the function that currently implements the command.
        former: The values of the deprecated options that were passed, keyed by flag.
        former_meanings: Whether 0.1 compatibility mode is on.
    """

    command: str
    arguments: Mapping[str, Any]
    former: Mapping[str, Any]
    former_meanings: bool


def notify(former: str, advice: str) -> None:
    """Print a deprecation notice to stderr."""
    terminal.echo(f"{former} is deprecated. {advice}.", err=True)
