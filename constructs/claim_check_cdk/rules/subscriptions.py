"""Checks that a subscription's filters can match the library's events, and suit both AWS and the pipeline."""

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from importlib.resources import files
from typing import Any, Final

from aws_cdk import Stack

from claim_check.spec.wire_format import (
    ATTRIBUTE_EVENT_TYPE,
    ATTRIBUTE_LEGACY_PAYLOAD_SIZE,
    ATTRIBUTE_PAYLOAD_SIZE,
    ATTRIBUTE_TENANT_ID,
    COMPRESSED_ENVELOPE_VERSION,
    ENVELOPE_VERSION,
    FOR_ALL_ENDPOINTS,
)
from claim_check_cdk.base.same_resource import is_known_same_resource
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.buckets.bucket_policies import sorted_names
from claim_check_cdk.pipeline.receivers import Subscriber
from claim_check_cdk.routes.subscription import Subscription, is_sns, subscriptions_of
from claim_check_cdk.routes.subscription_filters import OR, is_unknown, with_plain_conditions
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule

_MAX_COMBINATIONS: Final = 150
_MAX_ATTRIBUTES: Final = 5
"""SNS limits. See https://docs.aws.amazon.com/sns/latest/dg/subscription-filter-policy-constraints.html."""

_SENT_AS_NUMBERS: Final = frozenset({ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_LEGACY_PAYLOAD_SIZE})
_WRONG_TYPES: Final = {"integer": str, "string": int}
"""For each JSON type of an envelope field, the type of the filter values that look right but never match."""


@rule(Subscription)
def check_subscription(_: Templates, subscription: Subscription) -> Iterator[ConstructFinding]:
    if is_sns(subscription.topic):
        yield from _check_no_numbers(subscription)
        yield from _check_sns_limits(subscription)
        yield from _check_not_repeated(subscription)
    else:
        yield from _check_fields_exist(subscription)


@rule(Subscriber)
def check_suits_pipeline(_: Templates, subscriber: Subscriber) -> Iterator[ConstructFinding]:
    """Warn if a subscription's filters don't match what the pipeline accepts, or if it ignores ``fair_queues``.

    The filters may let through events that the pipeline rejects. They may also drop foreign messages (messages that
    weren't sent with this library) that the pipeline would accept.
    """
    pipeline = subscriber.pipeline
    props = subscriber.props
    topic = subscriber.topic
    filters = with_plain_conditions(subscriber.filters)
    accepts_foreign = props.get("foreign") is not None
    own_filters = {
        ATTRIBUTE_EVENT_TYPE: ("event_types", props.get("event_types")),
        ATTRIBUTE_TENANT_ID: ("tenants", props.get("tenants")),
    }
    for attribute, (argument, accepted) in own_filters.items():
        if not accepted:
            continue
        names = sorted_names(accepted)
        harmless = [*names, {"exists": False}] if accepts_foreign else names
        if attribute not in filters:
            if accepts_foreign:
                yield ConstructFinding(
                    "filtered-foreign",
                    pipeline,
                    f"Because of {argument}, the subscription drops messages without {attribute}, which includes most "
                    f"foreign messages. Fix: pass filters={{{attribute!r}: {harmless}}} to subscribe(), or acknowledge "
                    "this finding if those producers set it or send directly to the queue. On an SNS topic, also have "
                    "them set at least one attribute on every message, because any filter drops a message that has "
                    "none. An Extended Client adds none to its small messages.",
                )
        elif not _is_subset(filters[attribute], harmless):
            yield ConstructFinding(
                "replaced-filter",
                pipeline,
                f"filters[{attribute!r}] replaces the filter that comes from {argument}, so the pipeline can receive "
                f"events that it dead-letters. Fix: list only values from {argument} there, or leave it out.",
            )
    if props["fair_queues"] and getattr(topic, "fifo", True):  # An event bus has no such attribute.
        yield ConstructFinding(
            "fair-queues",
            pipeline,
            f"fair_queues has no effect on events from '{topic.node.path}', because neither an event bus nor a FIFO "
            "topic passes a message group on to a standard queue. To keep one tenant from delaying the others, use a "
            "standard SNS topic.",
        )


