"""Finds the sets in a pydantic model, which it would write as lists in an order that differs between processes.

Searching every value would take several times as long as writing it. So each class's schema decides once which of its
fields can hold a set that pydantic writes by itself, and most classes have none.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import fields, is_dataclass
from functools import lru_cache, partial
from operator import methodcaller
from typing import Any, Final

from claim_check.serialization.model_schemas import (
    SCALARS,
    TYPES_WITH_FIELDS,
    Schema,
    Steps,
    allows_extras,
    definitions_in,
    fields_of,
    has_own_serializer,
    inner_schemas,
)

_OPEN_TYPES: Final = frozenset({"set", "frozenset", "any"})

type _Members = Iterable[tuple[object, object]]


def path_to_set(value: Any) -> Steps | None:
    """Return the steps to the first set with several elements that pydantic would write, or None if there's none."""
    kind: type = type(value)
    if (members_of := _search_for(kind)) is None:
        return None
    if issubclass(kind, (set, frozenset)) and len(value) > 1:
        return []
    for step, member in members_of(value):
        if type(member) not in SCALARS and (path := path_to_set(member)) is not None:
            return [step if isinstance(step, int) else str(step), *path]
    return None


@lru_cache
def _search_for(kind: type) -> Callable[[Any], _Members] | None:
    """Return a function that lists the members of a class's instances, or None if they can't hold a set."""
    if issubclass(kind, list | tuple | set | frozenset | deque):
        return enumerate
    if hasattr(kind, "__pydantic_core_schema__"):  # a URL or a secret has a serializer too, but no schema
        names = _names_to_search(kind)
        return None if names is None else partial(_attributes, names)
    if is_dataclass(kind) and not issubclass(kind, dict):
        return partial(_attributes, [field.name for field in fields(kind)])
    return methodcaller("items") if issubclass(kind, Mapping) else None


def _attributes(names: Iterable[str], model: object) -> _Members:
    extras = getattr(model, "__pydantic_extra__", None) or {}
    return [(name, getattr(model, name, None)) for name in names] + list(extras.items())


def _names_to_search(kind: Any) -> tuple[str, ...] | None:
    """Return the fields of a pydantic class that can hold a set, or None if the class has its own serializer."""
    schema: Schema = kind.__pydantic_core_schema__
    definitions = definitions_in(schema)
    while schema["type"] not in TYPES_WITH_FIELDS and not has_own_serializer(schema):
        if schema.get("root_model"):
            return ("root",) if _can_hold_set(schema["schema"], definitions) else ()
        inner = definitions.get(schema.get("schema_ref", "")) or schema.get("schema")
        if inner is None:
            return None
        schema = inner
    if has_own_serializer(schema):
        return None
    return tuple(name for name, field in fields_of(schema).items() if _can_hold_set(field, definitions))


def _can_hold_set(field: Schema, definitions: Mapping[str, Schema]) -> bool:
    unvisited = dict(definitions)
    pending = [field]
    while pending:
        schema = pending.pop()
        if schema.get("serialization_exclude") or has_own_serializer(schema):
            continue
        if schema["type"] in _OPEN_TYPES or allows_extras(schema):
            return True
        if definition := unvisited.pop(schema.get("schema_ref", ""), None):
            pending.append(definition)
        pending += inner_schemas(schema)
    return False
