"""Finds the fields that pydantic drops when a model holds an instance of a subclass of the class that it declares.

The test is whether a dump with ``polymorphic_serialization`` has more keys. That dump is slow, and runs the
application's serializers again, so it's made only for a model that really holds such an instance. If the declared
classes have no subclasses, and no field is untyped, the model's values aren't even searched.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, is_dataclass
from functools import lru_cache
from itertools import chain
from typing import Any, Final, NamedTuple

from claim_check.serialization.model_schemas import (
    TYPES_WITH_FIELDS,
    Schema,
    Steps,
    allows_extras,
    definitions_in,
    fields_of,
    has_own_serializer,
    inner_schemas,
)
from claim_check.serialization.models import has_own_dump

_SCALAR_TYPES: Final = frozenset(
    {"none", "bool", "int", "float", "decimal", "str", "bytes", "literal", "enum", "uuid", "url", "multi-host-url"}
    | {"date", "time", "datetime", "timedelta", "missing-sentinel"}
)
_COLLECTIONS: Final = (list, tuple, set, frozenset, deque, Mapping)


@dataclass(eq=False)
class _Field:
    """What a field declares, at any depth of its lists, dicts, and unions.

    Attributes:
        classes: The models and dataclasses, each with those of its own fields that can hold another.
        is_open: Whether it can hold any other class too.
        is_custom: Whether a serializer of the application writes some of it.
    """

    classes: dict[type, dict[str, _Field]] = field(default_factory=dict)
    is_open: bool = False
    is_custom: bool = False


_UNTYPED: Final = _Field(is_open=True)


def dropped_field(model: Any, dumped: object, mode: str) -> Steps | None:
    """Return the steps to a subclass's field that a model's dump lacks, or None if there's none."""
    kind: Any = type(model)
    if not hasattr(kind, "__pydantic_core_schema__"):
        return None
    layout = _layout_of(kind)
    if not layout.is_open and not any(map(type.__subclasses__, layout.inner_classes)):  # one can be defined at any time
        return None
    has_subclass = False
    can_dump = True
    for held, _, _, declared, is_custom in instances_in(model):
        if "__pydantic_serializer__" in vars(held):
            has_subclass |= not declared.classes.keys().isdisjoint(held.__mro__[1:])
            continue
        # The second dump doesn't expand a plain dataclass, and crashes Python on one whose base is a pydantic one.
        can_dump &= not hasattr(held, "__pydantic_serializer__")
        if not is_custom and (added := _added_fields(held, declared)):
            return [held.__name__, added[0]]
    if has_subclass and can_dump:
        with suppress(TypeError, ValueError):  # a model's own `model_dump` may not take these arguments
            full = model.model_dump(mode=mode, by_alias=True, polymorphic_serialization=True, fallback=lambda _: None)
            return None if mode == "json" and full == dumped else _additional_key(full, dumped)
    return None


def _added_fields(held: type, declared: _Field) -> list[str]:
    """Return the fields that a plain dataclass adds to the class that pydantic writes it as."""
    for base in held.__mro__:
        if base in declared.classes or "__pydantic_serializer__" in vars(base):
            written = {one.name for one in fields(base)}
            return [one.name for one in fields(held) if one.name not in written]
    return []


def _additional_key(full: Any, dumped: Any) -> Steps | None:
    """Only the number of keys counts, because a serializer may write something else each time."""
    if isinstance(full, dict) and isinstance(dumped, dict):
        if len(full) > len(dumped):
            return [next(str(key) for key in full if key not in dumped)]
        shared: Any = (key for key in full if key in dumped)
    elif isinstance(full, list | tuple | deque) and isinstance(dumped, list | tuple | deque):
        shared = range(min(len(full), len(dumped)))  # the first dump has used up any iterator
    else:
        return None
    for step in shared:
        if steps := _additional_key(full[step], dumped[step]):
            return [step if isinstance(step, int) else str(step), *steps]
    return None


# --- Searching a model's values ---------------------------------------------------------------------------------------


class Found(NamedTuple):
    """The instances of one model or dataclass in one field.

    Attributes:
        among: The values that they were found among, of any class.
        is_custom: Whether the application's code writes them.
    """

    kind: Any
    instances: list[Any]
    among: list[Any]
    declared: _Field
    is_custom: bool


def classes_in(model: Any) -> list[tuple[type, list[bool]]]:
    """Return each class in a model, with the places of its instances, for comparing two models."""
    return [(found.kind, [type(value) is found.kind for value in found.among]) for found in instances_in(model)]


