"""Rejects a model that would read its own JSON as other classes or values, as when a validator converts units again."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache

from claim_check.serialization.json_encoding import encode_json, without_collection
from claim_check.serialization.model_subclasses import classes_in
from claim_check.serialization.models import event_type_of
from claim_check.serialization.plain_models import is_plain
from claim_check.serialization.refusals import WrongContent
from claim_check.serialization.values import shown_path
lazy from claim_check.serialization.model_changes import Change, are_equal, changes_between


def require_round_trip(model: object, payload: bytes) -> None:
    """Raise `WrongContent` if a handler that takes the model's class would get something else than was sent."""
    if is_plain(model):
        return
    try:
        change = without_collection(_harmful_change, model, payload)
    except TimeoutError:  # from the application's own timer
        raise
    except Exception:  # noqa: BLE001 - a validator can raise anything, and a handler that can't parse the payload says so
        return
    if change is None:
        return
    name = event_type_of(type(model))
    if change.is_of_class:
        problem = f"would arrive as a {type(change.received).__name__}, but is a {type(change.sent).__name__}"
        fix = "declare a union of the classes that it can hold, each with its own Literal tag"
    else:
        problem = f"would arrive with another value, because {name} doesn't read it as it was written"
        fix = (
            "convert the value before you create the model, instead of in a validator or __post_init__, and read it "
            "with the same alias and unit"
        )
    raise WrongContent(
        "payload",
        f"{shown_path(change.steps) or 'the document'} {problem}",
        limit="a model that reads back its own JSON, if its class names the event",
        fix=f'{fix}. If no handler parses this class, pass event_type="{name}"',
    )


def _harmful_change(model: object, payload: bytes) -> Change | None:
    kind: type = type(model)
    read = _reader_of(kind)
    if read is None:
        return None
    received = read(payload)
    if are_equal(model, received):
        return None
    rewritten = _rewritten(received)
    if rewritten == payload:
        has_same_classes = classes_in(model) == classes_in(received)  # listing the changes takes much longer
        return None if has_same_classes else _change_of_class(changes_between(model, received))
    changes = list(changes_between(model, received))
    harmful = (change for change in changes if not change.is_tidying() and change.is_visible())
    if found := _change_of_class(changes) or next(harmful, None):
        return found
    if not changes or rewritten is None:
        return None
    # Tidying changes a value only once.
    return next((change for change in changes_between(received, read(rewritten)) if change.is_visible()), None)


def _change_of_class(changes: Iterable[Change]) -> Change | None:
    return next((change for change in changes if change.is_of_class), None)


def _rewritten(received: object) -> bytes | None:
    try:
        return encode_json(received)
    except TimeoutError:
        raise
    except Exception:  # noqa: BLE001 - reading can turn a list into a set, or make a computed field fail
        return None


@lru_cache
def _reader_of(kind: type) -> Callable[[bytes], object] | None:
    try:
        from pydantic import PydanticUserError, TypeAdapter  # noqa: PLC0415 - a publisher of dataclasses may lack it
    except ImportError:
        return None
    with suppress(PydanticUserError):  # no handler can take this class
        return TypeAdapter(kind).validate_json
    return None
