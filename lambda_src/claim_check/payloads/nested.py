"""Walks through parsed values and pydantic's core schemas, without importing pydantic."""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

Schema: TypeAlias = Mapping[str, Any]

NOT_FOR_PARSING: Final = frozenset(
    {"computed_fields", "config", "custom_error_context", "default", "expected", "members", "metadata", "serialization"}
)
"""The keys of a core schema that hold the application's data, or that only affect serialization."""

_SCALARS: Final = frozenset({str, int, float, bool, type(None)})


def schemas_in(part: object, config: Schema | None = None) -> Iterator[tuple[Schema, Schema]]:
    """Yield each part of a core schema, with the configuration of the class that it belongs to."""
    if isinstance(part, Mapping) and isinstance(part.get("type"), str):
        config = part.get("config", config)
        yield part, config or {}
        part = [value for key, value in part.items() if key not in NOT_FOR_PARSING]
    elif isinstance(part, Mapping):  # fields or choices, by name
        part = list(part.values())
    if isinstance(part, list | tuple):
        for element in part:
            yield from schemas_in(element, config)


def fields_in(schema: Schema) -> Mapping[str, Schema]:
    if schema["type"] == "dataclass-args":
        return {field["name"]: field for field in schema["fields"]}
    return dict(schema["fields"]) if schema["type"] in {"model-fields", "typed-dict"} else {}


def attributes_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a pydantic model or a dataclass, or None for any other value."""
    if hasattr(type(value), "__pydantic_fields_set__"):
        return {**vars(value), **(value.__pydantic_extra__ or {})}
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return None


def leaves_of(value: object) -> Iterator[Any]:
    """Yield the values at any depth that are neither containers nor models. Dictionary keys are left out."""
    pending = [value]
    seen = set()  # a validator can give a model a reference to its parent
    while pending:
        value = pending.pop()
        if type(value) in _SCALARS:
            yield value
        elif isinstance(value, list | tuple | set | frozenset | deque):
            pending.extend(value)
        elif isinstance(value, Mapping):
            pending.extend(value.values())
        elif (attributes := attributes_of(value)) is None:
            yield value
        elif id(value) not in seen:
            seen.add(id(value))
            pending.extend(attributes.values())
