"""Converts between the library's row classes and the column values of their tables."""

from collections.abc import Sequence
from dataclasses import fields
from datetime import UTC, datetime
from functools import cache
from operator import attrgetter
from typing import Any, get_type_hints

lazy from claim_check.stub_types import DataclassInstance


@cache
def columns(kind: type[DataclassInstance]) -> tuple[str, ...]:
    """Return the column names for a row class. They match its fields, except that ``ttl`` is ``expires_at``."""
    return tuple("expires_at" if field.name == "ttl" else field.name for field in fields(kind))


def to_time(seconds: float) -> datetime | None:
    return datetime.fromtimestamp(seconds, UTC) if seconds else None


def to_values(row: DataclassInstance, **changed: object) -> dict[str, Any]:
    """Convert a row to column values, with ``changed`` as overrides. Times become datetimes, or None if they are 0."""
    values = dict(zip(columns(type(row)), _attributes(type(row))(row), strict=True))
    for name in time_columns(type(row)):
        values[name] = to_time(values[name])
    return values | changed


def from_values[Row: DataclassInstance](kind: type[Row], values: Sequence[Any], **changed: object) -> Row:
    named = dict(zip(columns(kind), values, strict=True))
    for name in time_columns(kind):
        named[name] = named[name].timestamp() if named[name] else 0.0
    named["ttl"] = int(named.pop("expires_at"))
    return kind(**(named | changed))


@cache
def _attributes(kind: type[DataclassInstance]) -> attrgetter[tuple[Any, ...]]:
    return attrgetter(*(field.name for field in fields(kind)))


@cache
def time_columns(kind: type[DataclassInstance]) -> tuple[str, ...]:
    types = get_type_hints(kind)
    return tuple(
        name
        for name, field in zip(columns(kind), fields(kind), strict=True)
        if name == "expires_at" or types[field.name] is float
    )
