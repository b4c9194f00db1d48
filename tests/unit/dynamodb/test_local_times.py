"""A condition that orders a time with an offset causes a warning, because DynamoDB compares it as a string."""

from datetime import UTC, datetime

import pytest
from boto3.dynamodb.conditions import Attr

from claim_check import Table
from claim_check.dynamodb.writes import checked_write

TABLE = Table("readings", "pk")
LOCAL = datetime.fromisoformat("2026-07-01T12:00+02:00")


def update(condition, moment=LOCAL):
    values = {":t": moment, ":n": 1}
    return checked_write("Update", TABLE, {"pk": "a"}, condition, update="SET seen = :t, n = :n", values=values)


@pytest.mark.parametrize(
    "condition",
    [
        "seen < :t",
        ":t>=seen",
        "n = :n AND NOT (seen > (:t))",
        "seen between opened and :t",
        Attr("seen").between(LOCAL, LOCAL),
        Attr("closes").lte(LOCAL.timetz()),
    ],
)
def test_the_warning_points_at_the_caller_and_the_value_is_unchanged(condition):
    with pytest.warns(UserWarning, match="table readings: .* isn't in UTC") as caught:
        write = update(condition)
    assert [warning.filename for warning in caught] == [__file__]
    assert write.values[":t"] == "2026-07-01T12:00:00+02:00"


@pytest.mark.parametrize("condition", [None, "n < :n", "seen <> :t", "seen IN (:t)", "(seen = :t) AND n < :n"])
def test_a_time_that_is_not_ordered_causes_no_warning(condition, recwarn):
    update(condition)
    assert not recwarn


@pytest.mark.parametrize("moment", [LOCAL.astimezone(UTC), LOCAL.isoformat(), LOCAL.replace(tzinfo=None), LOCAL.date()])
def test_other_values_cause_no_warning(moment, recwarn):
    update("seen < :t", moment)
    assert not recwarn