def _is_subset(conditions: object, allowed: Sequence[object]) -> bool:
    return isinstance(conditions, list | tuple) and all(condition in allowed for condition in conditions)


# --- SNS topics -------------------------------------------------------------------------------------------------------


def _check_not_repeated(subscription: Subscription) -> Iterator[ConstructFinding]:
    siblings = subscriptions_of(subscription.node.scopes[-2])
    for other in siblings[: siblings.index(subscription)]:
        if is_known_same_resource(other.topic, subscription.topic):
            yield ConstructFinding(
                "subscribed-twice",
                subscription,
                f"'{other.topic.node.path}' and '{subscription.topic.node.path}' are the same topic, and SNS lets a "
                "queue subscribe to a topic only once. Fix: keep the subscribe() call that you deployed first, with "
                "filters that match all events that you need, and remove the other.",
            )


def _check_no_numbers(subscription: Subscription) -> Iterator[ConstructFinding]:
    """Report each attribute that a filter policy compares with a number. Another producer may still send one."""
    policy = Stack.of(subscription).resolve(subscription.policy)
    for name in sorted(set(_compared_with_numbers(policy)) - _SENT_AS_NUMBERS):
        yield ConstructFinding(
            "numeric-filter",
            subscription,
            f"filters compares {name!r} with a number, but this library sends attributes as strings. SNS compares "
            "numbers only with Number attributes, so it can drop events that the emulator delivers. Fix: compare "
            "with strings, as in ['1', '2']. For a range, publish a label such as 'large', and filter by that. If "
            "another producer sends this attribute as a Number, acknowledge this finding.",
        )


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


def _check_sns_limits(subscription: Subscription) -> Iterator[ConstructFinding]:
    """Report a filter policy that exceeds the limits of SNS."""
    policy = subscription.policy
    if (combinations := _combinations(policy)) > _MAX_COMBINATIONS:
        yield ConstructFinding(
            "quota",
            subscription,
            f"event_types, tenants and filters = {combinations} combinations of values: must be at most "
            f"{_MAX_COMBINATIONS} for an SNS topic, which multiplies the number of values in each list. Fix: divide "
            "the values among several pipelines or, without FIFO, use an event bus for both the publishers and the "
            "subscribers. If you only list fewer values, SNS drops the events that have the others.",
        )
    if (attributes := len(policy.keys() - {OR})) > _MAX_ATTRIBUTES:
        yield ConstructFinding(
            "quota",
            subscription,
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


# --- Event buses ------------------------------------------------------------------------------------------------------


def _check_fields_exist(subscription: Subscription) -> Iterator[ConstructFinding]:
    """Report each condition that needs a field or a type that envelopes lack. Another producer may send it."""
    for field, conditions in _required_fields(Stack.of(subscription).resolve(subscription.policy)):
        if field not in _envelope_fields() and not field.startswith("domainRef."):
            yield ConstructFinding(
                "bus-filter",
                subscription,
                f"filters has a condition on {field!r}, which no event from this library can match. An "
                "event bus sees only the envelope's fields, not the payload or attributes. Fix: publish the value "
                "in domain_ref, and filter by domainRef, as in {'domainRef': {'region': ['eu']}}. If another "
                "producer adds this field, acknowledge this finding.",
            )
        kind = _envelope_fields().get(field, "")
        if kind in _WRONG_TYPES and all(isinstance(value, _WRONG_TYPES[kind]) for value in conditions):
            yield ConstructFinding(
                "bus-filter",
                subscription,
                f"filters compares {field!r} with {conditions}, which no event from this library can match. An "
                f"event bus doesn't convert between strings and numbers. Fix: write the values as {kind}s.",
            )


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
