"""Notices a coroutine that's dropped unstarted, which Python reports only to a private function in `warnings`."""

import sys
import warnings
from collections.abc import Callable
from types import CoroutineType, FrameType
from typing import Any, Final
lazy from opcode import opname

_HOOK: Final = "_warn_unawaited_coroutine"


def when_dropped(action: Callable[[CoroutineType[Any, Any, Any], FrameType], None]) -> None:
    """Call ``action`` with each such coroutine and the frame that drops it. Python then warns as usual."""
    warn = getattr(warnings, _HOOK)

    def act_and_warn(coroutine: CoroutineType[Any, Any, Any]) -> None:
        if (frame := sys._getframe().f_back) is not None:  # noqa: SLF001 - sys._getframe is documented
            action(coroutine, frame)
        warn(coroutine)

    setattr(warnings, _HOOK, act_and_warn)


def arguments_of(coroutine: CoroutineType[Any, Any, Any]) -> list[object]:
    """Return an unstarted coroutine's arguments, and the variables of its closure."""
    return [] if coroutine.cr_frame is None else list(coroutine.cr_frame.f_locals.values())


def is_discarding_result_of_call(frame: FrameType) -> bool:
    """Whether a frame's bytecode is at the end of a statement that's only a call, such as ``save()``."""
    names = [opname[code] for code in frame.f_code.co_code[: frame.f_lasti + 1 : 2] if opname[code] != "CACHE"]
    return names[-1] == "POP_TOP" and names[-2].startswith("CALL")
