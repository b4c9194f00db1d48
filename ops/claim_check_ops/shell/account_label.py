"""Says which account and Region a preview or a page of the console is about, without calling AWS."""

import re
from typing import Final

from claim_check.aws.regions import region_of
from claim_check.aws.session import shared
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import running_command

_ACCOUNT: Final = re.compile(r"(?:/|::)(\d+)[/:]")


def account_label(address: str) -> str:
    """Return text such as ``account 111122223333, Region eu-west-1`` for a queue's URL or a role's ARN."""
    account = _ACCOUNT.search(address)
    region = shared()._default_region()  # noqa: SLF001 - not public API
    label = f"account {account[1] if account else 'unknown'}, Region {region or 'unknown'}"
    if running_command().local:
        return f"{label} (emulator)"
    if region_of(address) not in {None, region}:
        return f"{label}, but the queue is in {region_of(address)}"
    return label


def name_account(*queue_urls: str) -> None:
    """If the running command is a preview without ``--json``, print its account and Region to standard error."""
    options = running_command().options
    if options.get("--dry-run") and not options.get("--json"):
        for label in dict.fromkeys(map(account_label, queue_urls)):
            terminal.warn(f"In {label}.")
