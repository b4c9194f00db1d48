"""Rejects a model that would read its own JSON as other values, as when a validator turns units into cents again."""

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import is_dataclass
from functools import lru_cache
from typing import Any

from claim_check.messages.json_encoding import encode_json
from claim_check.messages.model_schemas import Steps
from claim_check.messages.models import event_type_of
from claim_check.messages.refusals import WrongContent
from claim_check.messages.values import shown_path


def require_round_trip(model: object, payload: bytes) -> None:
    """Raise `WrongContent` if a handler that takes the model's class would get a value other than the payload's."""
    try:
        steps = _changed_by_reading(model, payload)
    except TimeoutError:  # from the application's own timer
        raise
    except Exception:  # noqa: BLE001 - a validator can raise anything, and a handler that can't parse the payload says so
        return
    if steps is not None:
        name = event_type_of(type(model))
        raise WrongContent(
            "payload",
            f"{shown_path(steps) or 'the document'} would arrive with another value, because {name} doesn't "
            "read it as it was written",
            limit="a model that reads back its own JSON, if its class names the event",
            fix="convert the value before you create the model, instead of in a validator or __post_init__, and read "
            f'it with the same alias and unit. If no handler parses this class, pass event_type="{name}"',
        )


def _changed_by_reading(model: object, payload: bytes) -> Steps | None:
    kind: type = type(model)
    read = _reader_of(kind)
    if read is None or _are_equal(received := read(payload), model):
        return None
    rewritten = encode_json(received)
    if rewritten != payload and _may_be_converted(model):
        payload = rewritten
        rewritten = encode_json(read(payload))
    return None if rewritten == payload else _difference(json.loads(payload), json.loads(rewritten))


@lru_cache
def _reader_of(kind: type) -> Callable[[bytes], object] | None:
    try:
        from pydantic import PydanticUserError, TypeAdapter  # noqa: PLC0415 - a publisher of dataclasses may lack it
    except ImportError:
        return None
    with suppress(PydanticUserError):  # no handler can take this class
        return TypeAdapter(kind).validate_json
    return None


def _may_be_converted(model: Any) -> bool:
    """Whether reading may rightly change a value, though only once, as from "7" to 7.

    pydantic doesn't validate a default, a later assignment, or a plain dataclass. And a dataclass's Decimal is written
    as a number, which loses digits here, but not in a handler.
    """
    if is_dataclass(model):
        return True
    with suppress(ValueError):  # a value isn't of its field's type
        model.__pydantic_serializer__.to_json(model, warnings="error")
        return False
    return True


def _are_equal(first: object, second: object) -> bool:
    with suppress(ValueError):  # NumPy's arrays have no truth value
        return first == second
    return False


def _difference(sent: Any, received: Any) -> Steps | None:
    """Return the steps to a value that differs. A key that only one side has is a subclass's, or a default."""
    if sent == received:
        return None
    if isinstance(sent, dict) and isinstance(received, dict):
        shared: Any = (key for key in sent if key in received)
    elif isinstance(sent, list) and isinstance(received, list) and len(sent) == len(received):
        shared = range(len(sent))
    else:
        return []
    for step in shared:
        if (steps := _difference(sent[step], received[step])) is not None:
            return [step, *steps]
    return None
