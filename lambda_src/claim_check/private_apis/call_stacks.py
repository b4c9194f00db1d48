"""Reads the call stack of this thread, or of another."""

import sys
import traceback
from collections.abc import Iterator
from types import FrameType, TracebackType


def module_name(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def calls_on_stack() -> Iterator[tuple[FrameType, FrameType]]:
    """Yield the frames of each caller and its callee, from the innermost call outward."""
    callee = sys._getframe(1)  # noqa: SLF001 - sys._getframe is documented
    while (caller := callee.f_back) is not None:
        yield caller, callee
        callee = caller


def stack_of(thread: int) -> TracebackType | None:
    """Return where a thread is now, or None if it isn't running."""
    innermost = sys._current_frames().get(thread)  # noqa: SLF001 - documented, and the only way to see another thread
    if innermost is None:
        return None
    stack = None
    for frame, line in traceback.walk_stack(innermost):
        stack = TracebackType(stack, frame, frame.f_lasti, line or frame.f_code.co_firstlineno)
    return stack


def stacklevel_of_application() -> int:
    """Return the ``stacklevel`` that makes the caller's warning point at the first line outside this library."""
    level = 1
    frame: FrameType | None = sys._getframe(1)  # noqa: SLF001 - sys._getframe is documented
    while frame is not None and frame.f_globals.get("__name__", "").startswith("claim_check."):
        level += 1
        frame = frame.f_back
    return level
