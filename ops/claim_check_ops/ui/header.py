"""The account and Region in the header of every page."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from botocore.exceptions import BotoCoreError

from claim_check_ops.discovery.inventory import DeployedFunction, current_inventory
from claim_check_ops.shell.account_label import account_label
from claim_check_ops.ui.addresses import function_name


class Header:
    """Takes the account from the functions that the pages have looked up anyway."""

    def __init__(self) -> None:
        self._addresses: dict[str | None, str] = {}

    @contextmanager
    def remembering(self) -> Iterator[None]:
        """Keep what a view has looked up, for the pages that look up nothing, such as its error page."""
        try:
            yield
        finally:
            self._remember()

    def _remember(self) -> None:
        functions = [DeployedFunction(None, os.environ), *current_inventory().already_read()]
        queues = {one.deployed_name: one.queue_url for one in functions if one.is_consumer and one.queue_url}
        roles = {one.deployed_name: one.role for one in functions if one.role}  # an outbox has no queue of its own
        self._addresses = self._addresses | roles | queues  # a new dict, because other requests may be reading it

    def location(self) -> str:
        """Return the account and Region of the page's component, or of any component if the page has none."""
        self._remember()
        addresses = self._addresses
        with suppress(BotoCoreError):  # the page reports what is wrong with the profile
            return account_label(addresses.get(function_name()) or next(iter(addresses.values()), ""))
        return ""
