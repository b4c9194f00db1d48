"""Handles the arguments that `claim_check_ops.local.EmbeddedAws` accepted in release 0.1."""

import os
import warnings
from collections.abc import Iterable
from typing import Final

from claim_check_ops._compat.call import notify

_TIMEOUTS: Final = frozenset({"start_timeout", "stop_timeout"})
_PYTHON: Final = "CLAIM_CHECK_LOCAL_PYTHON"


def check_former_arguments(names: Iterable[str]) -> None:
    """Warn about emulator settings from release 0.1 (arguments and an environment variable) that now have no effect.

    Raises:
        TypeError: One of the names was never an argument of `EmbeddedAws`.
    """
    for name in names:
        if name not in _TIMEOUTS:
            raise TypeError(f"EmbeddedAws() got an unexpected keyword argument {name!r}")
        text = f"EmbeddedAws({name}=...) is deprecated, and has no effect; remove it"
        warnings.warn(text, DeprecationWarning, stacklevel=3)
    if os.environ.get(_PYTHON):
        notify(_PYTHON, "It has no effect: the emulator installs itself. To use your own, pass EmbeddedAws(python=...)")
