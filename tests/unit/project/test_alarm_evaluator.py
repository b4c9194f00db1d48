"""The tests' alarm evaluator agrees with the examples in the CloudWatch User Guide."""

from __future__ import annotations

import ast
from typing import Any

import pytest

from tests.support.paging.evaluator import AS_BLANK, AS_ZERO, Sample, calculate, is_in_alarm, state_changes


def make_alarm(datapoints: int, periods: int, *, minutes: int = 1, missing: str = "notBreaching") -> dict[str, Any]:
    return {
        "Namespace": "AWS/Lambda",
        "MetricName": "Errors",
        "Dimensions": [],
        "Statistic": "Sum",
        "Period": 60 * minutes,
        "Threshold": 1,
        "ComparisonOperator": "GreaterThanOrEqualToThreshold",
        "DatapointsToAlarm": datapoints,
        "EvaluationPeriods": periods,
        "TreatMissingData": missing,
    }


@pytest.mark.parametrize(
    "datapoints, data, if_breaching, if_not_breaching",
    [
        (3, "0-X-X", False, False),
        (3, "0----", False, False),
        (3, "-----", True, False),
        (3, "0XX-X", True, True),
        (3, "--X--", True, False),
        (2, "0-X-X", True, True),
        (2, "00X0X", True, True),
        (2, "0-X--", True, False),
        (2, "----0", True, False),
        (2, "---X-", True, False),
    ],
)
def test_missing_data_is_treated_as_in_the_cloudwatch_guide(
    *, datapoints: int, data: str, if_breaching: bool, if_not_breaching: bool
) -> None:
    points = [{"0": False, "X": True, "-": None}[point] for point in data]
    assert is_in_alarm(points, make_alarm(datapoints, 3, missing="breaching")) == if_breaching
    assert is_in_alarm(points, make_alarm(datapoints, 3)) == if_not_breaching


@pytest.mark.parametrize(
    "expression, expected",
    [
        ("IF(a, b, c)", [30, 0, 20, None, None]),
        ("IF(a, 5, c)", [5, 5, 20, None, None]),
        ("a + b", [31, 1, 0, 0, 30]),
        ("b > a", [1, 0, 0, 0, 1]),
        ("b >= 30", [1, None, 0, 0, 1]),
        ("0 * b", [0, None, 0, 0, 0]),
        ("FILL(b, 7)", [30, 7, 0, 0, 30]),
    ],
)
def test_metric_math_expressions_are_evaluated_for_each_datapoint(expression: str, expected: list[int | None]) -> None:
    series = zip([1, 1, 0, 0, None], [30, None, 0, 0, 30], [0, 0, 20, None, 20], strict=True)
    parsed = ast.parse(expression, mode="eval").body
    assert [calculate(parsed, {"a": a, "b": b, "c": c}) for a, b, c in series] == expected


@pytest.mark.parametrize("earlier, expected", [([3, 9], 2), ([6], -1), ([None, None, 3], 2), ([None], None)])
def test_diff_subtracts_the_preceding_value_however_old(earlier: list[int | None], expected: int | None) -> None:
    parsed = ast.parse("DIFF(a + b)", mode="eval").body
    assert calculate(parsed, {"a": 4, "b": 1}, lambda: [{"a": a, "b": None} for a in earlier]) == expected


@pytest.mark.parametrize(
    "reading, of_b, expected",
    [(AS_ZERO, [], [11, 16]), (AS_BLANK, [], []), (AS_BLANK, [Sample(2, 0)], [11, 16])],
)
def test_a_metric_that_has_never_had_a_value_has_two_readings(
    reading: str, of_b: list[Sample], expected: list[int]
) -> None:
    operands = [
        {
            "Id": name,
            "MetricStat": {
                "Metric": {"Namespace": "N", "MetricName": name, "Dimensions": []},
                "Stat": "Sum",
                "Period": 60,
            },
        }
        for name in "ab"
    ]
    alarm = make_alarm(1, 3) | {"Metrics": [{"Expression": "a + b"}, *operands]}
    samples = {"a": [Sample(10, 1)], "b": of_b}
    assert state_changes(alarm, lambda metric: samples[metric.name], until=60, reading=reading) == expected


@pytest.mark.parametrize("minutes_with_data, expected", [((), [30]), ((10, 11, 12), [18])])
def test_a_warm_up_ends_after_its_time_or_once_data_fills_the_window(
    minutes_with_data: tuple[int, ...], expected: list[int]
) -> None:
    alarm = make_alarm(3, 3, missing="breaching") | {"WarmUpConfiguration": {"WarmUpPeriodDurationInMinutes": 30}}
    assert state_changes(alarm, lambda _: [Sample(minute, 0) for minute in minutes_with_data], until=60) == expected


@pytest.mark.parametrize(
    "alarm, samples, expected",
    [
        pytest.param(make_alarm(1, 3), [Sample(10, 1)], [11, 16], id="the range is longer than the window"),
        pytest.param(make_alarm(1, 1), [Sample(10, 1), Sample(11, 0)], [11, 12], id="newer data comes first"),
        pytest.param(make_alarm(1, 1, minutes=5), [Sample(11, 1)], [12, 27], id="periods slide"),
        pytest.param(make_alarm(1, 3), [Sample(10, 1, late=3)], [14, 16], id="late data"),
        pytest.param(make_alarm(1, 3), [Sample(10, 1, late=12)], [], id="data that comes too late"),
        pytest.param(make_alarm(1, 25, minutes=60), [Sample(2, 1)], [60], id="a multi-day alarm is evaluated hourly"),
    ],
)
def test_alarm_state_changes_follow_the_samples_over_time(
    alarm: dict[str, Any], samples: list[Sample], expected: list[int]
) -> None:
    assert state_changes(alarm, lambda _: samples, until=120) == expected
