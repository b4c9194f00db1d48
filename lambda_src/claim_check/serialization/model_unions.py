"""Checks pydantic's choice from a union of models, because it takes the first of those that fit equally well.

The payload decides if it can, with a tag or with a field that only one model has. Otherwise, the event's type decides:
``Debited`` names the classes ``Debited`` and ``DebitedV2``. It can't decide inside a model or a dict.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from claim_check.serialization.model_schemas import Schema, choices_of, definitions_in
from claim_check.serialization.nested import ModelField, fields_in, fields_of, parts_of, value_at

_CLASSES: Final = frozenset({"model", "dataclass"})

_CONTENT_KEYS: Final = {"list": "items_schema", "tuple": "items_schema", "json-or-python": "json_schema"}
"""Where a list, a tuple, and a Sequence keep their content. Other wrappers, such as validators, use ``schema``."""

_NOT_FOR_MATCHING: Final = frozenset(
    {
        *("cls", "ref", "model_name", "dataclass_name", "metadata", "serialization", "serialization_alias"),
        *("computed_fields", "default", "default_factory", "default_factory_takes_data", "frozen", "slots", "kw_only"),
        "generic_origin",
    }
)
"""The keys of a core schema that don't affect which documents fit it."""


class _Member(NamedTuple):
    model: Schema
    choice: Schema
    """The part of the union that holds the model, with the model's validators."""
    depth: int
    """How many lists or tuples are around it."""


class ModelUnion:
    """The models that a whole document can become, or each item if it's a list.

    Attributes:
        classes: Those models.
        twins: For each model that has any, the others with the same fields, types, and constraints.
    """

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        self._definitions = definitions_in(schema)
        members = list(self._members(schema, schema))
        self.classes = frozenset(model["cls"] for model, _, _ in members)
        self._fields = {model["cls"]: _fields_of(model) for model, _, _ in members}
        self._inner: dict[int, dict[type, list[ModelField]]] = {}
        self.twins = _twins_among(members)
        self._named: dict[str, frozenset[type]] = {}
        for kind in (model["cls"] for model, _, depth in members if not depth):
            for name in (kind.__name__, re.sub(r"V\d+$", "", kind.__name__)):
                self._named[name] = self._named.get(name, frozenset()) | {kind}

    def named_by(self, event_type: str, version: int) -> frozenset[type]:
        """Return the models that an event's type names. Its version decides only between twins."""
        named = self._named.get(event_type, frozenset())
        for name in (f"{event_type}V{version}", event_type):
            if exact := {kind for kind in named if kind.__name__ == name}:
                return named.difference(*(self.twins.get(kind, ()) for kind in exact)) | exact
        return named

    def inner_twins(self) -> dict[type, frozenset[type]]:
        """Return the twins in one of the unions inside a model or a dict, or nothing if none has any."""
        unions = (part for part, is_inner in self._parts() if is_inner and part["type"] == "union")
        return next(filter(None, (_twins_among(list(self._members(union, union))) for union in unions)), {})

    def classes_in_place_of(self, kind: type, registered: list[type]) -> list[type]:
        """Return what a document could become, if it was sent as ``kind`` and can't become that.

        Only its bases and the route's ``registered`` classes count. Any other class is a view that the handler chose.
        """
        classes = [part["cls"] for part, is_inner in self._parts() if part["type"] in _CLASSES and not is_inner]
        if any(issubclass(other, kind) for other in classes):
            return []
        rivals = () if kind.__name__ in self._named else tuple(registered)  # the event's type selects a `ClosedV2`
        bases = [other for other in classes if other in kind.__mro__]
        return bases or [other for other in classes if issubclass(other, rivals)]

    def _parts(self) -> Iterator[tuple[Schema, bool]]:
        """Yield each part of the schema that parsing can reach, and whether it's inside a model or a dict."""
        pending = [(self._schema, False)]
        seen = set()
        while pending:
            part, is_inner = pending.pop()
            part = self._resolved(part)
            if (id(part), is_inner) not in seen:
                seen.add((id(part), is_inner))
                yield part, is_inner
                content = _content_of(part)[1]
                is_inner |= part["type"] in _CLASSES or not (content or part["type"] in {"union", "tagged-union"})
                pending += [(inner, is_inner) for inner in ([content] if content else parts_of(part))]

    def could_be(self, chosen: type, named: frozenset[type], document: str) -> bool:
        """Return whether one of the ``named`` models reads all that the ``chosen`` one has read from a document."""
        if chosen not in self.classes or chosen in named:
            return False
        is_root = getattr(chosen, "__pydantic_root_model__", False)
        fields = self._fields[chosen]
        given = json.loads(document)
        for kind in named:
            others = self._fields[kind]
            lacks_required = not all(field.has_default or _sharing_key(field, others) for field in fields)
            if is_root != getattr(kind, "__pydantic_root_model__", False) or lacks_required:
                continue
            if not self._reads_more(fields, others, given, is_subclass=issubclass(chosen, kind)):
                return True
        return False

    def _reads_more(
        self, fields: list[ModelField], others: list[ModelField], given: object, *, is_subclass: bool = False
    ) -> bool:
        """Return whether a JSON value has, at any depth, a key or a tag that only the first of two models reads."""
        if isinstance(given, list):
            return any(self._reads_more(fields, others, item) for item in given)
        if not isinstance(given, dict):
            return False
        for field in fields:
            for path in field.paths:
                value = value_at(path, given)
                if value is None and not (len(path) == 1 and path[0] in given):
                    continue
                same = _sharing_key(field, others)
                if not same or _is_own_tag(value, field, same, is_subclass=is_subclass):
                    return True
                mine = self._models_in(field)
                theirs = {kind: its for other in same for kind, its in self._models_in(other).items()}
                inner = [one for kind, its in mine.items() if kind not in theirs for one in its]
                if inner and theirs and self._reads_more(inner, [one for its in theirs.values() for one in its], value):
                    return True
        return False

    def _models_in(self, field: ModelField) -> dict[type, list[ModelField]]:
        """Return the models that a field's value or its items can be, with their fields."""
        if id(field.schema) not in self._inner:
            members = self._members(field.schema, field.schema)
            self._inner[id(field.schema)] = {model["cls"]: _fields_of(model) for model, _, _ in members}
        return self._inner[id(field.schema)]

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
            choices = [kept for choice in choices_of(target) if (kept := self._narrowed(choice, classes, path))]
            return copy | {"choices": choices} if choices else None
        key, content = _content_of(target)
        inner = content and self._narrowed(content, classes, path)
        if not inner:
            return None
        return copy | {key: [inner] if target["type"] == "tuple" else inner}

    def _members(self, part: Schema, choice: Schema, path: tuple[int, ...] = ()) -> Iterator[_Member]:
        part = self._resolved(part)
        if id(part) in path:  # a recursive alias
            return
        path = (*path, id(part))
        if part["type"] in _CLASSES:
            yield _Member(part, self._resolved(choice), depth=0)
        elif part["type"] == "union":
            for member in choices_of(part):
                yield from self._members(member, member, path)
        elif content := _content_of(part)[1]:
            is_list = part["type"] in {"list", "tuple"}
            for inner in self._members(content, content if is_list else choice, path):
                yield inner._replace(depth=inner.depth + is_list)

    def _resolved(self, part: Schema) -> Schema:
        while part["type"] == "definition-ref":  # an alias of an alias takes several steps
            part = self._definitions[part["schema_ref"]]
        return part


