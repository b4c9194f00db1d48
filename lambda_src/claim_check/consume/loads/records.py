"""Checks whether a load's items are whole records, rather than offsets or keys that only refer to data.

A load that resumes with a replaced file compares a hash of its committed items, to prove that their data is unchanged.
That works only for whole records. An offset or a key can stay the same while the data that ``apply`` looks up with it
changes.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Mapping
from dataclasses import is_dataclass

from claim_check.payloads.verified_stream import reads_payload


def are_lines_of_payload(items: Iterable[object]) -> bool:
    """Whether the items are a stream from ``message.open()`` or ``message.open_text()``."""
    return reads_payload(items.buffer if isinstance(items, io.TextIOWrapper) else items)


def carries_data(item: object) -> bool:
    """Whether an item is a record or a list of cells, or is a list or tuple that contains either."""
    if isinstance(item, Mapping) or is_dataclass(item):
        return True
    if any(hasattr(type(item), name) for name in ("model_dump", "_fields", "to_csv")):  # pydantic, NamedTuple, pandas
        return True
    if not isinstance(item, list | tuple):
        return False
    if any(carries_data(member) for member in item if not (isinstance(member, list) and not member)):
        return True
    # A plain tuple can be a composite key, and whole numbers can be indexes. An empty list is a blank line.
    return isinstance(item, list) and (not item or any(not isinstance(cell, int | list | tuple) for cell in item))
