"""Parses a whole payload with pydantic. Errors name the field, never a value."""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from functools import cached_property, lru_cache, partial
from sys import getsizeof
from typing import Any, Final, NamedTuple

from pydantic import TypeAdapter, ValidationError
from pydantic_core import SchemaValidator, core_schema

from claim_check.errors import InvalidPayload, InvalidSetting, PayloadTooLarge
from claim_check.payloads import parsing
from claim_check.serialization.lost_values import LostValues, require_derived, require_exact_integers
from claim_check.serialization.model_checks import require_validation
from claim_check.serialization.model_schemas import Schema
from claim_check.serialization.model_unions import ModelUnion
from claim_check.serialization.nested import NOT_FOR_PARSING, attributes_of, fields_in, leaves_of, schemas_in
from claim_check.spec.limits import MIB
lazy from claim_check.payloads.payload import Payload

_FACTORS: Final = (2, 96)
"""The minimum and the usual maximum bytes of memory for each payload byte, used before the content is known."""

_OBJECT_BYTES: Final = 790
"""The bytes for each small object: pydantic's own parsed form, the model, its dict, and the set of field names."""

_FIELD_BYTES: Final = 250
"""The most that a field adds to an instance, or that its error takes for each byte of the document."""

_NEGLIGIBLE_BYTES: Final = 16 * MIB

_LONG_NUMBER: Final = re.compile(r"(?:^|[\[:,\s])-?(?=[\d.]{17})\d+[.eE]", re.ASCII)
"""A JSON number with more digits than a float is guaranteed to preserve."""

_MANY_DIGITS: Final = re.compile(r"[0-9](?=[0-9.]{16})")
"""A part of every `_LONG_NUMBER` that is much faster to search for."""

_ERRORS_SHOWN: Final = 3
_MAX_LISTED_ERRORS: Final = 100_000

_LEFT_AS_TEXT: Final = (
    "payload: has a number with more digits than a float holds, and keeping them would leave a field such as "
    "date | str as a string. Fix: send such numbers as strings, or give that field a single type"
)

_TWINS: Final = (
    "the payload fits both {} and {}, which have the same fields, so it's unknown which one it is. Fix: give each "
    "event type a function that takes one model, with a Router, or give the models a Literal field that the "
    "publisher sets. A handler's union also works if the event's type is exactly the name of its class"
)

_ITEMS: Final = {"list": "items_schema", "set": "items_schema", "frozenset": "items_schema", "dict": "values_schema"}
_SCALARS: Final = frozenset({"str", "int", "float", "bool"})

_SAMPLED: Final = 101
"""One item in this many is measured. It's a prime, so that it doesn't follow a pattern in the document."""

_PARSED_FIELD_BYTES: Final = 64
"""The bytes that pydantic's JSON parser holds for each key and its value."""

_ESTIMATED_BYTES: Final = 600
"""The bytes of each instance that the estimate from the text already covers."""


