"""A handler's writes, which commit together with the inbox row, and the error that a refused write raises."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from decimal import Decimal
from typing import Any, Final, Literal

from claim_check.errors import CommitFailed, ConsumeError, TransactionLimit
from claim_check.limits import DYNAMODB_MAX_ITEM_BYTES, TRANSACTION_MAX_BYTES, TRANSACTION_MAX_ITEMS
from claim_check.runtime import Deadline


@dataclass(frozen=True, slots=True, kw_only=True)
class TableWrite:
    """One write that commits together with the inbox row.

    Its fields are those of TransactWriteItems, with keys and values as plain Python values.
    """

    action: Literal["Put", "Update", "Delete", "ConditionCheck"]
    table: str
    key: Mapping[str, Any]
    item: Mapping[str, Any] | None = None
    update: str | None = None
    condition: str | None = None
    names: Mapping[str, str] = field(default_factory=dict)
    values: Mapping[str, Any] = field(default_factory=dict)


INBOX_ROW_BYTES: Final = 16 * 1024
"""Kept free for the inbox row, which is part of every transaction."""
_CONTAINER_BYTES: Final = 3

_FIX: Final = "Fix: stage the rest in chunks under the event's id before the commit, and flip a pointer in it"


@dataclass(frozen=True, slots=True)
class Table:
    """A DynamoDB table that handlers write to.

    Attributes:
        name: Table name.
        partition_key: Name of the partition key attribute.
        sort_key: Name of the sort key attribute, if there is one.
    """

    name: str
    partition_key: str
    sort_key: str | None = None

    def key_of(self, values: Mapping[str, Any]) -> dict[str, Any]:
        """The primary key among some attributes.

        Raises:
            TransactionLimit: A key attribute is missing.
        """
        names = [self.partition_key] if self.sort_key is None else [self.partition_key, self.sort_key]
        missing = [name for name in names if name not in values]
        if missing:
            raise TransactionLimit(f"table {self.name}: key attribute {', '.join(missing)} is missing")
        return {name: values[name] for name in names}


@dataclass(frozen=True, slots=True, kw_only=True)
class Condition:
    """A condition on a write.

    Attributes:
        expression: DynamoDB condition expression.
        names: Expression attribute names it uses.
        values: Expression attribute values it uses.
    """

    expression: str
    names: Mapping[str, str] = field(default_factory=dict)
    values: Mapping[str, Any] = field(default_factory=dict)


class Transaction:
    """Collects a handler's writes; nothing is written before the consumer commits them with the inbox row.

    At most 99 writes and 4 MB, no item twice or over 400 KB: refused here, when the write is added.
    """

    def __init__(self, deadline: Deadline) -> None:
        """Created by the consumer; writes after ``deadline`` are refused."""
        self._deadline = deadline
        self._ended = False
        self._writes: list[TableWrite] = []
        self._refusals: list[ConsumeError | None] = []
        self._items: set[tuple[Any, ...]] = set()
        self._bytes = INBOX_ROW_BYTES

    @property
    def writes(self) -> tuple[TableWrite, ...]:
        """The writes so far."""
        return tuple(self._writes)

    def end(self) -> tuple[TableWrite, ...]:
        """The writes, once the handler has returned; one that a thread adds later raises, since it would be lost."""
        self._ended = True
        return self.writes

    def put(
        self,
        table: Table,
        item: Mapping[str, Any],
        *,
        condition: Condition | None = None,
        if_condition_fails: ConsumeError | None = None,
    ) -> None:
        """Write a whole item.

        Args:
            table: Where to.
            item: Plain Python values; numbers are int or Decimal.
            condition: Must hold, else nothing is committed.
            if_condition_fails: What its refusal means; by default `CommitFailed`, which is retried.

        Raises:
            TransactionLimit: It does not fit.
            DeadlineExceeded: Time is up.
        """
        write = _write("Put", table, table.key_of(item), condition, item=dict(item))
        self._add(write, if_condition_fails)

    def update(
        self,
        table: Table,
        key: Mapping[str, Any],
        expression: str,
        *,
        names: Mapping[str, str] | None = None,
        values: Mapping[str, Any] | None = None,
        condition: Condition | None = None,
        if_condition_fails: ConsumeError | None = None,
    ) -> None:
        """Change an item with an update expression; otherwise like `put`."""
        write = _write(
            "Update", table, table.key_of(key), condition, update=expression, names=names or {}, values=values or {}
        )
        self._add(write, if_condition_fails)

    def delete(
        self,
        table: Table,
        key: Mapping[str, Any],
        *,
        condition: Condition | None = None,
        if_condition_fails: ConsumeError | None = None,
    ) -> None:
        """Delete an item; otherwise like `put`."""
        self._add(_write("Delete", table, table.key_of(key), condition), if_condition_fails)

    def check(
        self,
        table: Table,
        key: Mapping[str, Any],
        *,
        condition: Condition,
        if_condition_fails: ConsumeError | None = None,
    ) -> None:
        """Commit only if a condition holds on an item that is not written; otherwise like `put`."""
        self._add(_write("ConditionCheck", table, table.key_of(key), condition), if_condition_fails)

    def append(
        self,
        table: Table,
        key: Mapping[str, Any],
        name: str,
        elements: Sequence[Any],
        *,
        most: int,
        remove: Sequence[str] = (),
        if_full: ConsumeError | None = None,
    ) -> None:
        """Append to a list of an item, which is made if it is not there; otherwise like `put`.

        The list is not read first, so concurrent writers never overwrite each other. A second append to the same list
        extends the first write.

        Args:
            table: Where to.
            key: Key of the item.
            name: The list's attribute.
            elements: Plain Python values, in order.
            most: The list may not be longer than this before.
            remove: Attributes to be removed.
            if_full: What it means that the list is longer.

        Raises:
            TransactionLimit: It does not fit.
            DeadlineExceeded: Time is up.
        """
        removed = {f"#remove{place}": attribute for place, attribute in enumerate(remove)}
        write = _write(
            "Update",
            table,
            table.key_of(key),
            Condition(
                expression="attribute_not_exists(#list) OR size(#list) <= :most",
                names={"#list": name},
                values={":most": most},
            ),
            update="SET #list = list_append(if_not_exists(#list, :none), :more)"
            + (f" REMOVE {', '.join(removed)}" if removed else ""),
            names={"#list": name, **removed},
            values={":none": [], ":more": list(elements)},
        )
        present = self._find(write)
        if present is None:
            self._add(write, if_full)
        else:
            self._check()
            more = [*self._writes[present].values[":more"], *elements]
            self._grow(_size(write))
            self._writes[present] = replace(write, values={**write.values, ":more": more})

    def refusal(self, index: int) -> ConsumeError:
        """What the refusal of write number ``index`` means."""
        declared = self._refusals[index]
        if declared is not None:
            return declared
        write = self._writes[index]
        return CommitFailed(f"the condition of write {index + 1} ({write.action} on {write.table}) does not hold")

    def _add(self, write: TableWrite, if_condition_fails: ConsumeError | None) -> None:
        self._check()
        identity = (write.table, *sorted(write.key.items()))
        size = _size(write)
        if identity in self._items:
            raise TransactionLimit(f"table {write.table}: one item twice in a transaction; merge the two writes")
        if len(self._writes) + 2 > TRANSACTION_MAX_ITEMS:
            raise TransactionLimit(f"more than {TRANSACTION_MAX_ITEMS - 1} writes. {_FIX}")
        self._grow(size)
        self._items.add(identity)
        self._writes.append(write)
        self._refusals.append(if_condition_fails)

    def _check(self) -> None:
        if self._ended:
            raise ValueError("the handler has returned, so this write would be lost. Fix: wait for threads and tasks")
        self._deadline.check()

    def _grow(self, size: int) -> None:
        if self._bytes + size > TRANSACTION_MAX_BYTES:
            limit = TRANSACTION_MAX_BYTES - INBOX_ROW_BYTES
            raise TransactionLimit(f"more than {limit} bytes in one transaction. {_FIX}")
        self._bytes += size

    def _find(self, write: TableWrite) -> int | None:
        """Place of an earlier append to the same list."""
        for place, one in enumerate(self._writes):
            if (one.table, one.key, one.update, one.names) == (write.table, write.key, write.update, write.names):
                return place
        return None


def _write(
    action: str,
    table: Table,
    key: Mapping[str, Any],
    condition: Condition | None,
    *,
    item: Mapping[str, Any] | None = None,
    update: str | None = None,
    names: Mapping[str, str] | None = None,
    values: Mapping[str, Any] | None = None,
) -> TableWrite:
    return TableWrite(
        action=action,  # type: ignore[arg-type]  # the callers above spell the four actions
        table=table.name,
        key=dict(key),
        item=item,
        update=update,
        condition=condition.expression if condition else None,
        names=_merged(names or {}, condition.names if condition else {}),
        values=_merged(values or {}, condition.values if condition else {}),
    )


def _merged(first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    clash = [name for name in first if name in second and first[name] != second[name]]
    if clash:
        raise TransactionLimit(f"placeholder {clash[0]} means two things in one write; give one of them another name")
    return {**first, **second}


def _size(write: TableWrite) -> int:
    try:
        size = item_size(write.item or write.key)
        largest = max([size, *map(value_size, write.values.values())])
        size += item_size(write.values)
    except TypeError as error:
        raise TransactionLimit(f"table {write.table}: {error}") from None
    if largest > DYNAMODB_MAX_ITEM_BYTES:
        raise TransactionLimit(
            f"table {write.table}: an item of {largest} bytes; DynamoDB takes {DYNAMODB_MAX_ITEM_BYTES}. "
            "Fix: put large values into S3, and their keys into the item"
        )
    return size


def item_size(item: Mapping[str, Any]) -> int:
    """Bytes of a DynamoDB item, names and values, by the rules of its developer guide.

    Raises:
        TypeError: A value is of a type that DynamoDB does not take (a float, say: use Decimal).
    """
    if not all(isinstance(name, str) for name in item):
        raise TypeError("an attribute's name that is no text is no DynamoDB type")
    return sum(len(name.encode()) + value_size(value) for name, value in item.items())


def value_size(value: Any) -> int:  # noqa: ANN401 - any plain value; one rule each
    """Bytes of one value.

    Raises:
        TypeError: The type is none that DynamoDB takes.
    """
    match value:
        case None | bool():
            return 1
        case str():
            return len(value.encode())
        case int() | Decimal() if Decimal(value).is_finite():
            number = Decimal(value).as_tuple()
            digits = bytes(number.digits).rstrip(b"\0")
            return max(1, (len(digits) + 1) // 2) + 1 + number.sign
        case bytes() | bytearray():
            return len(value)
        case Mapping():
            return _CONTAINER_BYTES + item_size(value) + len(value)
        case list() | tuple() | AbstractSet():
            return _CONTAINER_BYTES + sum(value_size(element) + 1 for element in value)
    raise TypeError(f"{type(value).__name__} is no DynamoDB type; numbers are int or Decimal, and finite")
