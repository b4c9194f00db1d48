"""Checks pydantic's choice from a union of models, because it takes the first of those that fit equally well.

The payload decides if it can, with a tag or with a field that only one model has. Otherwise, the event's type decides:
``Debited`` names the classes ``Debited`` and ``DebitedV2``. Unions inside a model are left to pydantic.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from claim_check.payloads.nested import ModelField, Schema, fields_in, fields_of

_CLASSES: Final = frozenset({"model", "dataclass"})

_NOT_FOR_MATCHING: Final = frozenset(
    {
        *("cls", "ref", "model_name", "dataclass_name", "metadata", "serialization", "serialization_alias"),
        *("computed_fields", "default", "default_factory", "default_factory_takes_data", "frozen", "slots", "kw_only"),
    }
)
"""The keys of a core schema that don't affect which documents fit it."""


class _Member(NamedTuple):
    model: Schema
    choice: Schema
    """The part of the union that holds the model, with the model's validators."""
    is_item: bool


class ModelUnion:
    """The models that a whole document can become, or each item if it's a list.

    Attributes:
        classes: Those models.
        twins: For each model that has one, another with the same fields, types, and constraints.
        named: The models that each event type names.
    """

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        self._definitions = {part["ref"]: part for part in schema.get("definitions", ())}
        members = list(self._members(schema, schema))
        self.classes = frozenset(model["cls"] for model, _, _ in members)
        self._fields = {model["cls"]: fields_of(model, model.get("config", {})) for model, _, _ in members}
        shapes = [(model["cls"], _shape(choice, choice.get("ref"))) for model, choice, _ in members]
        self.twins = {one: other for one, shape in shapes for other, its in shapes if one is not other and shape == its}
        self.named: dict[str, frozenset[type]] = {}
        for kind in (model["cls"] for model, _, is_item in members if not is_item):
            for name in (kind.__name__, re.sub(r"V\d+$", "", kind.__name__)):
                self.named[name] = self.named.get(name, frozenset()) | {kind}

    def could_be(self, chosen: type, named: frozenset[type], document: str) -> bool:
        """Return whether one of the ``named`` models reads all that the ``chosen`` one has read from a document."""
        if chosen not in self.classes or chosen in named:
            return False
        is_root = getattr(chosen, "__pydantic_root_model__", False)
        for kind in named:
            own = [field for field in self._fields[chosen] if not _is_shared(field, self._fields[kind])]
            if is_root != getattr(kind, "__pydantic_root_model__", False) or not all(one.has_default for one in own):
                continue
            given = json.loads(document) if own else ()
            if not isinstance(given, dict) or not any(path[0] in given for field in own for path in field.paths):
                return True
        return False

    def narrowed_to(self, classes: frozenset[type]) -> Schema:
        """Return the schema without the union's other members. The validators around the union stay."""
        return self._narrowed(self._schema, classes) or self._schema

    def _narrowed(self, part: Schema, classes: frozenset[type], path: tuple[int, ...] = ()) -> Schema | None:
        target = self._resolved(part)
        if target["type"] in _CLASSES:
            return part if target["cls"] in classes else None
        if id(target) in path:
            return None
        path = (*path, id(target))
        copy = {key: value for key, value in target.items() if key != "ref"}
        if target["type"] == "union":
            choices = [kept for choice in self._choices(target) if (kept := self._narrowed(choice, classes, path))]
            return copy | {"choices": choices} if choices else None
        key = _inner_key(target)
        inner = key and self._narrowed(target[key], classes, path)
        return copy | {key: inner} if inner else None

    def _members(self, part: Schema, choice: Schema, path: tuple[int, ...] = ()) -> Iterator[_Member]:
        part = self._resolved(part)
        if id(part) in path:  # a recursive alias
            return
        path = (*path, id(part))
        if part["type"] in _CLASSES:
            yield _Member(part, self._resolved(choice), is_item=False)
        elif part["type"] == "union":
            for member in self._choices(part):
                yield from self._members(member, member, path)
        elif key := _inner_key(part):
            for inner in self._members(part[key], choice, path):
                yield inner._replace(is_item=inner.is_item or part["type"] == "list")

    def _resolved(self, part: Schema) -> Schema:
        while part["type"] == "definition-ref":  # an alias of an alias takes several steps
            part = self._definitions[part["schema_ref"]]
        return part

    @staticmethod
    def _choices(union: Schema) -> list[Schema]:
        return [choice[0] if isinstance(choice, tuple) else choice for choice in union["choices"]]  # it has a label


def _inner_key(part: Schema) -> str:
    """Return where a list, a validator, or another wrapper keeps its content, or an empty string."""
    key = "items_schema" if part["type"] == "list" else "schema"
    return key if key in part else ""


def _is_shared(field: ModelField, others: list[ModelField]) -> bool:
    """Return whether another model reads a field's key too, other than as a tag with different values."""
    keys = [path[0] for path in field.paths]
    same = [other for other in others if any(path[0] in keys for path in other.paths)]
    tags = _tags(field)
    return any(not tags or not (its := _tags(other)) or any(tag in its for tag in tags) for other in same)


def _tags(field: ModelField) -> list[object]:
    """Return the only values that a field with a Literal or an Enum accepts."""
    part = field.schema
    while "schema" in part and part["type"] not in _CLASSES:
        part = part["schema"]
    return [getattr(value, "value", value) for value in part.get("expected") or part.get("members") or ()]


def _shape(part: Any, own_ref: str | None) -> object:
    """Return what a schema accepts, in a form that's equal for two classes that differ only in name."""
    if isinstance(part, list | tuple):
        return [_shape(element, own_ref) for element in part]
    if not isinstance(part, Mapping):
        return getattr(part, "__func__", part)  # an inherited validator is bound to each subclass
    if own_ref and part.get("schema_ref") == own_ref:
        return "itself"
    ignored = _NOT_FOR_MATCHING if isinstance(part.get("type"), str) else ()
    shape = {key: _shape(value, own_ref) for key, value in part.items() if key not in ignored}
    if ignored and "config" in part:
        shape["config"] = {key: value for key, value in part["config"].items() if key != "title"}
    if ignored and part["type"] in {"dataclass", "dataclass-args"}:
        shape["fields"] = {name: _shape(field, own_ref) for name, field in fields_in(part).items()}  # in any order
    return shape
