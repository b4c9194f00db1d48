"""Checks a subscription's ``filters``: their form, AWS's limits, and whether the library's events can match them.

Anything that is known only at deployment passes. The CDK leaves None out of a template, so it's ignored here too.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Mapping
from functools import cache
from importlib.resources import files
from typing import Any, Final

from aws_cdk import Stack
from aws_cdk import aws_sns as sns
from constructs import Construct

from claim_check.spec.wire_format import (
    ATTRIBUTE_LEGACY_PAYLOAD_SIZE,
    ATTRIBUTE_PAYLOAD_SIZE,
    COMPRESSED_ENVELOPE_VERSION,
    ENVELOPE_VERSION,
    FOR_ALL_ENDPOINTS,
)
from claim_check_cdk.base.findings import report, report_at_synth
from claim_check_cdk.base.tokens import is_token, with_placeholders
from claim_check_cdk.base.validation import Mistake, Mistakes

OR: Final = "$or"

_OPERATORS: Final = ("anything-but", "cidr", "equals-ignore-case", "exists", "numeric", "prefix", "suffix", "wildcard")
_ACCEPTED_OPERATORS: Final = frozenset({*_OPERATORS, "exactly"})
"""Includes ``exactly``, which the matching engine of both services accepts, although their guides don't list it."""

_LIST: Final = "must be a list of values or operators"
_NO_FILTER: Final = "or leave it out to accept any value"

_MAX_COMBINATIONS: Final = 150
_MAX_ATTRIBUTES: Final = 5
"""SNS limits. See https://docs.aws.amazon.com/sns/latest/dg/subscription-filter-policy-constraints.html."""

_SENT_AS_NUMBERS: Final = frozenset({ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_LEGACY_PAYLOAD_SIZE})

_WRONG_TYPES: Final = {"integer": str, "string": int}
"""For each JSON type of an envelope field, the type of the filter values that look right but never match."""


def check_filter_syntax(mistakes: Mistakes, filters: Mapping[str, Any], *, allows_nesting: bool) -> None:
    """Report each malformed condition. An event bus allows nested fields, and an SNS topic doesn't."""
    for one in _of_fields("filters", filters, allows_nesting=allows_nesting):
        mistakes.add(one.argument, with_placeholders(repr(one.value)), one.limit, with_placeholders(one.fix))


