"""Reads a subscription's ``filters``, and refuses those that are malformed.

Anything that is known only at deployment passes. The CDK leaves None out of a template, so it's ignored here too.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from aws_cdk import aws_sns as sns

from claim_check_cdk.base.tokens import is_token, with_placeholders
from claim_check_cdk.base.validation import Mistake, Mistakes

OR: Final = "$or"

_OPERATORS: Final = ("anything-but", "cidr", "equals-ignore-case", "exists", "numeric", "prefix", "suffix", "wildcard")
_ACCEPTED_OPERATORS: Final = frozenset({*_OPERATORS, "exactly"})
"""Includes ``exactly``, which the matching engine of both services accepts, although their guides don't list it."""

_LIST: Final = "must be a list of values or operators"
_NO_FILTER: Final = "or leave it out to accept any value"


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
