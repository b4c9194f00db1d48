"""Reads the items of a load in batches, and chooses the size of each batch."""

import copy
import io
import math
import pickle
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, is_dataclass
from functools import partial
from itertools import islice
from typing import Any, Final, Protocol, cast, runtime_checkable

from claim_check.errors import InvalidSetting
from claim_check.handler.loads.digest import encode
from claim_check.payloads.verified_stream import reads_payload
from claim_check.spec.limits import MIB

MAX_ITEMS: Final = 5000
"""The most items in an automatically sized batch."""

BATCH_SECONDS: Final = 1.0
"""The target duration of an automatically sized batch. It limits how long locks are held, and what a crash repeats."""

_FAST_GROWTH: Final = 10
_SLOW_GROWTH: Final = 1.25
"""The growth factor after a split. It's low, so that bad items and frequently repeated keys waste few calls."""


class BatchSize:
    """The size of a load's next batch. By default it starts at one item, and grows as time and capacity allow.

    Attributes:
        current: The number of items in the next batch.
        is_automatic: Whether the caller left the size to the library.
    """

    def __init__(self, size: int | None, *, begins_small: bool) -> None:
        if size is not None and (type(size) is not int or size < 1):
            raise InvalidSetting(f"size = {size!r}: must be a whole number of 1 or more. Fix: leave it out")
        self.is_automatic = size is None
        self._most = size or MAX_ITEMS
        self.current = 1 if self.is_automatic or begins_small else self._most
        self._growth: float = _FAST_GROWTH
        self._quickest_seconds = math.inf

    def grow(self, items: int, *, seconds: float, capacity: int | None) -> None:
        """Choose the next size, after ``items`` took ``seconds``. ``capacity`` of them fit in one transaction."""
        limits: list[float] = [self._most, math.ceil(items * self._growth)]
        if capacity is not None:
            limits.append(capacity)
        if self.is_automatic and seconds > 0:
            self._quickest_seconds = min(self._quickest_seconds, seconds)
            allowed_seconds = max(BATCH_SECONDS, 2 * self._quickest_seconds)  # `apply` may be slow at any size
            limits.append(items * allowed_seconds / seconds)
        self.current = max(1, int(min(limits)))

    def shrink(self, items: int) -> None:
        """Halve the size after a batch of ``items`` failed to commit."""
        self.current = max(1, items // 2)
        self._growth = _SLOW_GROWTH

    def end_before(self, index: int) -> None:
        """Let the repeat of a batch end before the item at ``index``, or have only that item if it's the first."""
        self.current = max(1, index)
        self._growth = _FAST_GROWTH  # slow growth would only win back that item


type _Row = tuple[Any, str, int, str]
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
    """The iterator that ``message.rows()`` returns, which also has each row's raw cells and line number."""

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
        """How ambiguous cells, such as ``01/02/2026``, were parsed, encoded for the load's digest."""
        return "".join(self.row_resolutions).encode()


def _copies_of(items: list[Any]) -> Callable[[], list[Any]]:
    try:
        pickled = pickle.dumps(items, pickle.HIGHEST_PROTOCOL)  # ten times as fast as `deepcopy`
    except pickle.PicklingError, AttributeError, TypeError, RecursionError:  # such as instances of a local class
        copies = [_copy_of(item) for item in items]
        return lambda: copies
    return lambda: pickle.loads(pickled)  # noqa: S301 - pickled just above


def _copy_of(item: object) -> object:
    try:
        return copy.deepcopy(item)
    except TypeError, RecursionError:  # a read-only view such as `MappingProxyType`, or very deep nesting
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
        if isinstance(items, set | frozenset):
            raise InvalidSetting("items: a set's order differs between processes. Fix: pass sorted(items)")
        if hasattr(items, "itertuples"):
            raise InvalidSetting(
                "items: a data frame yields its column names. Fix: pass frame.to_dict('records'). If its index holds "
                "data, use frame.reset_index().to_dict('records')"
            )
        # `isinstance` would accept a proxy that forwards `__class__`, and bypass its `__iter__`.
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
        """Snapshot a batch's items, which ``apply`` may modify, and return a function that puts them back for a retry.

        Rows from ``message.rows()`` aren't copied, but parsed again, so they cost nothing unless the batch is retried.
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
        """Add items to a batch, and return them encoded for the hash, before their iterator can modify them."""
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


def are_lines_of_payload(items: Iterable[object]) -> bool:
    """Whether the items are a stream from ``message.open()`` or ``message.open_text()``."""
    return reads_payload(items.buffer if isinstance(items, io.TextIOWrapper) else items)


def carries_data(item: object) -> bool:
    """Whether a load's item contains the data itself, rather than an offset or a key that refers to the data.

    Only such items can prove that a replacement file begins like the old one. These qualify:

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
