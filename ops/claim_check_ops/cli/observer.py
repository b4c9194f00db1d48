"""Shows an operation's warnings, and the progress of its reads, on standard error."""

from collections.abc import Callable
from contextlib import AbstractContextManager

from claim_check_ops.operations.dlq.queue import Observer
from claim_check_ops.shell import terminal
from claim_check_ops.shell.terminal import wrapped_command


class TerminalObserver(Observer):
    def warn(self, text: str, command: str = "") -> None:
        for line in (text, *wrapped_command(command, indent=2)):
            terminal.warn(line)

    def reading(self) -> AbstractContextManager[Callable[[str], object]]:
        return terminal.progress()
