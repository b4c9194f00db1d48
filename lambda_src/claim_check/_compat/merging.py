"""Merges two writes to the same item into one, because DynamoDB doesn't allow both in one transaction.

Without merging, a load that adds each row to a counter would need a transaction for each row.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from decimal import Context, Decimal, DecimalException, Inexact, Overflow, Subnormal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

from claim_check.dynamodb.items import MAX_DIGITS, MAX_EXPONENT, MIN_EXPONENT
from claim_check.tables import plain

if TYPE_CHECKING:
    from claim_check.dynamodb.transaction import TableWrite

_Rule: TypeAlias = Literal["sum", "first", "last"]
"""How to combine a placeholder's two values in the merged write."""

_CLAUSE: Final = re.compile(r"(?<![#:\w.])(SET|ADD|REMOVE|DELETE)(?!\w)", re.IGNORECASE)
_COMMA: Final = re.compile(r",(?![^(]*\))")

_PATH: Final = r"(?P<path>[#\w.]+)"
_DEFAULT: Final = r"if_not_exists\((?P=path),(?P<first>:\w+)\)"
_ACTIONS: Final = {
    "ADD": [re.compile(rf"{_PATH}(?P<sum>:\w+)")],
    "SET": [
        re.compile(rf"{_PATH}=(?P<last>:\w+)"),
        re.compile(rf"{_PATH}={_DEFAULT}"),
        re.compile(rf"{_PATH}=(?:(?P=path)|{_DEFAULT})[+-](?P<sum>:\w+)"),
    ],
}
"""Patterns for the update actions that can be merged, with spaces removed. Groups other than ``path`` name a rule."""

_EXACT: Final = Context(prec=MAX_DIGITS, Emin=MIN_EXPONENT, Emax=MAX_EXPONENT, traps=[Inexact, Overflow, Subnormal])


def merged(earlier: TableWrite, later: TableWrite) -> TableWrite | None:
    """Return one write with the same effect as both, or None if they can't be merged safely."""
    if earlier.condition or later.condition:
        return None
    if later.action in {"Put", "Delete"}:
        return later
    if later.update is None or (earlier.update, earlier.names) != (later.update, later.names):
        return None
    rules = _rules_of(later.update)
    if rules is None:
        return None
    values = dict(later.values)
    for placeholder, rule in rules.items():
        if rule == "first":
            values[placeholder] = earlier.values[placeholder]
        elif rule == "sum":
            total = _sum(earlier.values[placeholder], later.values[placeholder])
            if total is None:
                return None
            values[placeholder] = total
    return replace(later, values=values)


@lru_cache(maxsize=256)
def _rules_of(expression: str) -> Mapping[str, _Rule] | None:
    """Return the merge rule for each placeholder in an update expression, or None if an action can't be merged."""
    rules: dict[str, Any] = {}
    _, *parts = _CLAUSE.split(expression)
    for keyword, clause in zip(parts[::2], parts[1::2], strict=True):
        for action in _COMMA.split("".join(clause.split())):
            matches = (pattern.fullmatch(action) for pattern in _ACTIONS.get(keyword.upper(), []))
            match = next(filter(None, matches), None)
            if match is None:
                return None
            for rule, placeholder in match.groupdict().items():
                if rule != "path" and placeholder and rules.setdefault(placeholder, rule) != rule:
                    return None
    return rules


def _sum(first: object, second: object) -> int | Decimal | None:
    """Return the exact sum, or None if a value isn't a number or DynamoDB couldn't store the result."""
    if not (_is_number(first) and _is_number(second)):
        return None
    try:
        total = _EXACT.add(plain(first), plain(second))
    except DecimalException:
        return None
    return int(total) if isinstance(first, int) and isinstance(second, int) else total


def _is_number(value: object) -> bool:
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)
