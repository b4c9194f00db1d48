"""Formats tracebacks, which can quote payloads, and folds this library's frames so that the application's stand out."""

import os
import re
import traceback
from collections.abc import Callable, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final

from claim_check.telemetry.own_code import LIBRARY

MAX_LENGTH: Final = 16_000
"""The most characters that a log line has of a traceback, or of a list of frames."""

_PART_LENGTH: Final = 1024

_FRAME: Final = r'^(?P<margin>[ |]*)File ".*\n(?:(?P=margin)  .*\n)*'
"""Matches a frame with its source lines. An exception group adds bars to the margin. It's compiled on first use."""


def traceback_of(error: BaseException) -> str:
    """Format an error as Python does, but with this library's frames folded, and with a limit on its length."""
    text = "".join(map(_shortened, traceback.format_exception(error)))
    text = folded_traceback(text, library_folder=f"{Path(__file__).parents[1]}{os.sep}")
    return text[-MAX_LENGTH:].encode(errors="replace").decode()


def folded(frames: Sequence[str], *, is_ours: Callable[[str], bool], template: str = "{}") -> list[str]:
    """Replace each run of this library's frames with a note, which is formatted with ``template``.

    The innermost frame is always kept, because it may be the place of a bug. The frames that lead to the application's
    code are the same for every error, so they're left out without a note.
    """
    lines: list[str] = []
    for are_ours, group in groupby(frames[:-1], is_ours):
        run = list(group)
        if not are_ours:
            lines += run
        elif lines or all(map(is_ours, frames)):
            lines.append(template.format(f"[{len(run)} {'frame' if len(run) == 1 else 'frames'} in {LIBRARY}]"))
    return [*lines, *frames[-1:]]


def folded_traceback(text: str, *, library_folder: str) -> str:
    """Fold the frames whose path starts with ``library_folder``, in each stack of a formatted traceback."""

    def fold(stack: re.Match[str]) -> str:
        frames = [frame[0] for frame in re.finditer(_FRAME, stack[0], re.MULTILINE)]
        start = f'{stack["margin"]}File "{library_folder}'
        return "".join(folded(frames, is_ours=lambda frame: frame.startswith(start), template=stack["margin"] + "{}\n"))

    return re.sub(f"(?:{_FRAME})+", fold, text, flags=re.MULTILINE)


def _shortened(part: str) -> str:
    """Truncate one part of a traceback, because an error message can contain a whole payload."""
    if len(part) <= _PART_LENGTH:
        return part
    return f"{part[:_PART_LENGTH]}...\n"
