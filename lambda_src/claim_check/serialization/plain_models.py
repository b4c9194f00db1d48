"""Recognizes a pydantic model that can't change when it's read back, so that a large one needn't be.

Everything that's safe is listed, so whatever a new release of pydantic adds is read back. A constraint is safe: it can
only make reading fail, and a model that can't read its own JSON is sent anyway. So is an untyped value, which is read
as exactly the JSON that was written.
"""

from functools import lru_cache
from typing import Any, Final

from claim_check.serialization.model_schemas import Schema, inner_schemas
from claim_check.serialization.model_subclasses import instances_in
from claim_check.serialization.models import has_own_dump

_SAFE_TYPES: Final = frozenset(
    {"none", "bool", "int", "float", "decimal", "str", "literal", "enum", "uuid", "date", "time", "datetime"}
    | {"list", "tuple", "dict", "nullable", "default", "model", "model-fields", "model-field"}
    | {"any", "definitions", "definition-ref"}
)
_SAFE_KEYS: Final = frozenset(
    {"type", "ref", "schema_ref", "definitions", "metadata", "cls", "config", "model_name", "generic_origin", "frozen"}
    | {"schema", "fields", "items_schema", "variadic_item_index", "keys_schema", "values_schema", "root_model"}
    | {"validation_alias", "serialization_alias", "default", "default_factory", "default_factory_takes_data"}
    | {"validate_default", "expected", "members", "sub_type", "version", "microseconds_precision", "tz_constraint"}
    | {"strict", "ge", "gt", "le", "lt", "multiple_of", "min_length", "max_length", "pattern", "allow_inf_nan"}
    | {"max_digits", "decimal_places"}
)
_SAFE_SETTINGS: Final = frozenset(
    {"title", "strict", "from_attributes", "validate_default", "validate_by_name", "serialize_by_alias"}
    | {"hide_input_in_errors", "str_min_length", "str_max_length", "allow_inf_nan"}
)
_SAFE_VALUES: Final = (
    ("validate_by_alias", True),
    ("extra_fields_behavior", "forbid"),
    ("extra_fields_behavior", "ignore"),
)


def is_plain(model: Any) -> bool:
    """Whether a model has only plain fields, and each model in it is of the only class that its field declares."""
    kind: type = type(model)
    if not _has_plain_fields(kind):
        return False
    return all(found.declared.classes.keys() == {found.kind} for found in instances_in(model))


@lru_cache
def _has_plain_fields(kind: Any) -> bool:
    if not hasattr(kind, "model_fields") or not hasattr(kind, "__pydantic_core_schema__") or has_own_dump(kind):
        return False
    pending: list[Schema] = [kind.__pydantic_core_schema__]
    while pending:
        schema = pending.pop()
        if not (_is_safe(schema) and _has_safe_settings(schema) and _reads_the_written_keys(schema)):
            return False
        pending += [*inner_schemas(schema), *schema.get("definitions", ())]
    return True


def _is_safe(schema: Schema) -> bool:
    """Whether a schema has no validator, serializer, hook, or union of its own."""
    if schema["type"] not in _SAFE_TYPES:
        return False
    if schema["type"] == "dict" and not _has_safe_keys(schema):
        return False
    return all(key in _SAFE_KEYS or not value for key, value in schema.items())


def _has_safe_keys(schema: Schema) -> bool:
    keys = schema.get("keys_schema")
    return keys == {"type": "str"} or keys == schema.get("values_schema") == {"type": "any"}


def _has_safe_settings(schema: Schema) -> bool:
    return all(
        name in _SAFE_SETTINGS or (name, value) in _SAFE_VALUES for name, value in schema.get("config", {}).items()
    )


def _reads_the_written_keys(schema: Schema) -> bool:
    fields = schema.get("fields", {})
    written = [field.get("serialization_alias", name) for name, field in fields.items()]
    read = [field.get("validation_alias", name) for name, field in fields.items()]
    return written == read and len(set(written)) == len(written)
