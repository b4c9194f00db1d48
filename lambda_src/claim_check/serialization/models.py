"""Recognizes an application's models, whose class names the type of an event."""

from dataclasses import is_dataclass
from functools import lru_cache
from typing import Any, ClassVar, Protocol

from claim_check.errors import InvalidEvent


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _PydanticModel(Protocol):
    def model_dump(self) -> Any: ...


type Model = _Dataclass | _PydanticModel
"""An instance of a dataclass or of a pydantic model."""


class IncompleteModel(InvalidEvent):
    """A document lacks the type, tenant, or ID that its event needs. The text names only types, so it can be logged."""


def event_type_of(kind: type) -> str | None:
    """Return the event type that a model's class names, or None for any other class.

    The library's own dataclasses, such as `Event` and `Envelope`, aren't models.
    """
    if not (is_dataclass(kind) or hasattr(kind, "model_dump")):
        return None
    if any(base.__module__.startswith("claim_check.") for base in kind.__mro__):
        return None
    return kind.__name__.partition("[")[0]  # pydantic names a generic model `Page[int]`


@lru_cache
def has_own_dump(kind: type) -> bool:
    """Whether the application has overridden a model's ``model_dump``, and so decides what's written."""
    dump = getattr(kind, "model_dump", None)
    return dump is not None and dump.__module__.partition(".")[0] not in {"pydantic", "sqlmodel"}


def is_model(value: object) -> bool:
    return event_type_of(type(value)) is not None