class Parser:
    """Parses payloads as one type. Creating it raises `InvalidSetting` if pydantic would misread that type."""

    def __init__(self, model: Any, narrowed: Schema | None = None) -> None:
        """``narrowed`` replaces the schema of a union with that of some of its members."""
        self._model = model
        adapter: TypeAdapter[Any] = TypeAdapter(model)
        self._schema: Schema = narrowed or adapter.core_schema
        require_validation(self._schema)
        self._validator: Any = SchemaValidator(narrowed) if narrowed else adapter.validator
        parts = [part for part, _ in schemas_in(self._schema)]
        self._types = {part["type"] for part in parts}
        self._widest = max(1, *(len(fields_in(part)) for part in parts))
        self._lost_values = LostValues(self._schema)
        self.union = ModelUnion(self._schema)
        self._narrowed: dict[frozenset[type], Parser] = {}

    def read(self, payload: Payload, event_type: str = "", event_version: int = 1) -> Any:
        validator = self._validator
        estimate = partial(parsing.json_memory, dict_bytes=_OBJECT_BYTES)
        if payload.length * (self._widest * _FIELD_BYTES + _OBJECT_BYTES) <= _NEGLIGIBLE_BYTES:
            content = payload.read_from(0)
        else:
            content = parsing.read_provisionally(payload, _FACTORS)
            object_bytes = _OBJECT_BYTES + self._widest * _FIELD_BYTES
            most = parsing.json_memory(
                content, dict_bytes=object_bytes, spare=payload.unshared_memory, seed=payload.sha256
            )
            try:
                payload.check_memory(most)
                validator = self._failing_fast
            except PayloadTooLarge:
                validator = self._measuring(payload, estimate(content))
            payload.reserve_memory(most)
        document = parsing.json_text(content)
        del content
        result = self._parsed(validator, document)
        union = self.union
        if len(union.classes) > 1:
            named = union.named_by(event_type, event_version)
            if named and union.could_be(type(result), named, document):
                del result, document
                return self._narrowed_to(named).read(payload)
            if union.twins:
                self._require_no_twin(named if type(result) in named else union.classes, result, document)
        if replaced := self._lost_values.check(result, document):
            del result
            result = self._parsed(self._validator, document)
            require_derived(replaced, self._lost_values.check(result, document))
        if "int" in self._types:
            require_exact_integers(result, document)
        return result

    def for_event(self, event_type: str, event_version: int) -> ModelOfEvent:
        return ModelOfEvent(self, event_type, event_version)

    def _narrowed_to(self, classes: frozenset[type]) -> Parser:
        if classes not in self._narrowed:
            self._narrowed[classes] = Parser(self._model, self.union.narrowed_to(classes))
        return self._narrowed[classes]

    def _require_no_twin(self, candidates: frozenset[type], result: object, document: str) -> None:
        """Raise `InvalidSetting` if the union's order alone has decided. A shared validator can tell twins apart."""
        kinds = set(map(type, result)) if isinstance(result, list | tuple) else {type(result)}
        for kind in kinds & self.union.twins.keys():
            if twins := self.union.twins[kind] & candidates:
                others = self._narrowed_to(twins | (kinds - {kind}))
                with suppress(ValidationError):
                    others._failing_fast.validate_json(document)  # noqa: SLF001 - an instance of this class
                    raise InvalidSetting(_TWINS.format(kind.__name__, min(twin.__name__ for twin in twins)))

    @cached_property
    def _failing_fast(self) -> SchemaValidator:
        return limited_validator(self._model, self._schema)

    def _measuring(self, payload: Payload, needed: int) -> SchemaValidator:
        def add_bytes(size: int) -> None:
            nonlocal needed
            needed += size
            payload.check_memory(needed, is_minimum=True)

        payload.check_memory(needed)
        return limited_validator(self._model, self._schema, add_bytes)

    def _parsed(self, validator: Any, document: str) -> Any:
        try:
            return self._validated(validator, document)
        except ValidationError as error:
            raise InvalidPayload(self._describe(error)) from error

    def _validated(self, validator: Any, document: str) -> Any:
        """Validate a document. Pydantic reads each fraction as a float, so a Decimal may need a second pass."""
        result = validator.validate_json(document)
        if "decimal" not in self._types or not (_MANY_DIGITS.search(document) and _LONG_NUMBER.search(document)):
            return result
        if not _has_inexact_float(document):
            return result
        if validator is not self._validator:
            validator = self._failing_fast  # the result has been measured
        strings, numbers = _census(result) if "union" in self._types else (None, Counter())
        del result
        result = validator.validate_python(json.loads(document, parse_float=parsing.bounded_number), strict=False)
        if strings is None:
            return result
        exact_strings, exact_numbers = _census(result)
        if exact_strings <= strings:  # outside JSON, a union prefers str to a type that's written as a string
            return result
        if not numbers <= exact_numbers:
            raise InvalidPayload(_LEFT_AS_TEXT)
        del result
        return validator.validate_json(document)

    def _describe(self, error: ValidationError) -> str:
        """List the invalid fields with their error types. Pydantic's own messages can quote values."""
        title = self._validator.title
        if error.error_count() > _MAX_LISTED_ERRORS:
            return f"payload: not a valid {title}: {error.error_count():,} values are invalid"
        problems = error.errors(include_url=False, include_input=False, include_context=False)
        if problems[0]["type"] == "json_invalid" and not problems[0]["loc"]:
            return f"payload: {problems[0]['msg']}"  # the cause, the line and the column
        declared = set(_names_in(self._schema))
        shown = [f"{_path(problem['loc'], declared)}: {problem['type']}" for problem in problems[:_ERRORS_SHOWN]]
        if len(problems) > _ERRORS_SHOWN:
            shown.append(f"and {len(problems) - _ERRORS_SHOWN} more")
        return f"payload: not a valid {title}: {'; '.join(shown)}"


class ModelOfEvent(NamedTuple):
    """What a typed handler passes to ``parse()`` in place of its model."""

    parser: Parser
    event_type: str
    event_version: int


@lru_cache(maxsize=256)
def _parser_of(model: Any, _spelling: str) -> Parser:
    """``A | B`` equals ``B | A``, but pydantic prefers the first, so the cache also compares their spellings."""
    return Parser(model)


