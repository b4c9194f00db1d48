"""Walks through parsed values and pydantic's core schemas, without importing pydantic."""

import dataclasses
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from claim_check.serialization.model_schemas import SCALARS, Schema

NOT_FOR_PARSING: Final = frozenset(
    {
        *("computed_fields", "config", "custom_error_context", "default", "expected", "json_schema_input_schema"),
        *("members", "metadata", "serialization"),
    }
)
"""The keys of a core schema that hold the application's data, or that only affect its output."""


class ModelField(NamedTuple):
    """One field of a pydantic model or a dataclass."""

    name: str
    written_key: str
    is_written: bool
    paths: list[list[Any]]
    """Where pydantic looks for the field's value, in order. A field with ``init=False`` has none."""
    schema: Schema

    @property
    def has_default(self) -> bool:
        return bool(self.schema["type"] == "default")

    @property
    def is_renamed(self) -> bool:
        """Whether the field has an alias that's only for writing."""
        return self.written_key != self.name


def schemas_in(schema: Schema, config: Schema | None = None) -> Iterator[tuple[Schema, Schema]]:
    """Yield each part of a core schema, with the configuration of the class that it belongs to."""
    config = schema.get("config", config)
    yield schema, config or {}
    for part in parts_of(schema):
        yield from schemas_in(part, config)


def parts_of(schema: Schema) -> Iterator[Schema]:
    """Yield the schemas that are directly inside another."""
    return _schemas_among([value for key, value in schema.items() if key not in NOT_FOR_PARSING])


def _schemas_among(values: Iterable[object]) -> Iterator[Schema]:
    for value in values:
        if isinstance(value, Mapping) and isinstance(value.get("type"), str):
            yield value
        elif isinstance(value, Mapping):  # fields or choices, by name
            yield from _schemas_among(value.values())
        elif isinstance(value, list | tuple):
            yield from _schemas_among(value)


def fields_in(schema: Schema) -> Mapping[str, Schema]:
    if schema["type"] == "dataclass-args":
        return {field["name"]: field for field in schema["fields"]}
    return dict(schema["fields"]) if schema["type"] in {"model-fields", "typed-dict"} else {}


def fields_of(model: Schema, config: Schema) -> list[ModelField]:
    """Return the fields of a class, given its schema and configuration."""
    listing = (part for part, _ in schemas_in(model) if part["type"] in {"model-fields", "dataclass-args"})
    own_fields = {} if model.get("root_model") else next(map(fields_in, listing), {})
    fields = []
    for name, field in own_fields.items():
        alias = (field.get("validation_alias") if config.get("validate_by_alias", True) else None) or name
        paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
        if config.get("validate_by_name") or config.get("populate_by_name"):
            paths = [*paths, [name]]
        written = field.get("serialization_alias") or name
        if model["type"] == "dataclass" and [written] in paths:
            written = name  # this library publishes a dataclass without its aliases
        if field.get("init") is False:
            paths = []
        fields.append(ModelField(name, written, not field.get("serialization_exclude"), paths, field["schema"]))
    return fields


def value_at(path: list[Any], source: Any) -> object:
    """Return the part of a JSON value that one of a field's paths leads to, or None."""
    try:
        for step in path:
            source = source[step]
    except LookupError, TypeError:
        return None
    return source


def is_generated(kind: type, factory: Callable[[], object]) -> bool:
    """Return whether a default is made up, like an ID or a time, rather than an empty start for ``__post_init__``."""
    return not isinstance(factory, type) and (not hasattr(kind, "__post_init__") or bool(factory()))


def attributes_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a pydantic model or a dataclass, or None for any other value."""
    if hasattr(type(value), "__pydantic_fields_set__"):
        return {**vars(value), **(value.__pydantic_extra__ or {})}
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return None


def comparable(instance: object, name: str) -> str:
    """Return an attribute's ``repr`` without addresses. Neither NaN nor a plain object equals its copy."""
    return re.sub(r" at 0x\w+>", ">", repr(getattr(instance, name, None)))


def leaves_of(value: object) -> Iterator[Any]:
    """Yield the values at any depth that are neither containers nor models. Dictionary keys are left out."""
    pending = [value]
    seen = set()  # a validator can give a model a reference to its parent
    while pending:
        value = pending.pop()
        if type(value) in SCALARS:
            yield value
        elif isinstance(value, (list, tuple, set, frozenset, deque)):  # a union would be built for each value
            pending.extend(value)
        elif isinstance(value, Mapping):
            pending.extend(value.values())
        elif (attributes := attributes_of(value)) is None:
            yield value
        elif id(value) not in seen:
            seen.add(id(value))
            pending.extend(attributes.values())