def instances_in(model: Any) -> Iterator[Found]:
    """Yield the instances of each class in a model.

    A field's values are searched together, across all items of a list, which is several times as fast as one by one.
    """
    outermost: type = type(model)
    root = _layout_of(outermost).root if hasattr(outermost, "__pydantic_core_schema__") else _UNTYPED
    pending: list[tuple[list[Any], _Field, bool]] = [([model], root, has_own_dump(outermost) or root.is_custom)]
    seen: dict[_Field, dict[int, Any]] = {}  # a value with a serializer can refer to its parent
    while pending:
        values, declared, is_custom = pending.pop()
        known = seen.setdefault(declared, {})
        kinds = dict.fromkeys(map(type, values))
        for kind in kinds:
            is_model = hasattr(kind, "__pydantic_core_schema__") or is_dataclass(kind)
            if not (is_model or issubclass(kind, _COLLECTIONS)):
                continue
            instances = values if len(kinds) == 1 else [value for value in values if type(value) is kind]
            inner = {}
            if is_model:
                yield Found(kind, instances, values, declared, is_custom)
                inner = _fields_to_search(kind, declared)
                if not inner:
                    continue
            new: dict[int, Any] = {id(value): value for value in instances if id(value) not in known}
            known |= new
            for name, member in inner.items() if new else ():
                members = _values_of(name, new.values(), kind)
                pending.append((members, member, is_custom or member.is_custom))
            if not is_model:
                groups = (value.values() for value in new.values()) if issubclass(kind, Mapping) else new.values()
                pending.append((list(chain.from_iterable(groups)), declared, is_custom))


def _values_of(name: str, instances: Iterable[Any], kind: Any) -> list[Any]:
    if name in getattr(kind, "model_fields", ()):
        return [vars(instance).get(name) for instance in instances]  # `getattr` warns of a deprecated field
    return [getattr(instance, name, None) for instance in instances]


def _fields_to_search(kind: type, declared: _Field) -> dict[str, _Field]:
    if kind not in declared.classes and hasattr(kind, "__pydantic_core_schema__"):
        declared = _layout_of(kind).root
    for base in kind.__mro__:
        if base in declared.classes:
            return declared.classes[base]
    return {one.name: _UNTYPED for one in fields(kind)} if is_dataclass(kind) else {}


# --- Reading a class's schema -----------------------------------------------------------------------------------------


class _Layout:
    """The fields of a pydantic class and of the classes in it, as far as they can hold a model or a dataclass."""

    def __init__(self, kind: Any) -> None:
        schema: Schema = kind.__pydantic_core_schema__
        self._definitions = definitions_in(schema)
        self._classes: dict[int, dict[str, _Field]] = {}
        self.root = self._field_of(schema)
        inner = [one for members in self._classes.values() for one in members.values()]
        self.is_open = any(one.is_open for one in inner)
        self.inner_classes = {held for one in inner for held in one.classes}

    def _field_of(self, schema: Schema) -> _Field:
        result = _Field()
        unvisited = dict(self._definitions)
        pending = [schema]
        while pending:
            schema = pending.pop()
            serialization = schema.get("serialization", {})
            result.is_custom |= has_own_serializer(schema)
            if schema.get("serialization_exclude") or schema["type"] in _SCALAR_TYPES:
                continue
            if serialization.get("type") == "any":
                result.is_open = True
            elif schema["type"] in {"model", "dataclass"}:
                result.classes[schema["cls"]] = self._fields_in(schema)
            elif "schema_ref" in schema:
                pending += filter(None, [unvisited.pop(schema["schema_ref"], None)])
            else:
                inner = inner_schemas(schema)
                if not inner and "schema" in serialization:  # a `PlainValidator` keeps its type only there
                    inner = [serialization["schema"]]
                result.is_open |= not inner or allows_extras(schema)
                pending += inner
        return result

    def _fields_in(self, class_schema: Schema) -> dict[str, _Field]:
        if id(class_schema) in self._classes:
            return self._classes[id(class_schema)]
        members = self._classes[id(class_schema)] = {}  # before its fields are read, because they can refer to it
        schema = class_schema["schema"]
        if class_schema.get("root_model"):
            schemas = {"root": schema}
        else:
            while schema["type"] not in TYPES_WITH_FIELDS and "schema" in schema:  # a validator
                schema = schema["schema"]
            schemas = fields_of(schema)
        if allows_extras(class_schema):
            schemas["__pydantic_extra__"] = schema.get("extras_schema", {"type": "any"})
        for name, member in zip(schemas, map(self._field_of, schemas.values()), strict=True):
            member.is_custom |= has_own_serializer(class_schema)
            if member.classes or member.is_open:
                members[name] = member
        return members


_layout_of: Final = lru_cache(_Layout)
