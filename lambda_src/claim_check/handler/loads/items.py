"""Reads the items of a load in batches."""

from __future__ import annotations

import copy
import pickle
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, Final, Protocol, TypeAlias, cast, runtime_checkable

from claim_check.errors import InvalidSetting
from claim_check.handler.loads.digest import encode
from claim_check.handler.loads.size import BATCH_SECONDS, MAX_ITEMS
from claim_check.spec.limits import MIB

_Row: TypeAlias = tuple[Any, str, int, str]
"""A row from ``message.rows()``: the item, its raw cells, its line number, and how its ambiguous cells were parsed."""

MAX_BYTES: Final = MIB
"""An automatically sized batch ends once its encoded items reach this size."""

_REUSED: Final = (
    "the iterator of tx.load() changed an item after yielding it, but a batch holds several items. Fix: yield a new "
    "list, dict or object each time"
)

_SLICE_ITEMS: Final = 50
"""How many items to read between checks of a batch's size and duration."""


@runtime_checkable
class RowSource(Protocol):
    """The interface of the iterator that ``message.rows()`` returns.

    ``tx.load`` uses it to get each row's raw cells and line number, and the file format that the handler specified.
    """

    def __claim_check_sources__(self) -> Iterator[_Row]:
        """Yield a tuple for each valid row: the row, its raw cells, its line number, and its resolutions.

        The resolutions are a string that records how ambiguous cells were parsed, such as whether ``01/02/2026`` was
        taken to be in January or February.
        """

    def __claim_check_rebuild__(self, sources: list[str], lines: list[int]) -> list[Any]:
        """Parse rows again from their raw cells (``sources``) and line numbers, and return the new row objects.

        ``tx.load`` needs fresh rows to retry a batch, because the application's ``apply`` function may have modified
        the original rows.
        """

    def __claim_check_format__(self) -> str:
        """Return the file format that the handler specified, or an empty string if it didn't."""


@dataclass(slots=True)
class Batch:
    """A run of consecutive items in a load.

    If the items are rows from ``message.rows()``, then ``sources``, ``lines``, and ``row_resolutions`` have one entry
    for each item. Otherwise, those lists are empty. They are separate lists because a tuple for each item would slow
    down garbage collection.

    Attributes:
        sources: Each row's raw cells.
        lines: Each row's line number.
        row_resolutions: How each row's ambiguous cells, such as the date ``01/02/2026``, were parsed.
        encoded: The items, serialized for hashing. A resumed load uses the hash to check that its items haven't
            changed. The bytes for an item don't depend on where batches are split.
        seconds: How long it took to read the items.
    """

    items: list[Any] = field(default_factory=list)
    sources: list[str] = field(default_factory=list)
    lines: list[int] = field(default_factory=list)
    row_resolutions: list[str] = field(default_factory=list)
    encoded: bytes = b""
    seconds: float = 0.0

    def __len__(self) -> int:
        return len(self.items)

    @property
    def first_line(self) -> int | None:
        return self.lines[0] if self.lines else None

    @property
    def resolutions(self) -> bytes:
        """The strings in ``row_resolutions``, joined and encoded for hashing.

        A resumed load uses the hash to check that an ambiguous cell, such as ``01/02/2026``, still parses to the same
        value.
        """
        return "".join(self.row_resolutions).encode()


def _copies_of(items: list[Any]) -> Callable[[], list[Any]]:
    try:
        pickled = pickle.dumps(items, pickle.HIGHEST_PROTOCOL)  # ten times as fast as `deepcopy`
    except (pickle.PicklingError, AttributeError, TypeError, RecursionError):  # such as instances of a local class
        copies = [_copy_of(item) for item in items]
        return lambda: copies
    return lambda: pickle.loads(pickled)  # noqa: S301 - pickled just above


def _copy_of(item: object) -> object:
    try:
        return copy.deepcopy(item)
    except (TypeError, RecursionError):  # a read-only view such as `MappingProxyType`, or very deep nesting
        return item


def _rebuilt(rows: RowSource, batch: Batch) -> list[_Row]:
    items = rows.__claim_check_rebuild__(batch.sources, batch.lines)
    return list(zip(items, batch.sources, batch.lines, batch.row_resolutions, strict=True))


