"""Translates ``filters`` for an event bus, and warns about conditions that none of the library's events can match."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from functools import cache
from importlib.resources import files
from typing import Any

from aws_cdk import Stack
from aws_cdk import aws_sns as sns
from constructs import Construct

from claim_check.wire_format import COMPRESSED_ENVELOPE_VERSION, ENVELOPE_VERSION, FOR_ALL_ENDPOINTS
from claim_check_cdk.base.validation import warn_at_synth
from claim_check_cdk.routes.filter_syntax import OR, is_unknown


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


def warn_of_unwritten_fields(scope: Construct, filters: Mapping[str, Any]) -> None:
    """Warn about each condition that needs a field that envelopes don't have. Another producer may still add it."""

    def problems() -> Iterator[str]:
        for field in _required_fields(Stack.of(scope).resolve(filters)):
            if field not in _envelope_fields() and not field.startswith("domainRef."):
                yield (
                    f"filters has a condition on {field!r}, which no event from this library can match. An "
                    "event bus sees only the envelope's fields, not the payload or attributes. Fix: publish the value "
                    "in domain_ref, and filter by domainRef, as in {'domainRef': {'region': ['eu']}}. If another "
                    "producer adds this field, acknowledge this warning."
                )

    warn_at_synth(scope, "claim-check:bus-filter", problems)


def _required_fields(pattern: Any, path: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield the dotted name of each field whose condition can match only if the field exists."""
    if isinstance(pattern, list):
        if {"exists": False} not in pattern:
            yield ".".join(path)
    elif isinstance(pattern, Mapping) and not is_unknown(pattern):
        for name, value in pattern.items():
            if name == OR:
                for alternative in value:
                    yield from _required_fields(alternative, path)
            else:
                yield from _required_fields(value, (*path, name))


@cache
def _envelope_fields() -> frozenset[str]:
    """Return the dotted name of each field that holds a value, according to the envelope's JSON schemas."""
    fields = {FOR_ALL_ENDPOINTS}
    for version in (ENVELOPE_VERSION, COMPRESSED_ENVELOPE_VERSION):
        schema = json.loads((files("claim_check") / "schema" / f"envelope-v{version}.json").read_bytes())
        for name, field in schema["properties"].items():
            fields |= {f"{name}.{inner}" for inner in field.get("properties", ())} or {name}
    return frozenset(fields - {"domainRef"})
