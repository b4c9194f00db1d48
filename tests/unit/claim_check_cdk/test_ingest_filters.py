"""Prefix and suffix filters of an ingest: which overlap, and how each service writes them."""

from __future__ import annotations

from itertools import product
from urllib.parse import unquote_plus

import pytest
from aws_cdk import Aws
from hypothesis import given
from hypothesis import strategies as st

from claim_check_cdk.ingest.filters import (
    ALL_KEYS,
    KeyFilter,
    check_filters,
    encoded,
    key_patterns,
    overlapping,
)
from claim_check_cdk.shared.validation import InvalidSettingsError, Mistakes

EVERY_KEY = ["".join(letters) for length in range(7) for letters in product("ab", repeat=length)]
"""Of two letters, up to the length of the longest prefix and suffix below together."""

SHORT = st.text(alphabet="ab", max_size=3)
FILTERS = st.builds(KeyFilter, prefix=SHORT, suffix=SHORT)


def matches(one: KeyFilter, key: str) -> bool:
    """Whether S3 notifies of a key."""
    return key.startswith(one.prefix) and key.endswith(one.suffix)


def checked(*filters: KeyFilter) -> list[str]:
    """What is wrong with filters."""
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
def test_overlapping_names_every_pair(filters: list[KeyFilter]) -> None:
    expected = [
        (first, second)
        for second in range(len(filters))
        for first in range(second)
        if any(matches(filters[first], key) and matches(filters[second], key) for key in EVERY_KEY)
    ]
    assert sorted(overlapping(filters)) == sorted(expected)


@given(st.text(alphabet=st.characters(exclude_categories=["Cs"]), max_size=20))
def test_what_s3_is_given_decodes_to_the_text(text: str) -> None:
    assert unquote_plus(encoded(text)) == text
    assert encoded(text).isascii()


def test_the_rules_are_url_encoded_as_s3_wants_them() -> None:
    one = KeyFilter(prefix="in coming/é=1/", suffix=".csv")
    assert one.rules() == [
        {"Name": "prefix", "Value": "in+coming/%C3%A9%3D1/"},
        {"Name": "suffix", "Value": ".csv"},
    ]
    assert ALL_KEYS.rules() == []


def test_an_event_pattern_takes_the_text_as_it_is() -> None:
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
def test_filters_that_s3_takes(filters: tuple[KeyFilter, ...]) -> None:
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
def test_filters_that_cannot_be_are_refused(filters: tuple[KeyFilter, ...], texts: list[str]) -> None:
    found = "\n".join(checked(*filters))
    assert all(text in found for text in texts), found
