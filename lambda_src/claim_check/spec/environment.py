"""Converts settings to environment variables, and parses and validates them again.

Numbers, strings, and booleans (``true`` or ``false``) are written as plain text. Lists of strings are comma-separated,
and everything else is JSON.
"""

import json
from collections.abc import Collection, Mapping
from dataclasses import MISSING, asdict, dataclass, fields, is_dataclass
from functools import cache
from typing import Annotated, Any, ClassVar, Final, Literal, Self, Union, get_args, get_origin, get_type_hints

from claim_check.errors import InvalidSetting

SETTING_PREFIX: Final = "CLAIM_CHECK_"
"""The prefix of all of the library's environment variables. Handlers must not use it for their own variables."""

_RETIRED: Final[Mapping[str, str | None]] = {
    "ALLOW_UNVERIFIED": "FOREIGN",
    "COMPATIBILITY": None,
    "FOREIGN_BUCKETS": "FOREIGN",
    "FOREIGN_CONTENT_TYPE": "FOREIGN",
    "FOREIGN_EVENT_TYPE": "FOREIGN",
    "FOREIGN_PLAIN_BODIES": "FOREIGN",
    "FOREIGN_TENANT": "FOREIGN",
    "INGEST": "INGEST_NAME",
    "INGEST_DELETE": "INGEST_APPLY_DELETE",
    "INGEST_PUT": "INGEST_APPLY_PUT",
    "INGEST_RECONCILE_EVERY_SECONDS": "INGEST_EVERY_SECONDS",
    "INGEST_RECONCILE_RATE": "INGEST_RATE",
    "LEDGER_PAD": "INGEST_PAD",
    "LEDGER_TABLE": "INGEST_LEDGER_TABLE",
    "LEDGER_TTL_SECONDS": "INGEST_TOMBSTONE_SECONDS",
    "OUTBOX": "OUTBOX_NAME",
    "OUTBOX_ATTEMPTS": "OUTBOX_MAX_ATTEMPTS",
    "OUTBOX_DESTINATION_1": "OUTBOX_DESTINATIONS",
    "PIPELINE": "SERVICE",
    "RECONCILER": "RECONCILER_NAME",
    "RECONCILER_DELETE": None,
    "RECONCILER_LOOKS": None,
    "RECONCILER_PREFIX": "RECONCILER_PAYLOAD_PREFIX",
    "RECONCILER_RATE": None,
    "RECONCILER_UNCONFIRMED_SECONDS": None,
    "TRACING": None,
}
"""The variables of 0.1, and their replacements, without the prefix.

Ignoring one could misorder or delete stored data, and `erase` would miss the data of a function that has one.
"""


def reject_retired_variables(variables: Mapping[str, str]) -> None:
    """Raise `InvalidSetting` if any retired variable is set, and say what to do about each one."""
    fixes = [
        f"replace {SETTING_PREFIX}{name} with {SETTING_PREFIX}{new}" if new else f"remove {SETTING_PREFIX}{name}"
        for name, new in _RETIRED.items()
        if variables.get(SETTING_PREFIX + name, "").strip()
    ]
    if fixes:
        steps = "docs/deploy/upgrade.md#start-from-01"
        raise InvalidSetting(f"retired variables are set. Fix: follow {steps} to {', '.join(fixes)}")


@dataclass(frozen=True, slots=True)
class Range:
    minimum: float = 0
    maximum: float = float("inf")


AtLeastOne = Annotated[int, Range(1)]


class Settings:
    """The base class for settings, which are dataclasses with one environment variable per field."""

    prefix: ClassVar[str] = SETTING_PREFIX
    _fix_if_unset: ClassVar[str] = "set it yourself, or deploy with the constructs"

    @classmethod
    def from_environment(cls, variables: Mapping[str, str]) -> Self:
        """Read the settings from variables. Raise `InvalidSetting` if one is missing, malformed, or retired."""
        reject_retired_variables(variables)
        kinds = _kinds(cls)
        given = {}
        for field in fields(cls):  # type: ignore[arg-type]  # every subclass is a dataclass
            name = cls.variable(field.name)
            if text := variables.get(name, "").strip():
                given[field.name] = _parsed(kinds[field.name], text, name)
            elif field.default is MISSING and field.default_factory is MISSING:
                raise InvalidSetting(f"{name} is not set. Fix: {cls._fix_if_unset}")
        return cls(**given)

    @classmethod
    def to_environment(cls, **values: object) -> dict[str, str]:
        """Convert field values to variables, omitting None. Strings can be CDK tokens. Other names raise."""
        if unknown := values.keys() - _kinds(cls).keys():
            raise TypeError(f"{cls.__name__} has no field {', '.join(sorted(unknown))}")
        return {cls.variable(name): _written(value) for name, value in values.items() if value is not None}

    @classmethod
    def variable(cls, name: str) -> str:
        """Return the name of the environment variable for a field."""
        return f"{cls.prefix}{name.upper()}"


