"""Sequencers put one key's events in order. See minio/minio#18272."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.ingest.ledger import latest, newer, order
from claim_check.settings import SequencerPad

HEX = st.text("0123456789ABCDEF", min_size=1, max_size=20)
PADS = st.sampled_from(["right", "left"])


@pytest.mark.parametrize("pad", ["right", "left"])
def test_sequencers_of_equal_length_compare_as_strings_with_left_or_right_padding(pad: SequencerPad) -> None:
    assert newer("0055AED6DCD90281E6", "0055AED6DCD90281E5", pad)
    assert not newer("0055AED6DCD90281E5", "0055AED6DCD90281E6", pad)
    assert not newer("0055AED6DCD90281E5", "0055AED6DCD90281E5", pad)


def test_with_left_padding_the_longer_sequencer_is_newer() -> None:
    assert newer("0100", "FF", pad="left")
    assert not newer("FF", "0100", pad="left")


def test_with_right_padding_the_sequencer_with_higher_leading_digits_is_newer() -> None:
    assert newer("FF", "0100")
    assert not newer("0100", "FF")


def test_sequencers_compare_equal_with_right_padding_when_only_trailing_zeros_differ() -> None:
    assert not newer("AB", "AB00")
    assert not newer("AB00", "AB")
    assert newer("AB01", "AB")


def test_case_does_not_matter() -> None:
    assert newer("0b", "0A")
    assert order("0a", "0A") == 0


@given(HEX, HEX, PADS)
def test_two_sequencers_cannot_each_be_newer_than_the_other(a: str, b: str, pad: SequencerPad) -> None:
    assert not (newer(a, b, pad) and newer(b, a, pad))


@given(HEX, HEX, HEX, PADS)
def test_newer_is_transitive(a: str, b: str, c: str, pad: SequencerPad) -> None:
    if newer(a, b, pad) and newer(b, c, pad):
        assert newer(a, c, pad)


@given(HEX, HEX)
def test_left_padding_gives_numeric_order(a: str, b: str) -> None:
    assert newer(a, b, "left") == (int(a, 16) > int(b, 16))


@given(HEX, HEX)
def test_two_s3_sequencers_are_comparable_only_when_they_have_the_same_length(a: str, b: str) -> None:
    if len(a) == len(b):
        assert order(a, b) == newer(a, b) - newer(b, a)
    else:
        assert order(a, b) is None


def test_order_is_unknown_if_a_sequencer_is_missing() -> None:
    assert order(None, "A") is None
    assert order("A", None) is None
    assert order(None, None) is None


@given(HEX, HEX, PADS)
def test_latest_returns_the_later_of_its_arguments(a: str, b: str, pad: SequencerPad) -> None:
    found = latest(a, b, pad)
    assert found in {a, b}
    assert found is not None
    assert not newer(a, found, pad)
    assert not newer(b, found, pad)


def test_latest_ignores_a_missing_sequencer() -> None:
    assert latest(None, "A", "right") == "A"
    assert latest("A", None, "right") == "A"
    assert latest(None, None, "right") is None
