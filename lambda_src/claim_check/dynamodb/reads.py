"""Tracks the items that ``tx.get`` has read, and builds the conditions that verify them at commit time.

A DynamoDB condition can only test the attributes that it names, so it can't detect every attribute that another writer
has added. This module makes up for that in two ways:

- It records each missing attribute that the handler looks up. The commit checks that it's still missing.
- It turns a put into an update, which preserves added attributes. So a handler with ``get`` and ``put`` access is also
  given ``UpdateItem``. That's safe, because it could already make the same changes by reading and putting.

A version number in each item would add an attribute to the user's items, and would miss any writer that doesn't
increment it. Comparing the attributes works with every table and every writer.
"""

from collections.abc import Collection, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any, Final, NoReturn, Protocol

from claim_check.dynamodb import items
from claim_check.dynamodb.expressions import changed_attributes, parenthesized
from claim_check.dynamodb.writes import TableWrite, check_expressions, condition_alone, merged
from claim_check.errors import TransactionLimit

MAX_ATTRIBUTES: Final = 100
"""The most attributes to compare. An expression is limited to 4 KB and 300 operators, including the handler's own."""


class ItemReader(Protocol):
    """Reads from a handler's tables."""

    def get(self, table: str, key: Mapping[str, Any]) -> Mapping[str, Any] | None:
        """Return the current item, or None if it doesn't exist."""

    def holds(self, checks: Sequence[TableWrite]) -> bool:
        """Return whether all of these conditions are known to hold at the same moment."""


class _Item(dict[str, Any]):
    """A dict that records which absent attributes are looked up in it."""

    def __init__(self, *arguments: Any, **attributes: Any) -> None:
        super().__init__(*arguments, **attributes)
        self._absent: set[str] = set()

    def __missing__(self, name: str) -> NoReturn:
        self._note(name)
        raise KeyError(name)

    def __contains__(self, name: object) -> bool:
        self._note(name)
        return super().__contains__(name)

    def get(self, name: str, default: Any = None, /) -> Any:
        self._note(name)
        return super().get(name, default)

    def pop(self, name: str, /, *default: Any) -> Any:
        self._note(name)
        return super().pop(name, *default)

    def setdefault(self, name: str, default: Any = None, /) -> Any:
        self._note(name)
        return super().setdefault(name, default)

    def copy(self) -> _Item:
        return _tracking(self, self._absent)

    __copy__ = copy

    def __deepcopy__(self, memo: dict[int, object]) -> _Item:
        return _tracking(deepcopy(dict(self), memo), self._absent)

    def __or__(self, other: Any) -> Any:
        return _tracking({**self, **other}, self._absent)

    def __ror__(self, defaults: Any) -> Any:
        for name in defaults:
            self._note(name)
        return _tracking({**defaults, **self}, self._absent)

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    def _note(self, name: object) -> None:
        if isinstance(name, str) and name and not super().__contains__(name):
            self._absent.add(name)


def _tracking(attributes: Mapping[str, Any], absent: set[str]) -> _Item:
    item = _Item(attributes)
    item._absent = absent  # noqa: SLF001 - not a constructor argument, because libraries call type(item)(...)
    return item


class Read:
    """An item as ``tx.get`` read it. Its values are part of the commit's condition, which adds ``size`` bytes."""

    def __init__(self, table: str, key: Mapping[str, Any], item: Mapping[str, Any] | None) -> None:
        self._table = table
        self._key = key
        self._item = None if item is None else items.checked_item(item)
        self._looked_up: set[str] = set()
        self.size = items.item_size(self._item or key)
        self._check_count(len(self._item or key) - len(key))

    def copy(self) -> dict[str, Any] | None:
        """Return a copy of the item that the handler is free to change."""
        if self._item is None:
            return None
        return _tracking(items.checked_item(self._item), self._looked_up)

    def copy_of(self, written: Mapping[str, Any] | None) -> dict[str, Any] | None:
        """Return a tracking copy of the item that the handler has put since the read, or None if it deleted it."""
        return None if written is None else _tracking(items.as_stored(written), self._looked_up)

    def check(self, written: Collection[str] = ()) -> TableWrite:
        """Build a check that the item is unchanged, and hasn't gained any of the ``written`` attributes."""
        names = {"#txGetKey": next(iter(self._key))}  # not #read, which handlers use for that reserved word
        values = {}
        if self._item is None:
            terms = ["attribute_not_exists(#txGetKey)"]
        else:
            terms = ["attribute_exists(#txGetKey)"]
            compared = sorted({*self._item, *self._looked_up, *written} - self._key.keys())
            self._check_count(len(compared))
            for index, name in enumerate(compared):
                names[f"#read{index}"] = name
                if name in self._item:
                    values[f":read{index}"] = self._item[name]
                    terms.append(f"#read{index} = :read{index}")
                else:
                    terms.append(f"attribute_not_exists(#read{index})")
        condition = " AND ".join(terms)
        return TableWrite(
            action="ConditionCheck", table=self._table, key=self._key, condition=condition, names=names, values=values
        )

    def guarded(self, write: TableWrite) -> TableWrite:
        """Return a copy of ``write`` that succeeds only if the item hasn't changed since ``tx.get`` read it."""
        if write.item is not None and self._item is not None:
            write = self._as_update(write, before=self._item, after=write.item)
        return _with_check(write, self.check(_written_by(write)))

    def check_that_fails(self, write: TableWrite) -> TableWrite:
        """Build a check that passes if the item is unchanged, and the condition of a rejected ``write`` fails again.

        Comparing the values isn't enough, because another writer may have changed the item and then changed it back.
        """
        negation = replace(condition_alone(write), condition=f"NOT {parenthesized(write.condition or '')}")
        return _with_check(negation, self.check(_written_by(write)))

    def _as_update(self, put: TableWrite, *, before: Mapping[str, Any], after: Mapping[str, Any]) -> TableWrite:
        """Convert a put to an update. It also sets attributes that seem unchanged, because in Python True equals 1."""
        assigned = [name for name in after if name not in self._key]
        removed = [name for name in before if name not in after]
        names = {f"#put{index}": name for index, name in enumerate([*assigned, *removed])}
        values = {f":put{index}": after[name] for index, name in enumerate(assigned)}
        placeholders = list(names)
        clauses = []
        if assigned:
            clauses.append("SET " + ", ".join(map(" = ".join, zip(placeholders, values, strict=False))))
        if removed:
            clauses.append("REMOVE " + ", ".join(placeholders[len(assigned) :]))
        return replace(
            put,
            action="Update" if clauses else "ConditionCheck",
            item=None,
            update=" ".join(clauses) or None,
            names=merged(put.names, names),
            values=merged(put.values, values),
        )

    def _check_count(self, attributes: int) -> None:
        if attributes > MAX_ATTRIBUTES:
            raise TransactionLimit(
                f"table {self._table}: tx.get() would have to compare {attributes} attributes of an item; the limit "
                f"is {MAX_ATTRIBUTES}. Fix: move them into a map, which counts as one, or read with your own client "
                "and add a condition on a version attribute"
            )


def _written_by(write: TableWrite) -> Collection[str]:
    if write.update is not None:
        return changed_attributes(write.update, write.names)
    return write.item or ()


def _with_check(write: TableWrite, check: TableWrite) -> TableWrite:
    condition = check.condition
    if write.condition:
        condition = f"{condition} AND {parenthesized(write.condition)}"
    both = replace(
        write, condition=condition, names=merged(write.names, check.names), values=merged(write.values, check.values)
    )
    check_expressions(both)
    return both
