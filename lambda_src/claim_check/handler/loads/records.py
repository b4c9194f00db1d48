"""Checks whether a load's items are whole records, rather than offsets or keys that only refer to data.

A file can be replaced after part of it has been loaded. Before the load resumes, it must prove that the committed part
is the same in the new file. So the load hashes the items that it reads from that part, and compares the result with the
hash in the inbox row.

That proof works only for whole records. An offset or a key can stay the same even though the data that it refers to has
changed.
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
    """Whether a load's item contains the data itself, rather than an offset or a key that refers to the data.

    These items qualify:

    - A record, such as a dict, a dataclass, a named tuple, or a pydantic model.
    - A list of cells, such as ``["a", "1"]``. A list of only integers doesn't qualify, because they may be indexes.
    - A list or tuple that contains a qualifying item.
    """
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
