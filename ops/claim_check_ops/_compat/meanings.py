"""Compatibility mode, which restores the behavior of release 0.1. An environment variable turns the mode on."""

import os
from contextvars import ContextVar
from typing import Final

from claim_check.errors import InvalidSetting

VARIABLE: Final = "CLAIM_CHECK_COMPATIBILITY"
FORMER_VERSION: Final = "0.1"

keeps_completed = ContextVar("keeps_completed", default=False)
"""Whether the current redrive should leave already completed messages in the dead-letter queue."""


def former_meanings() -> bool:
    """Return whether 0.1 compatibility mode is on.

    Raises:
        InvalidSetting: ``CLAIM_CHECK_COMPATIBILITY`` is set to something other than ``0.1``.
    """
    value = os.environ.get(VARIABLE, "").strip()
    if value not in {"", FORMER_VERSION}:
        raise InvalidSetting(f"{VARIABLE} = {value!r}: must be {FORMER_VERSION}. Fix: correct or remove the variable")
    return value == FORMER_VERSION
