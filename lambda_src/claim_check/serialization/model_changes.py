"""Compares a model with what was read from its JSON. Comparing the JSON isn't enough, because that has no classes."""

import json
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass
from decimal import Decimal
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from claim_check.serialization.json_encoding import encode_json
from claim_check.serialization.model_schemas import Steps
from claim_check.serialization.models import has_own_dump


@dataclass
class _Field:
    """A field of a pydantic model or a pydantic dataclass, with the instances that were sent and read."""

    name: str
    sent: Any
    received: Any

    @cached_property  # every item of a list asks
    def is_written_differently(self) -> bool:
        with suppress(ValueError):  # the model's serializer may need its other fields
            return bool(self._json_in(self.sent, warnings="none") != self._json_in(self.received, warnings="none"))
        return encode_json(self.sent) != encode_json(self.received)

    @cached_property
    def has_wrong_type(self) -> bool:
        with suppress(ValueError):
            self._json_in(self.sent, warnings="error")
            return False
        return True

    @property
    def has_default_none(self) -> bool:
        declared = type(self.sent).__pydantic_fields__.get(self.name)
        is_given = self.name in getattr(self.sent, "__pydantic_fields_set__", ())
        return declared is not None and declared.default is None and not is_given

    def _json_in(self, model: Any, *, warnings: str) -> Any:
        include = None if _is_root(model) else {self.name}
        return model.__pydantic_serializer__.to_json(model, include=include, warnings=warnings)


class Change(NamedTuple):
    """A value that doesn't equal what it was read as.

    Attributes:
        field: The innermost field around it that pydantic has validated, if there's any.
        is_of_class: Whether it's a model that was read as another.
    """

    steps: Steps
    sent: Any
    received: Any
    field: _Field | None
    is_of_class: bool = False

    def is_visible(self) -> bool:
        """Whether the two values are also written differently, unlike a time and its string in an untyped dict."""
        return (self.field is None or self.field.is_written_differently) and not self._are_written_alike()

    def is_tidying(self) -> bool:
        """Whether pydantic never validated the value, as with a plain dataclass, a default, or a later assignment."""
        if self.field is None or (self.sent is None and self.field.has_default_none):
            return True
        return type(self.sent) is not type(self.received) and self.field.has_wrong_type

    def _are_written_alike(self) -> bool:
        if isinstance(self.sent, Decimal) and isinstance(self.received, Decimal):
            return float(self.sent) == float(self.received)  # a dataclass's loses digits here, but not in a handler
        from pydantic_core import to_json  # noqa: PLC0415 - a publisher of dataclasses may lack it

        for write in (to_json, encode_json):  # they spell a time differently
            with suppress(ValueError):
                if json.loads(write(self.sent)) == json.loads(write(self.received)):
                    return True
        return False


def changes_between(sent: Any, received: Any) -> Iterable[Change]:
    """Return the innermost values that differ. Computed and excluded fields don't count."""
    if are_equal(sent, received):
        return ()
    is_generic = bool(getattr(type(sent), "__parameters__", ()))  # only its handler knows the type arguments
    return _changes(Change([], sent, received, None), may_lose_fields=is_generic)


def _changes(pair: Change, *, may_lose_fields: bool) -> Iterator[Change]:
    steps, sent, received, field, _ = pair
    kind: type = type(sent)
    other: type = type(received)
    if _has_fields(kind) and _has_fields(other):
        may_lose_fields |= has_own_dump(kind)
        if other is not kind and not _can_stand_for(sent, received, may_lose_fields=may_lose_fields):
            yield pair._replace(is_of_class=True)
            return
        parts = _unequal_fields(pair)
    elif (items := _paired_items(sent, received)) is not None:
        parts = (Change([*steps, step], old, new, field) for step, old, new in items if not are_equal(old, new))
    else:
        yield pair
        return
    for part in parts:
        yield from _changes(part, may_lose_fields=may_lose_fields)


def _can_stand_for(sent: Any, received: Any, *, may_lose_fields: bool) -> bool:
    """Whether a model was read as its own class, or as a base that has all of its fields."""
    generic = getattr(received, "__pydantic_generic_metadata__", {})
    if not isinstance(sent, generic.get("origin") or type(received)):
        return False
    return may_lose_fields or _written_fields(sent).keys() <= _all_fields(received).keys() | _extras(received).keys()


def _unequal_fields(pair: Change) -> Iterator[Change]:
    sent = _written_fields(pair.sent) | _extras(pair.sent)
    kind: type = type(pair.sent)
    if pair.field is None and has_own_dump(kind):  # pydantic doesn't call that of a nested model
        sent = _kept_by_own_dump(pair.sent, sent)
    received = _all_fields(pair.received) | _extras(pair.received)
    is_validated = hasattr(pair.sent, "__pydantic_serializer__") and hasattr(pair.received, "__pydantic_serializer__")
    for name, value in sent.items():
        if name in received and not are_equal(value, received[name]):
            field = _Field(name, pair.sent, pair.received) if is_validated else pair.field
            steps = pair.steps if _is_root(pair.sent) else [*pair.steps, name]
            yield Change(steps, value, received[name], field)


def _paired_items(sent: Any, received: Any) -> Iterable[tuple[str | int, Any, Any]] | None:
    """Pair the items of two collections of the same kind and size. A dict's key counts as an item if it has changed."""
    if isinstance(sent, Mapping) and isinstance(received, Mapping) and len(sent) == len(received):
        if sent.keys() == received.keys():
            return ((str(key), sent[key], received[key]) for key in sent)
        entries = zip(sent.items(), received.items(), strict=True)
        return ((str(one[0]), one[side], other[side]) for one, other in entries for side in (0, 1))
    sequences = (list, tuple, deque)
    if isinstance(sent, sequences) and isinstance(received, sequences) and len(sent) == len(received):
        return zip(range(len(sent)), sent, received, strict=True)
    return None


@lru_cache
def _has_fields(kind: type) -> bool:
    return hasattr(kind, "__pydantic_fields__") or is_dataclass(kind)


def _all_fields(model: Any) -> dict[str, Any]:
    if not hasattr(model, "__pydantic_fields_set__"):
        return {field.name: getattr(model, field.name, None) for field in fields(model)}
    values = vars(model)  # `getattr` warns of a deprecated field
    return {name: values.get(name) for name in type(model).__pydantic_fields__}


def _written_fields(model: Any) -> dict[str, Any]:
    values = _all_fields(model)
    for name, declared in getattr(type(model), "__pydantic_fields__", {}).items():
        if name in values and (declared.exclude or (declared.exclude_if and declared.exclude_if(values[name]))):
            del values[name]
    return values


def _kept_by_own_dump(model: Any, values: dict[str, Any]) -> dict[str, Any]:
    dumped = model.model_dump(mode="json", by_alias=True)
    aliases = {name: declared.serialization_alias for name, declared in type(model).__pydantic_fields__.items()}
    return {name: value for name, value in values.items() if name in dumped or aliases.get(name) in dumped}


def _extras(model: object) -> dict[str, Any]:
    return getattr(model, "__pydantic_extra__", None) or {}


def _is_root(model: object) -> bool:
    return getattr(model, "__pydantic_root_model__", False)


def are_equal(first: object, second: object) -> bool:
    try:
        return bool(first == second)
    except ValueError, RecursionError:  # NumPy's arrays have no truth value, and a model can know its parent
        return False
