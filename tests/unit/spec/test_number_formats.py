"""Numbers in messages and variables are written in full, without an exponent."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import pytest

from claim_check.errors import InvalidSetting
from claim_check.spec.environment import Range, Settings
from claim_check_cdk.base.validation import InvalidSettingsError, Mistakes


@dataclass(frozen=True)
class Sizes(Settings):
    part_bytes: Annotated[int, Range(5_242_880, 5_368_709_120)] = 5_242_880
    seconds: float = 1


def test_a_setting_error_prints_large_limits_without_scientific_notation() -> None:
    with pytest.raises(InvalidSetting, match=r"at least 5242880 and at most 5368709120$"):
        Sizes.from_environment({"CLAIM_CHECK_PART_BYTES": "1"})


def test_a_float_setting_round_trips_without_losing_digits() -> None:
    variables = Sizes.to_environment(part_bytes=5_242_880.0, seconds=1_209_600.5)
    assert Sizes.from_environment(variables) == Sizes(part_bytes=5_242_880, seconds=1_209_600.5)


def test_a_construct_error_prints_the_value_and_limits_in_full() -> None:
    mistakes = Mistakes("Queue")
    mistakes.require_range("retention", 1_209_601.0, low=60, high=1_209_600, unit="s", fix="shorten it")
    with pytest.raises(InvalidSettingsError, match="retention = 1209601 s: must be from 60 to 1209600 s"):
        mistakes.raise_all()


def test_no_source_file_formats_numbers_with_the_g_specifier_at_its_default_precision() -> None:
    root = Path(__file__).resolve().parents[3]
    files = [path for folder in ("constructs", "lambda_src", "ops") for path in (root / folder).rglob("*.py")]
    assert files
    found = [path for path in files if re.search(r":,?g\}", path.read_text(encoding="utf-8"))]
    assert found == [], "write :.15g instead of :g"
