"""Builds the CLI commands that the console shows as the equivalent of each page."""

from __future__ import annotations

import os

from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery.deployments import consumer_function, selector
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.ui.addresses import function_name


class Suggestions:
    """Builds shell-quoted ``claim-check`` command lines."""

    def __init__(self) -> None:
        self._selectors: dict[str, str] = {}

    def for_consumer(self, *words: str, **options: object) -> str:
        """Return a command line that selects the current page's consumer."""
        return suggest(*words, selector=self._selector(), **options)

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
