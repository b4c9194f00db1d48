"""The commands that do the same as a page."""

from __future__ import annotations

import os
import shlex

from claim_check.settings import ConsumerSettings
from claim_check_ops.deployments import consumer_function, selector
from claim_check_ops.inventory import current_inventory
from claim_check_ops.ui.addresses import function_name


class Suggestions:
    """Builds command lines, quoted for a shell."""

    def __init__(self, *, local: bool) -> None:
        """With ``local``, the commands use the emulator."""
        self._local = local
        self._selectors: dict[str, str] = {}

    def command(self, *words: str, **options: object) -> str:
        """A command. An option is left out if it is empty, and repeated if it is a list."""
        command = ["claim-check", *words]
        for name, given in options.items():
            for value in filter(None, given if isinstance(given, list) else [given]):
                command += [f"--{name.replace('_', '-')}", str(value)]
        return self.localized(shlex.join(command))

    def localized(self, line: str) -> str:
        """A ``claim-check`` command for the place that the console shows: AWS or the emulator."""
        return line.replace("claim-check ", "claim-check --local ", 1) if self._local else line

    def for_consumer(self, *words: str, **options: object) -> str:
        """A command that selects the consumer of the page."""
        return f"{self.command(*words, **options)} {self._selector()}".rstrip()

    def _selector(self) -> str:
        """The option is cached, so that the page of a running redrive makes no request to AWS."""
        function = function_name()
        if function is None:
            return ""
        if function not in self._selectors:
            deployment = consumer_function(current_inventory(), os.environ, function)
            self._selectors[function] = selector(ConsumerSettings, deployment)
        return self._selectors[function]
