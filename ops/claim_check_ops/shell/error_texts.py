"""Shortens error messages, and merges similar ones, to summarize a group of failures."""

from __future__ import annotations

import re
from itertools import takewhile
from typing import Final

_PLACEHOLDER: Final = "…"
_TOKEN: Final = re.compile(r"'[^']*'|\"[^\"]*\"|[\w.,-]*\d[\w-]*|\w+|.", re.DOTALL)


def without_fix(text: str | None) -> str:
    """Return what an error message says went wrong, without the advice that follows "Fix:"."""
    return (text or "").partition(" Fix: ")[0].removesuffix(".")


def common_text(first: str, second: str) -> str:
    """Merge two error messages, with "…" where they differ. The result can be merged with further messages."""
    if first == second:
        return first
    ours, theirs = _TOKEN.findall(first), _TOKEN.findall(second)
    if len(ours) == len(theirs):
        return "".join(one if one == other else _PLACEHOLDER for one, other in zip(ours, theirs, strict=True))
    start = _common_start(ours, theirs)
    end = _common_start(ours[len(start) :][::-1], theirs[len(start) :][::-1])
    return "".join([*start, _PLACEHOLDER, *reversed(end)])


def _common_start(ours: list[str], theirs: list[str]) -> list[str]:
    return [one for one, _ in takewhile(lambda pair: pair[0] == pair[1], zip(ours, theirs, strict=False))]
