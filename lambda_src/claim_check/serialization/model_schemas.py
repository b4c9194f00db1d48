"""Reads the core schemas that pydantic writes its models by, without importing pydantic.

Parsing follows other parts of a schema. For those, see `nested`.
"""

from collections.abc import Mapping
from typing import Any, Final

type Schema = Mapping[str, Any]

type Steps = list[str | int]
"""The keys and list indexes that lead to a value."""

SCALARS: Final = frozenset({str, int, float, bool, type(None)})
TYPES_WITH_FIELDS: Final = frozenset({"model-fields", "dataclass-args", "typed-dict", "named-tuple"})
_PARTS: Final = ("schema", "items_schema", "values_schema", "return_schema", "lax_schema", "json_schema", "steps")
"""The keys under which a schema has one inner schema, or a list of them."""


def definitions_in(schema: Schema) -> dict[str, Schema]:
    return {definition["ref"]: definition for definition in schema.get("definitions", ())}


def allows_extras(schema: Schema) -> bool:
    return bool(schema.get("config", {}).get("extra_fields_behavior") == "allow")


def has_own_serializer(schema: Schema) -> bool:
    """Whether the application writes this value itself. pydantic also adds serializers, such as for ``Sequence``."""
    function = schema.get("serialization", {}).get("function")
    if function is None:
        return False
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return module.partition(".")[0] != "pydantic"


def fields_of(schema: Schema) -> dict[str, Schema]:
    declared = schema["fields"] if schema["type"] in TYPES_WITH_FIELDS else {}
    if isinstance(declared, list):  # those of a dataclass or a named tuple
        declared = {field["name"]: field for field in declared}
    return {**declared, **{field["property_name"]: field for field in schema.get("computed_fields", ())}}


def inner_schemas(schema: Schema) -> list[Schema]:
    inner = list(fields_of(schema).values())
    for part in filter(None, map(schema.get, _PARTS)):
        inner += part if isinstance(part, list) else [part]
    return inner + choices_of(schema)


def choices_of(schema: Schema) -> list[Schema]:
    """Return the members of a union, without their tags or labels."""
    choices = schema.get("choices", ())
    members = choices.values() if isinstance(choices, dict) else choices
    return [member[0] if isinstance(member, tuple) else member for member in members]
