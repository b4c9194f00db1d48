"""Refuses a model that pydantic accepts, but would misread. Every reader that takes a pydantic model calls this."""

from typing import Final

from claim_check.errors import InvalidSetting
from claim_check.serialization.model_schemas import Schema
from claim_check.serialization.model_unions import ModelUnion
from claim_check.serialization.nested import fields_in, schemas_in

_TABLE: Final = (
    "{model} is a SQLModel class with table=True, which skips validation. Fix: declare its fields in a base class "
    "without table=True, read the payload as that class, and convert each value with {model}.model_validate(value)"
)
_LAZY: Final = (
    "{place} has an Iterable or a Generator, which pydantic validates only as it's read, and which is empty the second "
    "time. Fix: use list instead"
)
_TWINS: Final = (
    "{} and {} have the same fields, so their union inside a model or a dict can't tell them apart. Fix: give each a "
    "Literal field with its own value, and have the publisher send it. Only if a validator of yours builds the model "
    "from the dict, wrap the union in SkipValidation instead. If you can't edit the class, and its validator chooses, "
    "take a Message, and call Model.model_validate_json(message.read())"
)


def require_validation(schema: Schema) -> None:
    """Raise `InvalidSetting` if parsing would leave a value unchecked, or guess its class, at any depth."""
    parts = [part for part, _ in schemas_in(schema)]
    for part in parts:
        if part.get("custom_init") and part["cls"].model_config.get("table") is True:
            raise InvalidSetting(_TABLE.format(model=part["cls"].__name__))
    if _is_lazy(schema):
        names = [name for part in parts for name, field in fields_in(part).items() if _is_lazy(field)]
        raise InvalidSetting(_LAZY.format(place=f"the model's field `{names[-1]}`" if names else "the payload's type"))
    if any(part["type"] == "union" for part in parts) and (twins := ModelUnion(schema).inner_twins()):
        kind, others = next(iter(twins.items()))
        raise InvalidSetting(_TWINS.format(kind.__name__, min(other.__name__ for other in others)))


def _is_lazy(schema: Schema) -> bool:
    return any(part["type"] == "generator" for part, _ in schemas_in(schema))
