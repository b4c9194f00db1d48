"""Turns the values of a row into an instance of the model."""

from __future__ import annotations

from collections.abc import Container
from functools import lru_cache
from typing import Any, Final, TypeAlias

from claim_check.rows.conventions import ColumnEvidence
from claim_check.rows.field_types import ANY, STRING
from claim_check.rows.models import Field, Model
from claim_check.rows.notations import CONVENTION_PAIRS, is_ambiguous
from claim_check.rows.rejects import InvalidRow

_CACHED_COLUMNS: Final = 1024

_CellReadings: TypeAlias = dict[str, tuple[str, dict[str, Any]]]
"""By field name, each number or date of a row: its cell, and its value under each convention."""


class InstanceBuilder:
    """Builds the instances of one file, whose other rows decide what an ambiguous cell means."""

    def __init__(self, model: Model, usual_for_numbers: str | None, *, is_json: bool) -> None:
        self._model = model
        self._usual_for_numbers = usual_for_numbers
        self._is_json = is_json
        self._field_for = lru_cache(_CACHED_COLUMNS)(model.field_for)
        self._required = [field.name for field in model.fields if field.required]
        self._conventions: dict[str, str] = {}
        self._evidence = self._no_evidence()

    def check(self, line: int, row: dict[str, Any]) -> None:
        """Count a row as evidence if it fits the model, under any convention that is still open; else `InvalidRow`."""
        errors = []
        for assumed in CONVENTION_PAIRS:
            cells: _CellReadings = {}
            try:
                self._build(row, assumed, cells)
            except InvalidRow as error:
                if not any(is_ambiguous(cells[name][1]) for name in cells.keys() - self._conventions.keys()):
                    raise
                errors.append(error)
            else:
                for name, (cell, readings) in cells.items():
                    self._evidence[name].add(line, cell, readings)
                return
        raise errors[0]

    def settle_conventions(self) -> bool:
        """Decide from the checked rows, and return whether they must be checked again under that decision.

        Raises:
            InvalidPayload: A column is ambiguous. Rejecting its rows would drop data that is valid.
        """
        decided = {
            name: convention
            for name, evidence in self._evidence.items()
            if (convention := evidence.convention(self._usual_for_numbers, is_json=self._is_json))
        }
        is_new = not decided.items() <= self._conventions.items()
        self._conventions |= decided
        self._evidence = self._no_evidence()
        return is_new

    def build(self, row: dict[str, Any]) -> tuple[Any, str]:
        """The instance for a row, and how its ambiguous cells were read, once that is settled; else `InvalidRow`."""
        cells: _CellReadings = {}
        instance = self._build(row, CONVENTION_PAIRS[0], cells)
        if not self._conventions:
            return instance, ""
        return instance, "".join(
            f"{readings[self._conventions[name]]};"
            for name, (_, readings) in cells.items()
            if name in self._conventions and is_ambiguous(readings)
        )

    def _no_evidence(self) -> dict[str, ColumnEvidence]:
        fields = self._model.fields
        return {field.name: ColumnEvidence(field.name, field.type.notation) for field in fields if field.type.notation}

    def _build(self, row: dict[str, Any], assumed: Container[str], cells: _CellReadings) -> object:
        values = {}
        for column, value in row.items():
            field = self._field_for(column)
            if field is None:
                if self._model.sees_extras:
                    values[column] = value
            elif field.name in values:
                raise InvalidRow(f"has column {field.name!r} twice")
            elif not self._is_empty(field, value):
                values[field.name] = self._convert(field, value, assumed, cells)
            elif field.required or (field.nullable and value is None):  # otherwise the default applies
                values[field.name] = _empty_value(field, value)
        for name in self._required:
            if name not in values:
                raise InvalidRow(f"column {name!r} is missing")
        return self._model.create(values)

    def _is_empty(self, field: Field, value: object) -> bool:
        if value == "":
            return not (self._is_json and field.type in {STRING, ANY})  # JSON has null to say "no value"
        return value is None

    def _convert(self, field: Field, value: object, assumed: Container[str], cells: _CellReadings) -> object:
        notation = field.type.notation
        try:
            if notation is not None and isinstance(value, str):
                readings = notation.readings(value.strip())
                cells[field.name] = (value, readings)
                value = self._choose(field, readings, assumed)
            return field.type.convert(value)
        except ValueError:
            raise InvalidRow(f"column {field.name!r} is not {field.type.description}") from None

    def _choose(self, field: Field, readings: dict[str, Any], assumed: Container[str]) -> object:
        first, *others = readings  # ValueError if there is none
        if not others:
            return readings[first]
        return readings[self._conventions.get(field.name) or (first if first in assumed else others[0])]


def _empty_value(field: Field, value: object) -> str | None:
    if field.nullable:
        return None
    if value == "" and field.type in {STRING, ANY}:
        return ""
    raise InvalidRow(f"column {field.name!r} is empty")
