"""Evaluates the DynamoDB expressions that the inbox and the workloads send. Values stay in DynamoDB's typed format."""

import operator
import re
from collections import deque
from decimal import Decimal
from typing import Any, Final

type Item = dict[str, dict[str, Any]]
type _Value = dict[str, Any] | None

_TOKEN: Final = re.compile(r"[#:]?\w+|<>|<=|>=|\S")
_ORDERINGS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def holds(request: dict[str, Any], item: Item) -> bool:
    """Return whether a request's condition holds for an item. A missing item is empty."""
    condition = request.get("ConditionExpression")
    return condition is None or _Expression(condition, request, item).any_of()


def updated(request: dict[str, Any], item: Item) -> Item:
    """Return the item after a request's update expression."""
    return _Expression(request["UpdateExpression"], request, item).updated()


class _Expression:
    """Evaluates an expression while parsing it. Each method consumes one part of the grammar."""

    def __init__(self, text: str, request: dict[str, Any], item: Item) -> None:
        self._tokens = deque(_TOKEN.findall(text))
        self._names: dict[str, str] = request.get("ExpressionAttributeNames", {})
        self._values: Item = request.get("ExpressionAttributeValues", {})
        self._item = item

    def any_of(self) -> bool:
        results = [self._all_of()]
        while self._accept("OR"):
            results.append(self._all_of())
        return any(results)

    def updated(self) -> Item:
        item = dict(self._item)
        clause = ""
        while self._tokens:
            if not self._accept(","):
                clause = self._tokens.popleft()
            name = self._name()
            if clause == "REMOVE":
                item.pop(name, None)
            elif clause == "ADD":
                item[name] = _sum(item.get(name), self._operand())
            else:
                self._expect("=")
                value = self._operand()
                item[name] = _sum(value, self._operand()) if self._accept("+") else dict(value or {})
        return item

    def _all_of(self) -> bool:
        results = [self._term()]
        while self._accept("AND"):
            results.append(self._term())
        return all(results)

    def _term(self) -> bool:
        if self._accept("("):
            result = self.any_of()
            self._expect(")")
            return result
        if self._accept("attribute_exists"):
            return self._arguments() != [None]
        if self._accept("attribute_not_exists"):
            return self._arguments() == [None]
        if self._accept("begins_with"):
            text, prefix = map(_plain, self._arguments())
            return text is not None and bool(text.startswith(prefix))
        return self._comparison()

    def _comparison(self) -> bool:
        left = _plain(self._operand())
        if self._accept("IN"):
            return left in map(_plain, self._arguments())
        sign = self._tokens.popleft()
        right = _plain(self._operand())
        if sign in _ORDERINGS:
            return left is not None and bool(_ORDERINGS[sign](left, right))
        return bool({"=": operator.eq, "<>": operator.ne}[sign](left, right))

    def _operand(self) -> _Value:
        if self._accept("if_not_exists"):
            stored, default = self._arguments()
            return stored or default
        if self._tokens[0] in self._values:
            return self._values[self._tokens.popleft()]
        return self._item.get(self._name())

    def _arguments(self) -> list[_Value]:
        self._expect("(")
        arguments = [self._operand()]
        while self._accept(","):
            arguments.append(self._operand())
        self._expect(")")
        return arguments

    def _name(self) -> str:
        token: str = self._tokens.popleft()
        return self._names.get(token, token)

    def _accept(self, token: str) -> bool:
        is_next = bool(self._tokens) and self._tokens[0] == token
        if is_next:
            self._tokens.popleft()
        return is_next

    def _expect(self, token: str) -> None:
        if not self._accept(token):
            raise ValueError(f"expected {token!r} before {' '.join(self._tokens)!r}")


def _plain(value: _Value) -> Any:
    if value is None:
        return None
    [(kind, content)] = value.items()
    return Decimal(content) if kind == "N" else content


def _sum(left: _Value, right: _Value) -> dict[str, Any]:
    return {"N": str((_plain(left) or 0) + _plain(right))}
