"""Translates ``filters`` for an event bus, and reports conditions that none of the library's events can match."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from functools import cache
from importlib.resources import files
from typing import Any, Final

from aws_cdk import Stack
from aws_cdk import aws_sns as sns
from constructs import Construct

from claim_check.spec.wire_format import COMPRESSED_ENVELOPE_VERSION, ENVELOPE_VERSION, FOR_ALL_ENDPOINTS
from claim_check_cdk.base.findings import report_at_synth
from claim_check_cdk.routes.filter_syntax import OR, is_unknown

_WRONG_TYPES: Final = {"integer": str, "string": int}
"""For each JSON type of an envelope field, the type of the filter values that look right but never match."""


def with_plain_conditions(value: Any) -> Any:
    """Replace the CDK's SNS filter objects with their conditions. In a pattern, their attributes would be fields."""
    match value:
        case sns.SubscriptionFilter():
            return value.conditions
        case sns.Filter():
            return value.filter_doc.conditions
        case sns.Policy():
            return with_plain_conditions(value.policy_doc)
        case Mapping():
            return {name: with_plain_conditions(member) for name, member in value.items()}
        case list():
            items = []
            for item in value:
                items += item.conditions if isinstance(item, sns.SubscriptionFilter) else [with_plain_conditions(item)]
            return items
    return value


def check_fields_exist(scope: Construct, filters: Mapping[str, Any]) -> None:
    """Report each condition that needs a field or a type that envelopes lack. Another producer may send it."""

    def problems() -> Iterator[str]:
        for field, conditions in _required_fields(Stack.of(scope).resolve(filters)):
            if field not in _envelope_fields() and not field.startswith("domainRef."):
                yield (
                    f"filters has a condition on {field!r}, which no event from this library can match. An "
                    "event bus sees only the envelope's fields, not the payload or attributes. Fix: publish the value "
                    "in domain_ref, and filter by domainRef, as in {'domainRef': {'region': ['eu']}}. If another "
                    "producer adds this field, acknowledge this finding."
                )
            kind = _envelope_fields().get(field, "")
            if kind in _WRONG_TYPES and all(isinstance(value, _WRONG_TYPES[kind]) for value in conditions):
                yield (
                    f"filters compares {field!r} with {conditions}, which no event from this library can match. An "
                    f"event bus doesn't convert between strings and numbers. Fix: write the values as {kind}s."
                )

    report_at_synth(scope, "bus-filter", problems)


def _required_fields(pattern: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, list[Any]]]:
    """Yield the dotted name and the conditions of each field that can match only if the field exists."""
    if isinstance(pattern, list):
        if {"exists": False} not in pattern:
            yield ".".join(path), pattern
    elif isinstance(pattern, Mapping) and not is_unknown(pattern):
        for name, value in pattern.items():
            if name == OR:
                for alternative in value:
                    yield from _required_fields(alternative, path)
            else:
                yield from _required_fields(value, (*path, name))


@cache
def _envelope_fields() -> Mapping[str, str]:
    """Return the type of each field that holds a value, by dotted name, according to the envelope's JSON schemas."""
    fields = {FOR_ALL_ENDPOINTS: "boolean"}
    for version in (ENVELOPE_VERSION, COMPRESSED_ENVELOPE_VERSION):
        schema = json.loads((files("claim_check") / "schema" / f"envelope-v{version}.json").read_bytes())
        for name, field in schema["properties"].items():
            members = {f"{name}.{inner}": member for inner, member in field.get("properties", {}).items()}
            fields |= {path: str(member.get("type")) for path, member in (members or {name: field}).items()}
    del fields["domainRef"]
    return fields
