"""Encodes documents as JSON payloads. The output must be deterministic, because the inbox compares payload hashes."""

import gc
import json
import math
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from itertools import chain
from typing import Final

from claim_check.errors import InvalidEvent
from claim_check.serialization.refusals import WrongContent
from claim_check.serialization.values import (
    ModelMistake,
    UnsupportedValue,
    check_unicode,
    not_finite,
    simplified,
    unordered_set,
)

_encoder: Final = partial(json.JSONEncoder, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
_ENCODER: Final = _encoder()
_GAP: Final = "\0"
"""Stands in for a `Decimal`, which `json` can't write as a number."""

_LIMIT: Final = (
    "dicts, lists, strings, finite numbers, Decimal, booleans, None, datetime, date, time, UUID, Enum, dataclasses, "
    "pydantic models, NumPy values"
)


def encode_json(document: object) -> bytes:
    """Encode a document as compact UTF-8 JSON. Raises `InvalidEvent` if it can't be encoded."""
    try:
        if hasattr(type(document), "model_dump"):
            return without_collection(_encoded_quickly, document).encode()
        return _encoded_quickly(document).encode()
    except TypeError, ValueError, RecursionError, UnsupportedValue:
        pass  # `json` can't write every kind of key or mapping, or say where a bad value is.
    try:
        return _encoded(document).encode()
    except UnsupportedValue as error:
        problem = f"{error.path or 'the document'} {error.problem}"
        fix = error.fix
        if isinstance(error, ModelMistake):
            limit = "a document that's written as declared, and the same way each time"
            raise WrongContent("payload", f"cannot be encoded as JSON: {problem}", limit=limit, fix=fix) from None
    except RecursionError:
        problem = "the document contains itself, or is nested too deeply"
        fix = "refer to such parts by ID"
    raise InvalidEvent("payload", f"cannot be encoded as JSON: {problem}", limit=_LIMIT, fix=fix)


def without_collection[*Arguments, Result](work: Callable[[*Arguments], Result], *arguments: *Arguments) -> Result:
    """Pause the garbage collector for a call that copies a model. Collections among its parts can triple the time."""
    if not gc.isenabled():
        return work(*arguments)
    try:
        gc.disable()
        return work(*arguments)
    finally:
        gc.enable()


def _encoded_quickly(document: object) -> str:
    """Return the same text as `_encoded`, using the C encoder of `json`."""
    numbers: list[str] = []

    def substitute(value: object) -> object:
        if type(value) is Decimal and value.is_finite():
            numbers.append(str(value))
            return _GAP
        kind: type = type(value)
        if _is_collection(kind):  # which it remains, even if it's also a dataclass or a model
            raise TypeError
        return simplified(value, mode="json")

    text = _encoder(default=substitute).encode(document)
    if not numbers:
        return text
    pieces = text.split(_ENCODER.encode(_GAP))
    return "".join(chain.from_iterable(zip(pieces, [*numbers, ""], strict=True)))  # fails if the data has a _GAP too


@lru_cache
def _is_collection(kind: type) -> bool:
    return issubclass(kind, Mapping | AbstractSet)


def _encoded(value: object) -> str:
    match value:
        case str():
            check_unicode(value)
            return _ENCODER.encode(value)
        case None | bool():
            return _ENCODER.encode(value)
        case int() | float() | Decimal():
            return _number(value)
        case Mapping():
            members = [_member(name, member) for name, member in value.items()]
            return f"{{{','.join(members)}}}"
        case list() | tuple():
            elements = [_encoded_at(index, element) for index, element in enumerate(value)]
            return f"[{','.join(elements)}]"
        case AbstractSet():
            raise unordered_set(fix="use sorted()")
        case bytes() | bytearray():
            raise UnsupportedValue("is of type bytes", fix="decode it, use base64, or publish it as the payload")
    return _encoded(simplified(value, mode="json"))


def _encoded_at(step: str | int, value: object) -> str:
    try:
        return _encoded(value)
    except UnsupportedValue as error:
        error.steps.insert(0, step)
        raise


def _member(key: object, value: object) -> str:
    """Encode one key and value of an object. A key that is a number, a boolean, or None is converted to a string."""
    try:
        name = _encoded(key)
    except UnsupportedValue as error:
        raise UnsupportedValue(f"has a key that {error.problem}", fix=error.fix) from None
    if name.startswith(("[", "{")):
        raise UnsupportedValue(f"has a key of type {type(key).__name__}", fix="convert the key to a string")
    if not name.startswith('"'):
        name = f'"{name}"'
    return f"{name}:{_encoded_at(name[1:-1], value)}"


def _number(value: int | float | Decimal) -> str:  # noqa: PYI041 - each type is encoded differently
    if isinstance(value, Decimal):
        if not value.is_finite():
            raise not_finite(value)
        return str(value.value if isinstance(value, Enum) else value)
    if isinstance(value, float):
        if not math.isfinite(value):
            raise not_finite(value)
        return float.__repr__(value)  # subclasses have a repr of their own
    return str(Decimal(value))  # `str` rejects more than 4,300 digits
