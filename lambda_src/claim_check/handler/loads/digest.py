"""Encodes a load's items as bytes, from which the load's digest is computed.

Inbox rows store that digest, so the encoding of a value must never change: it is compact JSON with sorted keys.
"""

import json
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, time, timedelta
from decimal import Decimal
from fractions import Fraction
from hashlib import sha256
from pathlib import PurePath
from typing import Any, Final, NamedTuple

from claim_check.errors import InvalidSetting
from claim_check.serialization.values import UnsupportedValue, simplified

_PRINTED_TYPES: Final = (Decimal, Fraction, complex, timedelta, PurePath)
_PRINTED_MODULES: Final = ("ipaddress", "pandas", "pydantic", "pydantic_core")
"""Types, and packages of types, that are encoded with ``str``, such as IP addresses, URLs, and pandas' ``NA``."""


class Encoded(NamedTuple):
    """The result of `encode`.

    Attributes:
        text: The encoded items, each followed by a comma.
        count: The number of items that were encoded.
        error: Why the next item couldn't be encoded, or None if all items were encoded.
    """

    text: bytes
    count: int  # type: ignore[assignment]  # shadows tuple.count
    error: InvalidSetting | None = None


def encode(items: list[Any]) -> Encoded:
    """Encode items. Encoding a list gives the same bytes as encoding its parts and concatenating them."""
    try:
        return Encoded(_encoder.encode(items)[1:-1].encode() + b",", len(items))
    except TypeError, ValueError, RecursionError, UnsupportedValue:
        return _encode_each(items)


def _encode_each(items: list[Any]) -> Encoded:
    text = b""
    for count, item in enumerate(items):
        try:
            text += _text_of(item).encode() + b","
        except ValueError, RecursionError:
            return Encoded(text, count, _unsupported("contains itself, or is too large"))
        except UnsupportedValue as error:
            return Encoded(text, count, _unsupported(error.problem))
    return Encoded(text, len(items))


def _unsupported(problem: str) -> InvalidSetting:
    return InvalidSetting(
        f"the item or a value in it {problem}, so tx.load() cannot recognize it after an interruption. "
        "Fix: pass strings, numbers, dates, lists, dicts, dataclasses or pydantic models"
    )


def _text_of(value: object) -> str:
    try:
        return _encoder.encode(value)
    except TypeError:  # some dict keys aren't valid in JSON, or can't be sorted
        return _encoder.encode(_with_text_keys(value))


def _with_text_keys(value: object) -> object:
    if isinstance(value, dict):
        return {_text_of(key): _with_text_keys(member) for key, member in value.items()}
    if isinstance(value, list | tuple):
        return [_with_text_keys(member) for member in value]
    if isinstance(value, str | int | float | None):
        return value
    return _with_text_keys(_plain(value))


def _plain(value: Any) -> object:  # noqa: C901, PLR0911 - one return for each kind of value
    """Convert a value to a form that JSON can encode, and that is the same in every process."""
    if isinstance(value, _PRINTED_TYPES):
        return str(value)
    if isinstance(value, date | time):  # includes pandas' NaT
        return value.isoformat()
    if hasattr(value, "to_csv"):  # a pandas Series or DataFrame
        value = value.to_csv().encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return sha256(value).hexdigest()
    if isinstance(value, AbstractSet):
        return sorted(map(_text_of, value))
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Sequence | deque):
        return list(value)
    if isinstance(value, Iterator):
        raise UnsupportedValue("is an iterator, such as a group of groupby without list()", fix="")
    try:
        return simplified(value, is_stored=False)
    except UnsupportedValue:
        if type(value).__module__.partition(".")[0] in _PRINTED_MODULES:
            return str(value)
        raise


_encoder: Final = json.JSONEncoder(sort_keys=True, separators=(",", ":"), default=_plain, check_circular=False)
