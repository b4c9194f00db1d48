"""Normalizes column names, and caches what was worked out from them."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from typing import Final, TypeVar

_Result = TypeVar("_Result")

_MAX_CACHED_NAMES: Final = 2000
_LONGEST_CACHED_NAME: Final = 200


class NameCache(dict[str, _Result]):
    """Maps a column name to a function's result, because JSON Lines repeats its names on every line.

    A file may use its keys as data. Unlike `functools.lru_cache`, this limits their length as well as their number.
    """

    def __init__(self, compute: Callable[[str], _Result]) -> None:
        self._compute = compute

    def __missing__(self, name: str) -> _Result:
        result = self._compute(name)
        if len(self) < _MAX_CACHED_NAMES and len(name) <= _LONGEST_CACHED_NAME:
            self[name] = result
        return result


def column_key(name: str) -> str:
    """Return the dict key for a CSV column. For example, ``Order ID`` becomes ``order_id``."""
    visible = name.replace("\ufeff", "").replace("\u200b", "").strip()
    return re.sub(r"[\s-]+", "_", unicodedata.normalize("NFC", visible).lower())


def match_key(name: str) -> str:
    """Normalize a name for matching columns to fields. ``Order ID``, ``orderId``, and ``order_id`` all match."""
    return column_key(name).replace("_", "").casefold()
