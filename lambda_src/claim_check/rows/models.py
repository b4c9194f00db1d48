"""What the reader needs to know about a model, and how it learns that from a dataclass."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, get_type_hints

from claim_check.errors import InvalidPayload, InvalidSetting
from claim_check.rows.field_types import FieldType, container_type, scalar_type, unwrap
from claim_check.rows.names import match_key
from claim_check.rows.notations import Notation
from claim_check.rows.rejects import InvalidRow


class Field(NamedTuple):
    """A field of a model.

    Attributes:
        name: The key under which the model takes its value.
        aliases: Other names that its column can have.
        attribute: Where an instance has its value.
        declared_type: For a number or a date that the model parses itself, the type that it ends up with.
        takes_timestamps: Whether the model itself turns a JSON number into a date or a time.
    """

    name: str
    type: FieldType
    required: bool
    nullable: bool
    aliases: tuple[str, ...] = ()
    attribute: str = ""
    declared_type: FieldType | None = None
    takes_timestamps: bool = False

    @property
    def raw_notation(self) -> Notation | None:
        """The notation of a field that the model parses itself."""
        return self.declared_type.notation if self.declared_type else None


class Model:
    """A dataclass or a pydantic model.

    Attributes:
        required: The names of the fields without a default.
        create: Makes an instance from values by field name, or raises `InvalidRow`.
        sees_extras: Whether ``create`` also gets the columns that match no field.
    """

    def __init__(
        self, fields: Sequence[Field], create: Callable[[dict[str, Any]], Any], *, sees_extras: bool = False
    ) -> None:
        self.fields = fields
        self.required = [field.name for field in fields if field.required]
        self.create = create
        self.sees_extras = sees_extras
        self._by_name = {field.name: field for field in fields}
        self._by_match_key = {match_key(alias): field for field in fields for alias in field.aliases}
        self._by_match_key |= {match_key(field.name): field for field in fields}

    def field_for(self, column: str) -> Field | None:
        """The field that a column fills."""
        return self._by_name.get(column) or self._by_match_key.get(match_key(column))


def dataclass_model(model: type) -> Model:
    """Describe a plain dataclass. It never involves pydantic, so it behaves the same with and without it."""
    try:
        annotations = get_type_hints(model, include_extras=True)
    except NameError as error:
        raise InvalidSetting(
            f"rows(): {model.__name__} has an annotation that cannot be resolved: {error}. "
            "Fix: define or import that type at the top level of the module"
        ) from error
    parameters = inspect.signature(model).parameters.values()
    fields = [_field(model, parameter, annotations.get(parameter.name, Any)) for parameter in parameters]

    def create(values: dict[str, Any]) -> object:
        try:
            return model(**values)
        except (ValueError, AssertionError) as error:
            raise InvalidRow(validator_reason(error)) from error

    return Model(fields, create)


def validator_reason(error: BaseException) -> str:
    """Only the text of `InvalidPayload` is known to contain no values."""
    if isinstance(error, InvalidPayload):
        return str(error)
    return f"a validator raised {type(error).__name__} (raise InvalidPayload to give your own reason)"


def _field(model: type, parameter: inspect.Parameter, declared: object) -> Field:
    annotation = unwrap(declared.type if isinstance(declared, dataclasses.InitVar) else declared)
    field_type = scalar_type(annotation.base) or container_type(annotation.base)
    packages = {type(part).__module__.partition(".")[0] for part in (*annotation.metadata, parameter.default)}
    if field_type is None or packages & {"pydantic", "annotated_types"}:
        raise InvalidSetting(
            f"rows(): the type or constraints of {model.__name__}.{parameter.name} need pydantic. Fix: use a pydantic "
            "model, or str, int, float, Decimal, bool, date, datetime, time, UUID, an Enum, or a Literal"
        )
    required = parameter.default is inspect.Parameter.empty
    return Field(parameter.name, field_type, required=required, nullable=annotation.nullable)
