"""Finds the sets in a pydantic model, which it would write as lists in an order that differs between processes.

Searching every value would take several times as long as writing it. So each class's schema decides once which of its
fields can hold a set that pydantic writes by itself, and most classes have none.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any, Final

type _Schema = Mapping[str, Any]
type _Path = list[str | int]

_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_OPEN_TYPES: Final = frozenset({"set", "frozenset", "any"})
_TYPES_WITH_FIELDS: Final = frozenset({"model-fields", "dataclass-args", "typed-dict"})
_PARTS: Final = ("schema", "items_schema", "values_schema", "return_schema", "lax_schema", "json_schema", "steps")
"""The keys under which a schema has one inner schema, or a list of them."""


def path_to_set(value: Any) -> _Path | None:
    """Return the steps to the first set with several elements that pydantic would write, or None if there's none."""
    if isinstance(value, set | frozenset) and len(value) > 1:
        return []
    for step, member in _members(value):
        if type(member) not in _SCALARS and (path := path_to_set(member)) is not None:
            return [step if isinstance(step, int) else str(step), *path]
    return None


def _members(value: Any) -> Iterable[tuple[object, object]]:
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, list | tuple | set | frozenset | deque):
        return enumerate(value)
    kind: type = type(value)
    if hasattr(kind, "__pydantic_serializer__"):
        names = _names_to_search(kind)
        if names is None:
            return ()
        extras = getattr(value, "__pydantic_extra__", None) or {}
        return [*((name, getattr(value, name, None)) for name in names), *extras.items()]
    if is_dataclass(kind):
        return [(field.name, getattr(value, field.name, None)) for field in fields(kind)]
    return value.items() if isinstance(value, Mapping) else ()


@lru_cache
def _names_to_search(kind: Any) -> tuple[str, ...] | None:
    """Return the fields of a pydantic class that can hold a set, or None if the class has its own serializer."""
    schema: _Schema = kind.__pydantic_core_schema__
    definitions = {definition["ref"]: definition for definition in schema.get("definitions", ())}
    while schema["type"] not in _TYPES_WITH_FIELDS and not _has_own_serializer(schema):
        if schema.get("root_model"):
            return ("root",) if _can_hold_set(schema["schema"], definitions) else ()
        inner = definitions.get(schema.get("schema_ref")) or schema.get("schema")
        if inner is None:
            return None
        schema = inner
    if _has_own_serializer(schema):
        return None
    return tuple(name for name, field in _fields_of(schema).items() if _can_hold_set(field, definitions))


def _can_hold_set(field: _Schema, definitions: Mapping[str, _Schema]) -> bool:
    unvisited = dict(definitions)
    pending = [field]
    while pending:
        schema = pending.pop()
        if schema.get("serialization_exclude") or _has_own_serializer(schema):
            continue
        allows_extras = schema.get("config", {}).get("extra_fields_behavior") == "allow"
        if schema["type"] in _OPEN_TYPES or allows_extras:
            return True
        if definition := unvisited.pop(schema.get("schema_ref", ""), None):
            pending.append(definition)
        pending += _inner_schemas(schema)
    return False


def _has_own_serializer(schema: _Schema) -> bool:
    """Whether the application writes this value itself. pydantic also adds serializers, such as for ``Sequence``."""
    function = schema.get("serialization", {}).get("function")
    if function is None:
        return False
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return module.partition(".")[0] != "pydantic"


def _fields_of(schema: _Schema) -> dict[str, _Schema]:
    declared = schema["fields"] if schema["type"] in _TYPES_WITH_FIELDS else {}
    if isinstance(declared, list):  # those of a dataclass
        declared = {field["name"]: field for field in declared}
    return {**declared, **{field["property_name"]: field for field in schema.get("computed_fields", ())}}


def _inner_schemas(schema: _Schema) -> list[_Schema]:
    inner = list(_fields_of(schema).values())
    for part in filter(None, map(schema.get, _PARTS)):
        inner += part if isinstance(part, list) else [part]
    choices = schema.get("choices", ())
    for choice in choices.values() if isinstance(choices, dict) else choices:
        inner.append(choice[0] if isinstance(choice, tuple) else choice)  # a tuple adds a label
    return inner
