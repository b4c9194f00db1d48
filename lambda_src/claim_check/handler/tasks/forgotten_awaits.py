"""Fails the commit after a statement such as ``save(tx)``, where ``save`` is an async function and so never runs.

Python reports a coroutine that's dropped unstarted only by calling a private function in `warnings`, which this wraps.
"""

import sys
import warnings
from contextlib import suppress
from functools import cache
from types import CoroutineType, FrameType
from typing import Any, Final
lazy from opcode import opname

from claim_check.errors import InvalidSetting
from claim_check.handler.unit_of_work import is_current_tx, refuse

_HOOK: Final = "_warn_unawaited_coroutine"
_NOT_AWAITED: Final = (
    "the async function {} was called without await, so it never ran, and nothing was committed. Fix: await it, in a "
    "function that's async too"
)


@cache
def watch_for_forgotten_awaits() -> None:
    warn = getattr(warnings, _HOOK)

    def refuse_and_warn(coroutine: CoroutineType[Any, Any, Any]) -> None:
        if _takes_current_transaction(coroutine.cr_frame) and _discards_result_of_call(sys._getframe(1)):  # noqa: SLF001 - documented
            with suppress(InvalidSetting):
                refuse(InvalidSetting(_NOT_AWAITED.format(coroutine.__qualname__)))
        warn(coroutine)

    setattr(warnings, _HOOK, refuse_and_warn)


def _takes_current_transaction(frame: FrameType | None) -> bool:
    return frame is not None and any(map(is_current_tx, frame.f_locals.values()))


def _discards_result_of_call(frame: FrameType) -> bool:
    """Tell such a statement from right code that drops a coroutine, as a task does that's canceled in time."""
    names = [opname[code] for code in frame.f_code.co_code[: frame.f_lasti + 1 : 2] if opname[code] != "CACHE"]
    return names[-1] == "POP_TOP" and names[-2].startswith("CALL")
