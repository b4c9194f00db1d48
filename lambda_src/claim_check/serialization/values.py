"""Converts application values, such as UUIDs and dataclasses, to plain types for JSON payloads and DynamoDB items.

pydantic and NumPy are recognized, but never imported.
"""

import re
import sys
from dataclasses import fields, is_dataclass
from datetime import date, time
from enum import Enum
from functools import lru_cache
from typing import Any, Final, Literal
from uuid import UUID

lazy from claim_check.serialization.model_sets import path_to_set
lazy from claim_check.serialization.model_subclasses import dropped_field
lazy from claim_check.serialization.unloaded_rows import unloaded_column

_TOP_NAME: Final = re.compile(r"[\w :#()%/-]{1,64}")
_NESTED_NAME: Final = re.compile(r"[A-Za-z_][\w-]{0,63}", re.ASCII)
"""The keys that an error may show. Errors are logged, and keys that don't match are probably user data."""

_SHOWN_STEPS: Final = 8


class UnsupportedValue(Exception):
    """Raised for a value that can't be stored. The ``problem`` and ``fix`` texts never contain the value.

    Attributes:
        steps: The keys and list indexes that lead to the value. As the error propagates, each enclosing container
            prepends its key or index.
    """

    def __init__(self, problem: str, *, fix: str) -> None:
        super().__init__(problem)
        self.problem = problem
        self.fix = fix
        self.steps: list[str | int] = []

    @property
    def path(self) -> str:
        return shown_path(self.steps)


class ModelMistake(UnsupportedValue):
    """Raised for a mistake in a class or a type, so a handler that catches it for each row could store nothing."""


def shown_path(steps: list[str | int]) -> str:
    """Format the path to a value, such as ``lines[2].price``. A key that may be user data is shown as ``*``."""
    path = ""
    for step in steps[:_SHOWN_STEPS]:
        if isinstance(step, int):
            path += f"[{step}]"
        else:
            shown = _NESTED_NAME if path else _TOP_NAME
            path += f".{step}" if shown.fullmatch(step) else ".*"
    if len(steps) > _SHOWN_STEPS:
        path += "..."
    return path.removeprefix(".")


def shown_name(name: str) -> str:
    """Return an attribute name for use in an error, or ``*`` if it may be user data."""
    return name if _TOP_NAME.fullmatch(name) else "*"


def simplified(value: Any, *, mode: Literal["python", "json"] = "python", is_stored: bool = True) -> Any:
    """Convert a value that isn't a string, number, or container to a simpler type. Nested values aren't converted.

    ``mode`` is passed to a pydantic model's ``model_dump``. ``is_stored`` is false if the result is only hashed, or
    searched for a key.

    Raises:
        UnsupportedValue: The value has no obvious simpler form.
    """
    kind: type = type(value)
    if (names := _field_names(kind, is_stored)) is not None:
        return {name: getattr(value, name) for name in names}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, (date, time)):
        return _checked_time(value.isoformat())
    if can_dump(kind):
        return _dumped(value, mode, is_stored=is_stored)
    numpy = sys.modules.get("numpy")
    if numpy is not None and isinstance(value, numpy.generic | numpy.ndarray):
        return _from_numpy(value)
    raise unsupported_type(value)


def unsupported_type(value: object) -> UnsupportedValue:
    return UnsupportedValue(
        f"is of type {type(value).__name__}", fix="convert it to text, a number, a list, a dict or None"
    )


def unordered_set(*, fix: str) -> UnsupportedValue:
    return ModelMistake("is a set, whose order differs between processes", fix=fix)


def not_finite(value: object) -> UnsupportedValue:
    return UnsupportedValue(
        f"is a {type(value).__name__} that is NaN or infinite", fix="use None for a missing number, or leave it out"
    )


def check_unicode(text: str) -> None:
    if text.isascii():
        return
    try:
        text.encode()
    except UnicodeEncodeError:
        raise UnsupportedValue(
            "has text with a lone surrogate, which is not Unicode", fix="use text.encode(errors='replace').decode()"
        ) from None


def _checked_time(text: str) -> str:
    if text == "NaT":
        raise UnsupportedValue("is NaT, a missing time", fix="use None for a missing time, or leave it out")
    return text


def can_dump(kind: type) -> bool:
    return callable(getattr(kind, "model_dump", None))


@lru_cache
def _field_names(kind: type, is_stored: bool) -> tuple[str, ...] | None:  # noqa: FBT001 - a keyword slows the cache
    if can_dump(kind) or not is_dataclass(kind) or issubclass(kind, (Enum, UUID, date, time)):
        return None
    if is_stored:
        _require_no_exclusions(kind)
    return tuple(field.name for field in fields(kind))


def _require_no_exclusions(dataclass: type) -> None:
    """Leaving such a field out would change the fingerprints of published events."""
    for name, field in getattr(dataclass, "__pydantic_fields__", {}).items():
        if field.exclude:
            raise ModelMistake(
                f"is a pydantic dataclass whose field {name} would be stored despite exclude=True",
                fix=f"pass TypeAdapter({dataclass.__name__}).dump_python(value) to leave it out, or "
                "dataclasses.asdict(value) to store it",
            )


def _dumped(model: Any, mode: str, *, is_stored: bool) -> object:
    if is_stored and (column := unloaded_column(model)):
        raise ModelMistake(
            "would lose {}.{}, a column that its SQLModel row hasn't loaded, as after a commit".format(*column),
            fix="while its session is open, copy the row to a model without table=True, with "
            "Copy.model_validate(row, from_attributes=True)",
        )
    try:
        dumped = model.model_dump(mode=mode, by_alias=True)
    except ValueError as error:  # its message can contain field values
        if "Circular reference detected" in str(error):
            raise UnsupportedValue(
                "contains itself, or is nested too deeply", fix="refer to such parts by ID"
            ) from None
        raise UnsupportedValue(
            f"is a {type(model).__name__} that pydantic cannot serialize ({type(error).__name__})",
            fix=f"call model_dump(mode={mode!r}) to see the cause",
        ) from None
    if mode == "json" and (path := path_to_set(model)) is not None and _dumps_a_set(model):
        unordered = unordered_set(fix="use a sorted list, or Annotated[set[...], PlainSerializer(sorted)]")
        unordered.steps = path
        raise unordered
    if is_stored and (steps := dropped_field(model, dumped, mode)):
        dropped = ModelMistake(
            "would be lost, because it belongs to a subclass of the class that its model declares",
            fix="declare a union of the subclasses, each with a Literal tag. To drop such fields on purpose, set "
            'revalidate_instances="subclass-instances" on the base class, or on the model if the base is a dataclass. '
            "That runs the base's validators again, so if one changes a value, create the base class instead",
        )
        dropped.steps = steps
        raise dropped
    return dumped


def _dumps_a_set(model: Any) -> bool:
    """Whether a set is left after pydantic has applied nested serializers, and dropped the fields of subclasses."""
    try:
        return path_to_set(model.model_dump()) is not None
    except TypeError, ValueError:  # a set of models can't become a set of dicts
        return True


def _from_numpy(value: Any) -> object:
    if value.ndim > 0:
        return list(value)
    match value.dtype.kind:
        case "b" | "i" | "u" | "U":
            return value.item()
        case "f":
            return float(str(value))  # `item` would turn the float32 19.99 into 19.989999771118164
        case "M":
            return _checked_time(str(value))
    raise unsupported_type(value)
