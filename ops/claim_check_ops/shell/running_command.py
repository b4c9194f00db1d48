"""Records how the CLI was invoked, so that any output can name the same account and component."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningCommand:
    """The command that this process is running.

    Attributes:
        local: Whether it uses the emulator.
        profile: The ``--profile`` that reaches the same account from another shell.
        region: The ``--region`` to go with it.
        options: The values of its own options, including defaults, under each of their flags.
        cli: The top-level command group.
    """

    local: bool = False
    profile: str | None = None
    region: str | None = None
    options: Mapping[str, object] = field(default_factory=dict)
    cli: Any = None


lookup_warnings = ContextVar[Collection[str]]("lookup_warnings", default=())
"""The warnings so far about deployments that the current command leaves out. Its JSON repeats them."""

_running: Final = [RunningCommand()]  # not a context variable, because every thread must see it, like the environment


def running_command() -> RunningCommand:
    """Return the running command. Outside of a command, it has no options."""
    return _running[-1]


@contextmanager
def running(command: RunningCommand) -> Iterator[None]:
    _running.append(command)
    try:
        yield
    finally:
        _running.remove(command)
