"""Prefix and suffix filters of an ingest: which overlap, and how each service writes them."""

from itertools import product
from urllib.parse import unquote_plus

import pytest
from aws_cdk import Aws
from hypothesis import given
from hypothesis import strategies as st

from claim_check_cdk.base.validation import InvalidSettingsError, Mistakes
from claim_check_cdk.routes.key_filters import (
    ALL_KEYS,
    KeyFilter,
    check_filters,
    encoded,
    key_patterns,
    overlapping,
    spread_over_rules,
)

EVERY_KEY = ["".join(letters) for length in range(7) for letters in product("ab", repeat=length)]
"""Of two letters, up to the length of the longest prefix and suffix below together."""

SHORT = st.text(alphabet="ab", max_size=3)
FILTERS = st.builds(KeyFilter, prefix=SHORT, suffix=SHORT)


def matches(one: KeyFilter, key: str) -> bool:
    return key.startswith(one.prefix) and key.endswith(one.suffix)


def checked(*filters: KeyFilter) -> list[str]:
    mistakes = Mistakes("test")
    check_filters(mistakes, filters)
    try:
        mistakes.raise_all()
    except InvalidSettingsError as error:
        return [str(mistake) for mistake in error.mistakes]
    return []


@given(FILTERS, FILTERS)
def test_two_filters_overlap_exactly_if_some_key_matches_both(one: KeyFilter, other: KeyFilter) -> None:
    assert one.overlaps(other) == any(matches(one, key) and matches(other, key) for key in EVERY_KEY)
    assert one.overlaps(other) == other.overlaps(one)


@given(st.lists(FILTERS, max_size=5))
def test_overlapping_returns_every_overlapping_pair(filters: list[KeyFilter]) -> None:
    expected = [
        (first, second)
        for second in range(len(filters))
        for first in range(second)
        if any(matches(filters[first], key) and matches(filters[second], key) for key in EVERY_KEY)
    ]
    assert sorted(overlapping(filters)) == sorted(expected)


@given(st.text(alphabet=st.characters(exclude_categories=["Cs"]), max_size=20))
def test_an_encoded_filter_is_ascii_and_decodes_to_the_original(text: str) -> None:
    assert unquote_plus(encoded(text)) == text
    assert encoded(text).isascii()


def test_s3_filter_rules_are_url_encoded() -> None:
    one = KeyFilter(prefix="in coming/é=1/", suffix=".csv")
    assert one.rules() == [
        {"Name": "prefix", "Value": "in+coming/%C3%A9%3D1/"},
        {"Name": "suffix", "Value": ".csv"},
    ]
    assert ALL_KEYS.rules() == []


def test_eventbridge_patterns_are_not_url_encoded() -> None:
    assert key_patterns(
        [
            KeyFilter(prefix="a b/"),
            KeyFilter(suffix=".é"),
            KeyFilter(prefix="x\\", suffix=".csv"),
        ]
    ) == [{"prefix": "a b/"}, {"suffix": ".é"}, {"wildcard": "x\\\\*.csv"}]
    assert key_patterns([KeyFilter(prefix="a/"), ALL_KEYS]) == []


@pytest.mark.parametrize(
    "filters",
    [
        (ALL_KEYS,),
        (KeyFilter(prefix="in/"), KeyFilter(prefix="out/")),
        (KeyFilter(prefix="in/", suffix=".csv"), KeyFilter(prefix="in/", suffix=".json")),
    ],
    ids=["all", "prefixes", "suffixes"],
)
def test_valid_filters_are_accepted(filters: tuple[KeyFilter, ...]) -> None:
    assert checked(*filters) == []


@pytest.mark.parametrize(
    "filters, texts",
    [
        ((KeyFilter(prefix="a/"), KeyFilter(prefix="a/b/")), ["filters[1]", "overlaps filters[0]"]),
        ((KeyFilter(suffix=".csv"), KeyFilter(prefix="in/")), ["overlaps filters[0]"]),
        ((KeyFilter(prefix="in/*"),), ["filters[0].prefix = 'in/*'", "S3 takes literally"]),
        ((KeyFilter(suffix="?.csv"),), ["filters[0].suffix"]),
        ((KeyFilter(prefix="${aws:username}/"),), ["filters[0].prefix"]),
        ((KeyFilter(prefix=Aws.STACK_NAME),), ["filters[0].prefix", "must be known at synth"]),
    ],
    ids=[
        "prefix-in-prefix",
        "prefix-and-suffix",
        "star",
        "question-mark",
        "variable",
        "token",
    ],
)
def test_invalid_filters_are_rejected(filters: tuple[KeyFilter, ...], texts: list[str]) -> None:
    found = "\n".join(checked(*filters))
    assert all(text in found for text in texts), found


def partners(count, suffix=".csv"):
    return [KeyFilter(prefix=f"in/{number:02}/", suffix=suffix) for number in range(count)]


def in_one_folder(*suffixes):
    return [KeyFilter(prefix="in/", suffix=suffix) for suffix in suffixes]


@pytest.mark.parametrize(
    "filters, sizes",
    [
        (partners(9), [9]),
        (partners(20), [9, 9, 2]),
        (partners(20, suffix=""), [20]),
        ([*partners(10), KeyFilter(prefix="other/")], [10, 1]),
        (in_one_folder(".csv", ".tsv", ".xml", ".txt", ".pdf", ".zip"), [4, 2]),
        (in_one_folder(".csv.gz", ".csv.xz", ".csv.zip", ".csv.bz2"), [3, 1]),
        ([*in_one_folder(".xml"), *partners(8)], [4, 5]),
        ([ALL_KEYS], [1]),
    ],
)
def test_wildcard_filters_are_spread_over_several_rules(filters, sizes):
    assert [len(group) for group in spread_over_rules(filters)] == sizes


def partial_matches(filters, key):
    """In how many ways a key can be the start of a match of a wildcard pattern."""
    count = 0
    for one in filters:
        if one.prefix and one.suffix and key.startswith(one.prefix):
            rest = key.removeprefix(one.prefix)
            count += max(2, sum(rest.endswith(one.suffix[:length]) for length in range(len(one.suffix) + 1)))
        elif one.prefix and one.suffix:
            count += one.prefix.startswith(key)
    return count


def rule_of_each(filters):
    return {one: number for number, group in enumerate(spread_over_rules(filters)) for one in group}


MANY_FILTERS = st.lists(FILTERS, min_size=10, max_size=25, unique=True)


@given(MANY_FILTERS)
def test_filters_are_split_so_that_no_rule_has_a_wildcard_complexity_above_nine(filters):
    groups = spread_over_rules(filters)
    assert sorted(map(str, filters)) == sorted(str(one) for group in groups for one in group)
    assert max(partial_matches(group, key) for group in groups for key in EVERY_KEY) <= 9


@given(MANY_FILTERS, st.integers(0, 9))
def test_adding_a_filter_never_moves_another_to_an_earlier_rule(filters, position):
    after = rule_of_each(filters)
    assert rule_of_each(filters[:-1]).items() <= after.items()
    before = rule_of_each(filters[:position] + filters[position + 1 :])
    assert all(after[one] >= number for one, number in before.items())