def _twins_among(members: list[_Member]) -> dict[type, frozenset[type]]:
    if len(members) <= 1:
        return {}
    shapes = [
        (model["cls"], (depth, _shape(choice, own_ref)))
        for model, choice, depth in members
        for own_ref in {choice.get("ref"), None}  # each twin may contain itself, or both may contain both
    ]
    twins: dict[type, frozenset[type]] = {}
    for kind, shape in shapes:
        if others := {other for other, its in shapes if other is not kind and its == shape}:
            twins[kind] = twins.get(kind, frozenset()) | others
    return twins


def _content_of(part: Schema) -> tuple[str, Schema | None]:
    """Return the key under which a wrapper would keep its content, and that content."""
    key = _CONTENT_KEYS.get(part["type"], "schema")
    if part["type"] == "tuple":
        return key, part[key][0] if len(part[key]) == 1 else None
    return key, part.get(key)


def _fields_of(model: Schema) -> list[ModelField]:
    return [field for field in fields_of(model, model.get("config", {})) if field.paths]


def _sharing_key(field: ModelField, others: list[ModelField]) -> list[ModelField]:
    """Return the fields that read the same key as a field, or a part of the document around it or inside it."""
    return [
        other
        for other in others
        if any(path[: len(its)] == its[: len(path)] for path in field.paths for its in other.paths)
    ]


def _is_own_tag(value: object, field: ModelField, others: list[ModelField], *, is_subclass: bool) -> bool:
    """Return whether a value is a tag that the other fields reject, or that a subclass has narrowed them to."""
    tags = _tags(field)
    return value in tags and all(its != tags if is_subclass else its and value not in its for its in map(_tags, others))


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
