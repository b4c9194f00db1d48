"""Mistakes are collected, and raised once."""

import pytest
from aws_cdk import Duration, Size, Token

from claim_check_cdk.base.tokens import known, known_bytes, known_seconds, lazy_number
from claim_check_cdk.base.validation import InvalidSettingsError, Mistakes


def test_raise_all_does_nothing_without_mistakes() -> None:
    mistakes = Mistakes("Queue 'A'")
    mistakes.require_range("c", 5, low=5, high=5, fix="fix")
    mistakes.require_range("d", None, low=5, high=5, fix="fix")
    mistakes.raise_all()


def test_all_mistakes_are_raised_at_once_with_argument_value_limit_and_fix() -> None:
    mistakes = Mistakes("Queue 'A'")
    mistakes.add("name", "x y", "must have no space", "rename it")
    mistakes.require_range("size", 11, low=1, high=10, unit="s", fix="lower it")
    with pytest.raises(InvalidSettingsError) as raised:
        mistakes.raise_all()
    assert str(raised.value) == (
        "Queue 'A' has 2 invalid settings:\n"
        "  - name = x y: must have no space. Fix: rename it.\n"
        "  - size = 11 s: must be from 1 to 10 s. Fix: lower it."
    )
    assert [mistake.argument for mistake in raised.value.mistakes] == ["name", "size"]


def test_the_message_for_one_mistake_is_singular() -> None:
    mistakes = Mistakes("Queue 'A'")
    mistakes.add("name", "x", "must", "do")
    with pytest.raises(InvalidSettingsError, match="has 1 invalid setting:"):
        mistakes.raise_all()


def test_tokens_pass_range_checks_and_count_as_unknown() -> None:
    number, text = lazy_number(lambda: -5), Token.as_string({"Ref": "Parameter"})
    mistakes = Mistakes("Queue 'A'")
    mistakes.require_range("number", number, low=1, high=2, fix="none")
    mistakes.raise_all()
    assert known(text) is None
    assert known(number) is None
    assert known_seconds(Duration.seconds(number)) is None
    assert known_bytes(Size.bytes(Token.as_number({"Ref": "Parameter"}))) is None


def test_concrete_strings_durations_and_sizes_are_converted_to_plain_values() -> None:
    assert known("x") == "x"
    assert known_seconds(Duration.minutes(2)) == 120
    assert known_seconds(Duration.millis(1500)) == 1
    assert known_bytes(Size.kibibytes(2)) == 2048
    assert known_seconds(None) is None
