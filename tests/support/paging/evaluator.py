"""Evaluates a template's alarms over time, as the CloudWatch User Guide describes it. Times are whole minutes.

https://docs.aws.amazon.com/AmazonCloudWatch/latest/monitoring/alarm-evaluation.html
https://docs.aws.amazon.com/AmazonCloudWatch/latest/monitoring/alarms-and-missing-data.html
https://docs.aws.amazon.com/AmazonCloudWatch/latest/monitoring/using-metric-math.html

The guide doesn't say what an expression does with a metric that has never had a value, so there are two `READINGS`.
"""

import ast
import operator
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from tests.support.metric_sources import Watched, of_alarm

_HOUR: Final = 60
_DAY: Final = 24 * _HOUR
_STATISTICS: Final[Mapping[str, Any]] = {"Sum": sum, "Maximum": max, "Minimum": min, "SampleCount": len}
_COMPARISONS: Final = {
    "GreaterThanOrEqualToThreshold": operator.ge,
    "LessThanOrEqualToThreshold": operator.le,
    "LessThanThreshold": operator.lt,
}
_OPERATORS: Final[Mapping[type, Any]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}

AS_ZERO: Final = "counts as zero"
AS_BLANK: Final = "blanks the expression"
READINGS: Final = (AS_ZERO, AS_BLANK)

Values = Mapping[str, float | None]


class Sample(NamedTuple):
    """A value with its timestamp, which CloudWatch receives ``late`` minutes afterward."""

    minute: int
    value: float
    late: int = 0


def is_in_alarm(points: Sequence[bool | None], alarm: Mapping[str, Any]) -> bool:
    """Judge an evaluation range, oldest first. Each point is breaching, not breaching, or missing (None)."""
    periods: int = alarm["EvaluationPeriods"]
    needed: int = alarm.get("DatapointsToAlarm", periods)
    real = [point for point in points if point is not None][-periods:]
    filled = {"breaching": periods - len(real), "notBreaching": 0}[alarm["TreatMissingData"]]
    return sum(real) + filled >= needed


def calculate(node: ast.expr, values: Values, earlier: Callable[[], Iterable[Values]] = tuple) -> float | None:
    """An expression's value at one timestamp. A missing value counts as zero if the other metric has one.

    For ``DIFF``, ``earlier`` returns the values at the earlier timestamps, newest first.
    """

    def of(part: ast.expr) -> float | None:
        return calculate(part, values, earlier)

    match node:
        case ast.Constant(int(number)):
            return number
        case ast.Name(name):
            return values[name]
        case ast.BinOp(left, operation, right) | ast.Compare(left, [operation], [right]):
            results = {side: of(side) for side in (left, right)}
            is_missing = all(result is None or isinstance(side, ast.Constant) for side, result in results.items())
            return None if is_missing else float(_OPERATORS[type(operation)](results[left] or 0, results[right] or 0))
        case ast.Call(ast.Name("FILL"), [series, filler]):
            value = of(series)
            return of(filler) if value is None else value
        case ast.Call(ast.Name("DIFF"), [series]):
            value = of(series)
            preceding = (calculate(series, then) for then in earlier())
            before = next((one for one in preceding if one is not None), None)
            return None if value is None or before is None else value - before
        case ast.Call(ast.Name("IF"), [condition, if_true, if_false]):
            holds = of(condition)
            chosen = (of(if_true) or 0) if holds else of(if_false)
            return None if holds is None else chosen
    raise NotImplementedError(ast.unparse(node))


def state_changes(  # noqa: C901 - its helpers share the alarm's samples
    alarm: Mapping[str, Any],
    samples_of: Callable[[Watched], Sequence[Sample]],
    *,
    until: int,
    look_back: int = 2,
    reading: str = AS_ZERO,
) -> list[int]:
    """The minutes at which an alarm that was created in minute 0 goes into ALARM, back to OK, and so on.

    The evaluation range is ``look_back`` periods longer than the window: 2 in AWS's examples, and otherwise unknown.
    """
    metrics = of_alarm("", alarm)
    period = metrics[0].period // 60
    window = period * alarm["EvaluationPeriods"]
    assert window <= (7 * _DAY if period >= _HOUR else _DAY), "CloudWatch rejects a window this long"
    assert len(metrics) <= 10, "CloudWatch rejects this many metrics"
    queries = alarm.get("Metrics", [{"Expression": "only"}, {"Id": "only"}])
    expression = ast.parse(queries[0]["Expression"], mode="eval").body
    samples = [sorted(samples_of(metric)) for metric in metrics]
    if not any(samples) and not is_in_alarm([], alarm):
        return []
    latest = max((sample.late for series in samples for sample in series), default=0)
    all_exist_from = max(min((one.minute + one.late for one in series), default=until) for series in samples) + 1

    def values_at(end: int, now: int) -> Values:
        values = {}
        for query, metric, series in zip(queries[1:], metrics, samples, strict=True):
            in_period = series[bisect_left(series, (end - period,)) : bisect_left(series, (end,))]
            received = [value for minute, value, late in in_period if minute + late < now]
            values[query["Id"]] = _STATISTICS[metric.statistic](received) if received else None
        return values

    def before(end: int, now: int) -> Iterator[Values]:
        return (values_at(then, now) for then in range(end - period, 0, -period))

    def judge(end: int, now: int) -> bool | None:
        values = values_at(end, now)
        if all(value is None for value in values.values()) and "FILL" not in queries[0]["Expression"]:
            return None
        value = calculate(expression, values, partial(before, end, now))
        return None if value is None else _COMPARISONS[alarm["ComparisonOperator"]](value, alarm["Threshold"])

    # Periods slide: each evaluation has one that ends just then.
    by_end: list[bool | None] = [None] * (until + 1)
    changes: list[int] = []
    step = _HOUR if window > _DAY else 1
    warm_up = alarm.get("WarmUpConfiguration", {}).get("WarmUpPeriodDurationInMinutes", 0)
    for now in range(step, until + 1, step):
        for end in range(max(0, now - latest), now + 1):
            by_end[end] = judge(end, now)
        oldest = max(now % period, now - window - (look_back - 1) * period)
        points = by_end[oldest : now + 1 : period]
        if now < warm_up and len(points) - points.count(None) < alarm["EvaluationPeriods"]:
            continue
        warm_up = 0
        if reading == AS_BLANK and now < all_exist_from:
            points = []
        was_in_alarm = len(changes) % 2 == 1
        if is_in_alarm(points, alarm) != was_in_alarm:
            changes.append(now)
    return changes
