"""Reports SNS filters that compare numbers, because the library sends attributes as strings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from aws_cdk import Stack
from constructs import Construct

from claim_check.spec.wire_format import ATTRIBUTE_LEGACY_PAYLOAD_SIZE, ATTRIBUTE_PAYLOAD_SIZE
from claim_check_cdk.base.findings import report_at_synth
from claim_check_cdk.routes.filter_syntax import OR, is_unknown

_SENT_AS_NUMBERS: Final = frozenset({ATTRIBUTE_PAYLOAD_SIZE, ATTRIBUTE_LEGACY_PAYLOAD_SIZE})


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
