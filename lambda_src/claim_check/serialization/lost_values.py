"""Rejects a JSON document if pydantic has parsed it without an error, but has lost one of its values.

A quick search of the text shows whether a loss is possible. Only then is the parsed result examined.
"""

import dataclasses
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from pydantic_core import PydanticSerializationError, to_jsonable_python

from claim_check.errors import InvalidEvent, InvalidPayload
from claim_check.serialization.json_encoding import encode_json
from claim_check.serialization.model_schemas import SCALARS, Schema
from claim_check.serialization.nested import (
    ModelField,
    attributes_of,
    comparable,
    fields_of,
    is_generated,
    leaves_of,
    schemas_in,
    value_at,
)

_UNREAD_KEY: Final = (
    "payload: {model}.{name} would get its default, because the model writes the key {written!r} but reads {read!r}. "
    "Fix: give the field validation_alias=AliasChoices({read!r}, {written!r}), with any AliasPath in place of its key. "
    "If that key means something else in the payload, give the field another name or serialization_alias"
)
_NOT_IN_INIT: Final = (
    "payload: has a value for {model}.{name}, which would get its default instead, because it has init=False. Fix: "
    "replace init=False with kw_only=True"
)
_GENERATED: Final = (
    "payload: has a value for {model}.{name}, which the class replaces with a new one on every attempt. Fix: replace "
    "init=False with kw_only=True, and generate the value with a default_factory instead of __post_init__"
)
_MASKED: Final = (
    "payload: has asterisks in place of a secret, which pydantic masked when the event was published. Fix: give the "
    "publisher's field a field_serializer that returns value.get_secret_value(), and publish with sensitive=True. If "
    "you don't need the secret, declare the handler's field as str"
)
_ROUNDED: Final = (
    "payload: has a large integer with a decimal point or an exponent, which pydantic would round. Fix: send it as "
    "digits only, or declare its field as Decimal"
)
_MASK: Final = "**********"

_POINT_OF_LARGE_FLOAT: Final = re.compile(r"\.(?:(?<=\d{16}\.)|\d++[eE]\+?1)", re.ASCII)
"""Starts with a literal, so it's much faster to search for than `_LARGE_FLOAT`."""

_LARGE_FLOAT: Final = re.compile(r"(?<![\w.])(?:\d{16,30}\.\d+|\d{1,30}(?:\.\d+)?[eE]\+?\d\d?)(?![\w.])", re.ASCII)


def require_exact_integers(result: object, document: str) -> None:
    """Raise `InvalidPayload` if an integer in the result comes from a float that lacks some of its digits."""
    if "." not in document or not _POINT_OF_LARGE_FLOAT.search(document):
        return
    numbers = (match[0] for match in _LARGE_FLOAT.finditer(document))
    rounded = {int(float(number)) for number in numbers if float(number) != Decimal(number) > 2**53}
    if rounded and any(type(leaf) is int and abs(leaf) in rounded for leaf in leaves_of(result)):
        raise InvalidPayload(_ROUNDED)


class Replaced(NamedTuple):
    """A field with ``init=False`` whose class has given it another value than the document's."""

    model: str
    name: str
    value: str


def require_derived(first: list[Replaced], second: list[Replaced]) -> None:
    """Raise `InvalidPayload` unless two parses agree. A derived value may differ from the sender's, as by rounding."""
    for field, again in zip_longest(first, second):
        if field != again:
            raise InvalidPayload(_GENERATED.format(**(field or again)._asdict()))


