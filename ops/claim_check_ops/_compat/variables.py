"""Translates the environment variables of functions deployed by release 0.1, so that the CLI can read them."""

from collections.abc import Iterator, Mapping
from typing import Final

from claim_check._compat.variables import FOREIGN, RECONCILER_TUNING, RENAMED, translated
from claim_check.environment import SETTING_PREFIX
from claim_check_ops._compat.call import notify

_OF_THE_FUNCTION: Final = ("PIPELINE", "TRACING", "RECONCILER_DELETE", *RECONCILER_TUNING)
"""The 0.1 variables that the CLI doesn't need. They're dropped, because the settings would warn or raise on them."""


def current_variables(variables: Mapping[str, str]) -> dict[str, str]:
    """Translate the environment variables of release 0.1 to their current names.

    A malformed variable is kept, so that the settings parser reports the error.
    """
    current = translated(variables)
    replaced = {
        SETTING_PREFIX + former for former, today in _replacements(current) if SETTING_PREFIX + today in current
    }
    unused = {SETTING_PREFIX + name for name in _OF_THE_FUNCTION}
    return {name: value for name, value in current.items() if name not in replaced and name not in unused}


def notify_of_former_names(environment: Mapping[str, str]) -> None:
    """Print a deprecation notice for each 0.1 variable in the environment."""
    for former, today in _replacements(environment):
        if SETTING_PREFIX + former in environment:
            notify(SETTING_PREFIX + former, f"Use {SETTING_PREFIX}{today}")


def _replacements(variables: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield pairs of a 0.1 variable name and its replacement, without the ``CLAIM_CHECK_`` prefix."""
    yield from RENAMED.items()
    for name in FOREIGN:
        yield name, "FOREIGN"
    for name in variables:
        if name.startswith(f"{SETTING_PREFIX}OUTBOX_DESTINATION_"):
            yield name.removeprefix(SETTING_PREFIX), "OUTBOX_DESTINATIONS"