_type_hints = cache(get_type_hints)


def _kinds(cls: Any) -> dict[str, Any]:
    names = {field.name for field in fields(cls)} if is_dataclass(cls) else cls._fields
    return {name: kind for name, kind in _type_hints(cls, include_extras=True).items() if name in names}


def _written(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return f"{value:.15g}"
    if isinstance(value, str | int):
        return str(value)
    if (
        isinstance(value, Collection)
        and not isinstance(value, Mapping)
        and all(isinstance(word, str) for word in value)
    ):
        return ",".join(value)
    return json.dumps(value, separators=(",", ":"), default=asdict)


def _parsed(kind: Any, text: str, name: str) -> Any:
    base = _without_none(kind)
    if get_origin(base) is tuple and get_args(base)[0] is str:
        return tuple(word for part in text.split(",") if (word := part.strip()))
    value: Any = text
    if get_origin(base) in {tuple, Mapping} or is_dataclass(base):
        try:
            value = json.loads(text)
        except ValueError:
            raise InvalidSetting(f"{name} = {text!r}: must be JSON") from None
    return _checked(base, value, name)


def _checked(kind: Any, value: Any, name: str) -> Any:  # noqa: C901, PLR0911 - one rule per type
    origin, inner = get_origin(kind), get_args(kind)
    if origin is Union:
        return None if value is None else _checked(_without_none(kind), value, name)
    if origin is Annotated:
        return _number(inner[0], value, inner[1], name)
    if kind in {int, float}:
        return _number(kind, value, Range(), name)
    if kind is bool and str(value).lower() in {"true", "false"}:
        return str(value).lower() == "true"
    if origin is Literal:
        if value in inner:
            return value
        raise InvalidSetting(f"{name} = {value!r}: must be one of {', '.join(inner)}")
    if kind is str and isinstance(value, str):
        return value
    if origin is tuple and isinstance(value, list):
        elements = getattr(inner[0], "_ungrouped", list)(value)  # a type can define a compact form for long lists
        return tuple(_checked(inner[0], element, name) for element in elements)
    if origin is Mapping and isinstance(value, dict):
        return {key: _checked(inner[1], member, f"{name}: {key}") for key, member in value.items()}
    if (is_dataclass(kind) or hasattr(kind, "_fields")) and isinstance(value, dict):
        kinds = _kinds(kind)
        if value.keys() <= kinds.keys():
            try:
                return kind(**{key: _checked(kinds[key], member, f"{name}: {key}") for key, member in value.items()})
            except TypeError as error:
                raise InvalidSetting(f"{name}: {error}") from None
    raise InvalidSetting(f"{name} = {value!r}: {_EXPECTED.get(kind, 'the JSON has the wrong structure')}")


_EXPECTED: Final[Mapping[Any, str]] = {bool: "must be true or false", str: "must be a string"}


def _number(kind: type, value: Any, allowed: Range, name: str) -> float:
    whole, text = kind is int, str(value)
    try:
        number = int(text) if whole and text.isascii() and text.isdigit() else float("nan") if whole else float(text)
    except ValueError:
        number = float("nan")
    if not allowed.minimum <= number <= allowed.maximum or number == float("inf") or (not whole and number == 0):
        limit = "" if allowed.maximum == float("inf") else f" and at most {allowed.maximum:.15g}"
        least = f"a whole number of at least {allowed.minimum:.15g}" if whole else "a number above 0"
        raise InvalidSetting(f"{name} = {value!r}: must be {least}{limit}")
    return number


def _without_none(kind: Any) -> Any:
    options = get_args(kind) if get_origin(kind) is Union else [kind]
    return next(option for option in options if option is not type(None))