class LostValues:
    """Finds the values that a model writes when it's published, but can't read back."""

    def __init__(self, schema: Schema) -> None:
        self._fields = {
            part["cls"]: [field for field in fields_of(part, config) if field.is_written]
            for part, config in schemas_in(schema)
            if part["type"] in {"model", "dataclass"}
        }
        self._unread = {model: _unread(model, fields) for model, fields in self._fields.items()}
        keys = {field.written_key for fields in self._unread.values() for field in fields}
        spellings = {json.dumps(key, ensure_ascii=is_escaped) for key in keys for is_escaped in (False, True)}
        self._unread_key = re.compile(rf"(?:{'|'.join(map(re.escape, spellings))})\s*:") if keys else None

    def check(self, result: object, document: str) -> list[Replaced]:
        """Raise `InvalidPayload` if the result has a masked secret, or a default in place of the document's value.

        Return the values that a class has replaced itself. Only a second parse shows whether it generates them.
        """
        if "*" in document and f'"{_MASK}"' in document and any(map(_is_masked, leaves_of(result))):
            raise InvalidPayload(_MASKED)
        if self._unread_key and self._unread_key.search(document):
            return list(self._replaced_in(result, json.loads(document)))
        return []

    def _replaced_in(self, value: Any, source: Any) -> Iterator[Replaced]:
        if isinstance(source, dict):
            for field in self._unread.get(type(value), ()):
                if not _differs(field, value, source):
                    continue
                model = type(value).__name__
                if self._has_lost_to_default(field, value, source):
                    names = {"model": model, "name": field.name, "written": field.written_key}
                    if not field.paths:
                        raise InvalidPayload(_NOT_IN_INIT.format(**names))
                    raise InvalidPayload(_UNREAD_KEY.format(**names, read=field.paths[0][0]))
                if not field.paths:
                    yield Replaced(model, field.name, comparable(value, field.name))
        if isinstance(source, dict | list):
            for part, its_source in self._parts(value, source):
                yield from self._replaced_in(part, its_source)

    def _has_lost_to_default(self, field: ModelField, value: Any, source: dict[str, Any]) -> bool:
        if not field.has_default:
            return False
        # Another producer may use a field's name for something else, but this model would have written every key.
        is_meant = field.is_renamed or all(other.written_key in source for other in self._fields[type(value)])
        if field.paths:
            return is_meant
        factory = field.schema.get("default_factory")
        if factory is not None and is_generated(type(value), factory):
            return True
        default = factory() if factory else field.schema["default"]
        return is_meant and getattr(value, field.name) == default  # or __post_init__ set it

    def _parts(self, value: Any, source: Any) -> Iterator[tuple[object, object]]:
        """Pair each part of a parsed value with the part of the document that it came from."""
        if getattr(type(value), "__pydantic_root_model__", False):
            yield value.root, source
        elif isinstance(source, dict) and SCALARS.issuperset(map(type, source.values())):
            return  # it has no objects inside
        elif attributes := attributes_of(value):
            for field in self._fields.get(type(value), ()):
                sources = (value_at(path, source) for path in field.paths)
                yield attributes.get(field.name), next(filter(None, sources), None)
        elif isinstance(value, Mapping) and isinstance(source, dict):
            if value.keys() <= source.keys():
                yield from ((part, source[key]) for key, part in value.items())
            elif len(value) == len(source):  # the keys were converted
                yield from zip(value.values(), source.values(), strict=True)
        elif isinstance(value, list | tuple) and isinstance(source, list) and len(value) == len(source):
            yield from zip(value, source, strict=True)


def _differs(field: ModelField, value: Any, source: dict[str, Any]) -> bool:
    """Return whether a JSON object has another value for a field, under a key that the model only writes."""
    if field.written_key not in source or any(path[0] in source for path in field.paths):
        return False
    if field.name in getattr(value, "__pydantic_fields_set__", ()):  # by a validator
        return False
    return not _is_written_as(getattr(value, field.name, None), source[field.written_key])


def _is_written_as(value: object, written: object) -> bool:
    """Return whether a JSON value is what pydantic or this library writes for a value. They differ, as for UTC."""
    if type(value) in SCALARS:  # this only saves time
        return value == written
    with suppress(ValueError, PydanticSerializationError):  # such as for binary bytes, or a reference to a parent
        if to_jsonable_python(value, serialize_unknown=True) == written:
            return True
    try:
        return bool(json.loads(encode_json(value)) == written)
    except InvalidEvent:
        return False


def _is_masked(value: Any) -> bool:
    return hasattr(type(value), "get_secret_value") and value.get_secret_value() in (_MASK, _MASK.encode())


def _unread(model: type, fields: list[ModelField]) -> list[ModelField]:
    read_keys = {path[0] for field in fields for path in field.paths}
    declared = dataclasses.fields(model) if dataclasses.is_dataclass(model) else ()
    outside_schema = [
        ModelField(field.name, field.name, is_written=True, paths=[], schema={"type": "any"})
        for field in declared
        if not field.init and field.default is field.default_factory is dataclasses.MISSING
    ]
    unread = [field for field in fields if field.has_default] + outside_schema
    return [field for field in unread if field.written_key not in read_keys]