def _add_rows(rows: Iterator[_Row], batch: Batch) -> bytes:
    """Add rows to a batch, and return their raw cells as bytes for hashing."""
    entries = list(rows)
    if not entries:
        return b""
    items, sources, lines, resolutions = zip(*entries, strict=True)
    batch.items += items
    batch.sources += sources
    batch.lines += lines
    batch.row_resolutions += resolutions
    return encode(list(sources)).text


class ItemSource:
    """The items that a load has not committed or skipped yet.

    Attributes:
        format: The file format that the handler passed to ``message.rows()``, or an empty string.
    """

    def __init__(self, items: Iterable[Any], monotonic: Callable[[], float]) -> None:
        """Wrap the items of a load.

        Raises:
            InvalidSetting: ``items`` is a set, whose order varies, or a data frame, which yields its column names.
        """
        if isinstance(items, set | frozenset):
            raise InvalidSetting("items: a set's order differs between processes. Fix: pass sorted(items)")
        if hasattr(items, "itertuples"):
            raise InvalidSetting(
                "items: a data frame yields its column names. Fix: pass frame.to_dict('records'). If its index holds "
                "data, use frame.reset_index().to_dict('records')"
            )
        # On Python 3.11, `isinstance` would accept a wrapper that forwards attributes, and bypass its `__iter__`.
        rows = cast("RowSource", items) if issubclass(type(items), RowSource) else None
        self.format = "" if rows is None else rows.__claim_check_format__()
        self._rows = rows
        self._may_reuse_items = rows is None and type(items) not in {list, tuple}
        self._entries: Iterator[Any] = iter(items) if rows is None else rows.__claim_check_sources__()
        self._returned: list[Any] = []
        self._error: Exception | None = None
        self._monotonic = monotonic

    def take(self, count: int, *, bounded: bool, only_hashed: bool = False) -> Batch:
        """Return up to ``count`` more items, or an empty batch at the end.

        A ``bounded`` batch is also limited by `MAX_ITEMS`, `MAX_BYTES`, and `BATCH_SECONDS`. If the iterator raises, or
        an item can't be encoded, the error is raised only after the items before it have been returned.

        If the batch is ``only_hashed``, the iterator may modify the items that it has already yielded.
        """
        began = self._monotonic()
        slice_items = count
        if bounded:
            count = min(count, MAX_ITEMS)
            slice_items = _SLICE_ITEMS
        batch = Batch()
        encoded = bytearray()
        add = _add_rows if self._rows is not None else self._add_items
        while len(batch) < count and (added := add(self._read(min(slice_items, count - len(batch))), batch)):
            encoded += added
            if bounded and (len(encoded) >= MAX_BYTES or self._monotonic() - began >= BATCH_SECONDS):
                break
        if not batch and self._error is not None:
            raise self._error
        may_have_changed = self._may_reuse_items and not only_hashed and count > 1 and len(batch) > 0
        if may_have_changed and encode(batch.items).text != encoded:
            raise InvalidSetting(_REUSED)
        batch.encoded = bytes(encoded)
        batch.seconds = self._monotonic() - began
        return batch

    def preserve(self, batch: Batch) -> Callable[[], None]:
        """Snapshot a batch's items, and return a function that restores them for a retry.

        After that function is called, `take` returns the original items again. A snapshot is needed because ``apply``
        may modify the items. Items from ``message.rows()`` aren't copied. They are parsed again from their raw cells,
        so they cost nothing unless the batch is retried.
        """
        originals = _copies_of(batch.items) if self._rows is None else partial(_rebuilt, self._rows, batch)

        def put_back() -> None:
            self._returned[:0] = originals()

        return put_back

    def _read(self, count: int) -> Iterator[Any]:
        returned = self._returned[:count]
        del self._returned[:count]
        yield from returned
        if self._error is None:
            try:
                yield from islice(self._entries, count - len(returned))
            except Exception as error:  # noqa: BLE001 - `take` raises it later
                self._error = error

    def _add_items(self, items: Iterator[Any], batch: Batch) -> bytes:
        """Add items to a batch, and return the added items serialized as bytes, for the load's hash.

        An iterator may modify an item after yielding it, so each item is serialized before that can happen.
        """
        texts = []
        parts = ([item] for item in items) if self._may_reuse_items else [list(items)]
        for part in filter(None, parts):
            encoded = encode(part)
            batch.items += part[: encoded.count]
            texts.append(encoded.text)
            if encoded.error is not None:
                self._error = encoded.error
                self._returned.clear()
                break
        return b"".join(texts)
