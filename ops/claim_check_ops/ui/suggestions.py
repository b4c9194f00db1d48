"""Builds the CLI commands that the console shows as the equivalent of each page."""

from __future__ import annotations

import os
import shlex

from claim_check.settings import ConsumerSettings
from claim_check_ops.deployments import consumer_function, selector
from claim_check_ops.inventory import current_inventory
from claim_check_ops.ui.addresses import function_name


class Suggestions:
    """Builds shell-quoted ``claim-check`` command lines."""

    def __init__(self, *, local: bool) -> None:
        """Set ``local`` to make the commands target the emulator."""
        self._local = local
        self._selectors: dict[str, str] = {}

    def command(self, *words: str, **options: object) -> str:
        """Return a command line. Empty options are omitted, and a list repeats its option for each value."""
        command = ["claim-check", *words]
        for name, given in options.items():
            for value in filter(None, given if isinstance(given, list) else [given]):
                command += [f"--{name.replace('_', '-')}", str(value)]
        return self.localized(shlex.join(command))

    def localized(self, line: str) -> str:
        """Add ``--local`` to a ``claim-check`` command line if the console is showing the emulator."""
        return line.replace("claim-check ", "claim-check --local ", 1) if self._local else line

    def for_consumer(self, *words: str, **options: object) -> str:
        """Return a command line that selects the current page's consumer."""
        return f"{self.command(*words, **options)} {self._selector()}".rstrip()

    def _selector(self) -> str:
        """Return the CLI option that selects the page's consumer.

        The result is cached, so that the redrive progress page makes no AWS calls.
        """
        function = function_name()
        if function is None:
            return ""
        if function not in self._selectors:
            deployment = consumer_function(current_inventory(), os.environ, function)
            self._selectors[function] = selector(ConsumerSettings, deployment)
        return self._selectors[function]