def without_none(mapping: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries that the CDK writes to a template."""
    return {name: value for name, value in mapping.items() if value is not None}


def _of_fields(path: str, fields: Mapping[str, Any], *, allows_nesting: bool) -> Iterator[Mistake]:
    if is_unknown(fields):
        return
    for name, value in without_none(fields).items():
        inner = f"{path}[{name!r}]"
        if isinstance(value, sns.SubscriptionFilter) and not allows_nesting:
            yield Mistake(
                inner, value.conditions, f"{_LIST}, not a SubscriptionFilter", "pass its conditions attribute"
            )
        elif is_unknown(value):
            continue
        elif isinstance(value, Mapping):
            yield from _of_mapping(inner, value, allows_nesting=allows_nesting)
        elif not isinstance(value, list):
            values = sorted(value, key=repr) if isinstance(value, tuple | set | frozenset) else [value]
            yield Mistake(inner, value, _LIST, f"write {values!r}")
        elif name == OR and any(map(_has_fields, value)):
            yield from _of_alternatives(inner, value, allows_nesting=allows_nesting)
        else:
            yield from _of_values(inner, value)


def _of_mapping(path: str, mapping: Mapping[str, Any], *, allows_nesting: bool) -> Iterator[Mistake]:
    if not without_none(mapping):
        yield Mistake(path, mapping, "must not be empty", f"pass a list such as ['eu'], {_NO_FILTER}")
        return
    problems = list(_of_fields(path, mapping, allows_nesting=True))
    if _is_operator(mapping) and (problems or not allows_nesting):
        yield Mistake(path, mapping, _LIST, f"write {[mapping]!r}")
    elif allows_nesting:
        yield from problems
    else:
        yield Mistake(
            path,
            mapping,
            f"{_LIST}, because an SNS topic filters by event attributes, which can't be nested",
            "publish the value in the event's attributes, and filter by it, as in {'region': ['eu']}",
        )


def _of_alternatives(path: str, values: list[Any], *, allows_nesting: bool) -> Iterator[Mistake]:
    alternatives = [value for value in values if value is not None]
    are_filters = all(isinstance(value, Mapping) or is_unknown(value) for value in alternatives)
    if len(alternatives) == 1 or not are_filters:
        yield Mistake(
            path,
            values,
            "must be a list of at least two filters",
            f"write it like [{{'region': ['eu']}}, {{'plan': ['pro']}}], or pass a single filter without {OR!r}",
        )
        return
    for index, value in enumerate(values):
        if isinstance(value, Mapping):
            yield from _of_fields(f"{path}[{index}]", value, allows_nesting=allows_nesting)


def _of_values(path: str, values: list[Any]) -> Iterator[Mistake]:
    if all(value is None for value in values):
        yield Mistake(path, values, "must not be empty", f"list at least one value, {_NO_FILTER}")
    for index, value in enumerate(values):
        if isinstance(value, list | tuple):
            yield Mistake(f"{path}[{index}]", value, "must not be a list", "put its items directly in the outer list")
        elif _has_fields(value):
            yield Mistake(
                f"{path}[{index}]",
                value,
                f"must have exactly one of the operators {', '.join(_OPERATORS)}",
                "write one operator in each item, as in [{'prefix': 'eu'}]. An event passes if any one item matches",
            )


def _is_operator(mapping: Mapping[str, Any]) -> bool:
    names = without_none(mapping).keys()
    return len(names) == 1 and names <= _ACCEPTED_OPERATORS


def _has_fields(value: object) -> bool:
    return isinstance(value, Mapping) and not _is_operator(value) and not is_unknown(value)


def is_unknown(value: object) -> bool:
    """Return whether a value is a token, an intrinsic function, or another object that the CDK resolves."""
    if isinstance(value, Mapping):
        return any(name == "Ref" or str(name).startswith("Fn::") or is_token(name) for name in value)
    return is_token(value) or not isinstance(value, str | int | float | list | tuple | set | frozenset)


# --- SNS topics ------------------------------------------------------------------------------------------------------


def check_no_numbers(scope: Construct, policy: Mapping[str, Any]) -> None:
    """Report each attribute that a filter policy compares with a number. Another producer may still send one."""

    def problems() -> Iterator[str]:
        for name in sorted(set(_compared_with_numbers(Stack.of(scope).resolve(policy))) - _SENT_AS_NUMBERS):
            yield (
                f"filters compares {name!r} with a number, but this library sends attributes as strings. SNS compares "
                "numbers only with Number attributes, so it can drop events that the emulator delivers. Fix: compare "
                "with strings, as in ['1', '2']. For a range, publish a label such as 'large', and filter by that. If "
                "another producer sends this attribute as a Number, acknowledge this finding."
            )

    report_at_synth(scope, "numeric-filter", problems)


def _compared_with_numbers(policy: object) -> Iterator[str]:
    if not isinstance(policy, Mapping) or is_unknown(policy):
        return
    for name, conditions in policy.items():
        if name == OR and isinstance(conditions, list):
            for alternative in conditions:
                yield from _compared_with_numbers(alternative)
        elif _is_numeric(conditions):
            yield name


def _is_numeric(condition: object) -> bool:
    if isinstance(condition, list):
        return any(map(_is_numeric, condition))
    if isinstance(condition, Mapping):
        return "numeric" in condition or _is_numeric(condition.get("anything-but"))
    return isinstance(condition, int | float) and not isinstance(condition, bool)


def check_sns_limits(scope: Construct, policy: Mapping[str, Any]) -> None:
    """Report a filter policy that exceeds the limits of SNS."""
    if (combinations := _combinations(policy)) > _MAX_COMBINATIONS:
        report(
            scope,
            "quota",
            f"event_types, tenants and filters = {combinations} combinations of values: must be at most "
            f"{_MAX_COMBINATIONS} for an SNS topic, which multiplies the number of values in each list. Fix: divide "
            "the values among several pipelines or, without FIFO, use an event bus for both the publishers and the "
            "subscribers. If you only list fewer values, SNS drops the events that have the others.",
        )
    if (attributes := len(policy.keys() - {OR})) > _MAX_ATTRIBUTES:
        report(
            scope,
            "quota",
            f"event_types, tenants and filters = {attributes} attributes: must be at most {_MAX_ATTRIBUTES} for an SNS "
            "topic. Fix: filter by fewer attributes, or subscribe to an event bus.",
        )


def _combinations(policy: Mapping[str, Any]) -> int:
    counts = []
    for name, values in policy.items():
        if not isinstance(values, list | tuple):
            continue
        if name == OR and all(isinstance(alternative, Mapping) for alternative in values):
            counts.append(sum(map(_combinations, values)))
        else:
            counts.append(len(values))
    return math.prod(counts)


# --- Event buses -----------------------------------------------------------------------------------------------------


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
