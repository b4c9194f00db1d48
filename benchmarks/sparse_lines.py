"""JSON Lines from an exporter that leaves out nulls, so that few lines have the same keys."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Iterator
from dataclasses import make_dataclass
from pathlib import Path
from typing import Any, Final

OPTIONAL_KEYS: Final = 20
SHARE_PRESENT: Final = 0.7

_TYPES: Final = {f"field_{number}": int if number % 2 else str for number in range(OPTIONAL_KEYS)}
_OPTIONAL_FIELDS: Final[list[Any]] = [(name, kind | None, None) for name, kind in _TYPES.items()]
Record: Final = make_dataclass("Record", [("id", int), *_OPTIONAL_FIELDS])


def write(path: Path, rows: int, *, is_uppercase: bool) -> None:
    """Write a line for each of ``rows`` records. ``is_uppercase`` applies to the keys."""
    chance = random.Random(0)  # noqa: S311 - seeded, so that every run gets the same file
    with path.open("w", encoding="utf-8") as file:
        for number in range(rows):
            present = [name for name in _TYPES if chance.random() < SHARE_PRESENT]
            row = {"id": number, **{name: _TYPES[name](chance.randrange(100_000)) for name in present}}
            print(json.dumps({key.upper() if is_uppercase else key: value for key, value in row.items()}), file=file)


def by_hand(lines: Iterable[str], *, is_uppercase: bool) -> Iterator[object]:
    """Build a `Record` from each line, without validation."""
    for line in lines:
        row = json.loads(line)
        if is_uppercase:
            row = {key.lower(): value for key, value in row.items()}
        yield Record(**row)