def read_model(payload: Payload, model: Any) -> Any:
    if type(model) is ModelOfEvent:
        return model.parser.read(payload, model.event_type, model.event_version)
    return _parser_of(model, "" if isinstance(model, type) else repr(model)).read(payload)


def _has_inexact_float(document: str) -> bool:
    """Return whether a float would lose a digit of any number. Raise `InvalidPayload` if one has too many."""
    kinds: set[type] = set()
    try:
        json.loads(
            document, parse_float=lambda digits: kinds.add(type(parsing.bounded_number(digits))), object_hook=len
        )
    except ArithmeticError:
        raise InvalidPayload(parsing.NUMBER_TOO_LONG) from None
    return Decimal in kinds


def _census(result: object) -> tuple[int, Counter[object]]:
    strings = 0
    numbers: Counter[object] = Counter()
    for leaf in leaves_of(result):
        if type(leaf) is str:
            strings += 1
        elif isinstance(leaf, int | Decimal):
            numbers[leaf] += 1
    return strings, numbers


def _path(location: tuple[int | str, ...], declared: set[str]) -> str:
    """Format an error's location. Keys that the model doesn't declare become ``*``, as they may be personal data."""
    parts = [str(part) if isinstance(part, int) or part in declared else "*" for part in location]
    return ".".join(parts) or "the document"


def _names_in(schema: object) -> Iterator[str]:
    if isinstance(schema, str):
        yield schema
    elif isinstance(schema, Mapping):
        yield from _names_in([*schema.keys(), *schema.values()])
    elif isinstance(schema, list | tuple):
        for part in schema:
            yield from _names_in(part)


def limited_validator(model: object, schema: Schema, add_bytes: Callable[[int], None] | None = None) -> SchemaValidator:
    """Return a validator that stops at a list's first invalid item, since pydantic collects an error for each.

    A model also takes memory for the fields that the document leaves out, so the validator measures the valid items,
    and reports to ``add_bytes`` what the text's estimate has missed.
    """
    config = None
    if hasattr(model, "__pydantic_validator__"):
        config = next((part.get("config") for part, _ in schemas_in(schema) if part.get("cls") is model), None)
    # By default, a nested class uses its own validator, and no public option prevents that.
    return SchemaValidator(_limited(schema, add_bytes), config, _use_prebuilt=False)


def _limited(part: Any, add_bytes: Callable[[int], None] | None, *, fails_fast: bool = True) -> Any:
    kind = part.get("type") if isinstance(part, Mapping) else None
    fails_fast &= kind != "function-wrap"  # such a validator may drop the items that the errors name
    limited = partial(_limited, add_bytes=add_bytes, fails_fast=fails_fast)
    if type(part) in {list, tuple}:
        return type(part)(map(limited, part))
    if not isinstance(part, Mapping):
        return part
    if not isinstance(kind, str):  # fields or choices, by name
        return {name: limited(member) for name, member in part.items()}
    copy = {key: value if key in NOT_FOR_PARSING else limited(value) for key, value in part.items()}
    if fails_fast and (kind in _ITEMS or kind == "tuple"):
        copy["fail_fast"] = True
    if add_bytes and kind == "tuple" and "variadic_item_index" in copy:
        copy["items_schema"] = [_measured(item, add_bytes) for item in copy["items_schema"]]
    elif add_bytes and (key := _ITEMS.get(kind)) in copy:
        copy[key] = _measured(copy[key], add_bytes)
    return copy


def _measured(item_schema: Any, add_bytes: Callable[[int], None]) -> object:
    items = 0

    def measure(item: object) -> object:
        nonlocal items
        items += 1
        if not items % _SAMPLED:
            add_bytes(_SAMPLED * _extra_bytes(item, set()))
        return item

    is_scalar = item_schema["type"] in _SCALARS
    return item_schema if is_scalar else core_schema.no_info_after_validator_function(measure, item_schema)


def _extra_bytes(value: Any, seen: set[int]) -> int:
    """Return the bytes that a value takes beyond the estimate. A list's items are measured separately."""
    fields = value if type(value) is dict else attributes_of(value)
    if not fields or id(value) in seen:
        return getsizeof(value) if isinstance(value, Decimal) or (isinstance(value, list | dict) and not value) else 0
    seen.add(id(value))
    given = getattr(value, "__pydantic_fields_set__", fields)
    own = getsizeof(fields) + (0 if given is fields else getsizeof(given)) + _PARSED_FIELD_BYTES * len(given)
    parts = () if fields is value else (part for part in fields.values() if type(part) is not dict or not part)
    return max(0, own - _ESTIMATED_BYTES) + sum(_extra_bytes(part, seen) for part in parts)
