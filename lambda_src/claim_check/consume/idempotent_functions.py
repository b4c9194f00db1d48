"""Warns about a write through a handler's transaction inside one of Powertools' idempotent functions.

Powertools records the function as done before the transaction commits, and skips it when the handler is called again.

Only the writing thread's stack is searched, so a thread that such a function starts goes unnoticed. Reading another
thread's stack for each write could deadlock Python 3.11: https://github.com/python/cpython/issues/106883
"""

from __future__ import annotations

import inspect
import sys
from typing import Final

from claim_check.caller_warning import warn_caller

_SKIPPABLE: Final = (
    "this write through tx is inside one of Powertools' idempotent functions, which is recorded as done before tx "
    "commits. A retry skips it, so the write is lost. Fix: write outside that function. If its key isn't the event's "
    "ID, also store that key through tx, and skip the write if the key exists"
)
_DECORATORS: Final = "aws_lambda_powertools.utilities.idempotency.idempotency"
_COMMITTERS: Final = frozenset({"claim_check.consume.repeats", "claim_check.consume.loads.loads"})
"""The modules whose calls of a handler or of ``apply`` include the commit. A decorator further out is harmless."""


def is_skippable() -> bool:
    """Return whether an idempotent function is running, and will return before the commit."""
    frame = inspect.currentframe() if _DECORATORS in sys.modules else None
    while frame is not None and (module := frame.f_globals.get("__name__")) not in _COMMITTERS:
        if module == _DECORATORS:
            return True
        frame = frame.f_back
    return False


def warn_of_skippable_write() -> None:
    warn_caller(_SKIPPABLE, RuntimeWarning, through={"sqlalchemy", "contextlib", ""})
