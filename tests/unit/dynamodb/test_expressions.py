"""Expressions that DynamoDB's developer guide rules out, and what their errors say."""

from contextlib import suppress
from datetime import UTC, datetime

import pytest
from boto3.dynamodb.conditions import Attr
from hypothesis import given
from hypothesis import strategies as st

from claim_check import Table, TransactionLimit
from claim_check.dynamodb.expressions import InvalidExpression, check_expressions
from claim_check.dynamodb.writes import checked_write
from claim_check.testing import run


def check(*, update=None, condition=None):
    text = update or condition
    names = {"#n": "a"} if "#n" in text else {}
    values = {":v": 1} if ":v" in text else {}
    check_expressions(update=update, condition=condition, names=names, values=values, key_names=["pk"])


@pytest.mark.parametrize(
    "update, problem",
    [
        ("a = :v", "character 1: expected SET, REMOVE, ADD or DELETE"),
        ("SET a = 4711", "character 9: expected an attribute name or a placeholder"),
        ("SET a = '4711'", "character 9: expected an attribute name or a placeholder"),
        ("SET _id = :v", "character 5: expected an attribute name"),
        ("SET a = :v,", "character 12"),
        ("SET a = :v b = :v", "a comma between their actions"),
        ("SET a = :v SET b = :v", "each at most once"),
        ("SET a = :v + :v + :v", "character 17"),
        ("SET status = :v", 'Fix: write #status, and pass names={"#status": "status"}'),
        ("SET pk = :v", "changes the key attribute pk"),
        ("SET a = :v, #n = :v", "one attribute twice"),
        ("SET a.b[1] = :v, aa = :v REMOVE a", "one attribute twice"),
        pytest.param("SET a = " + "(" * 4000, "nested too deeply", id="parentheses"),
    ],
)
def test_the_error_for_an_invalid_update_expression_suggests_a_fix_and_hides_attribute_values(update, problem):
    with pytest.raises(InvalidExpression, match="Fix: ") as caught:
        check(update=update)
    assert problem in str(caught.value)
    assert "4711" not in str(caught.value)


@pytest.mark.parametrize(
    "condition, problem",
    [
        ("a != :v", "character 3: expected one of = <>"),
        ("a + b = :v", "character 3: expected one of = <>"),
        ("a = :v && b = :v", "character 8: expected AND, OR or the end"),
        ("Contains(a, :v)", "expected one of the functions attribute_exists"),
        pytest.param(f"a IN ({', '.join([':v'] * 101)})", "more than 100 values", id="IN"),
    ],
)
def test_an_invalid_condition_expression_raises_with_the_problem(condition, problem):
    with pytest.raises(InvalidExpression, match=problem):
        check(condition=condition)


def test_an_update_may_set_several_attribute_paths_with_a_common_prefix():
    assert check(update="SET a.b = :v, a.c = :v, d[1] = :v, d[10] = :v, pk2 = :v, e.pk = (a + :v)") is None


TOKENS = ["SET", "ADD", "NOT", "AND", "IN", "BETWEEN", "size", "a", "#n", ":v", "0", "ü", *"()[].,=+#:"]


@given(st.lists(st.sampled_from(TOKENS), min_size=1).map(" ".join))
def test_arbitrary_text_is_either_accepted_or_raises_invalid_expression(text):
    for kind in ("update", "condition"):
        with suppress(InvalidExpression):
            assert check(**{kind: text}) is None


# --- Local times ------------------------------------------------------------------------------------------------------
# A condition that orders a time with an offset is refused, because DynamoDB compares it as a string.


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
def test_a_time_that_is_ordered_is_refused(condition):
    with pytest.raises(TransactionLimit, match=r"table readings: .* isn't in UTC"):
        update(condition)


def test_catching_the_refusal_does_not_drop_the_write():
    def handle(_, tx):
        with suppress(TransactionLimit):
            tx.put(TABLE, {"pk": "a"}, condition=Attr("seen").lt(LOCAL))

    assert run(handle).dead_lettered == "HandlerFailed"


@pytest.mark.parametrize("condition", [None, "n < :n", "seen <> :t", "seen IN (:t)", "(seen = :t) AND n < :n"])
def test_a_time_that_is_not_ordered_is_stored_unchanged(condition):
    assert update(condition).values[":t"] == "2026-07-01T12:00:00+02:00"


@pytest.mark.parametrize("moment", [LOCAL.astimezone(UTC), LOCAL.isoformat(), LOCAL.replace(tzinfo=None), LOCAL.date()])
def test_other_values_can_be_ordered(moment):
    assert update("seen < :t", moment).condition == "seen < :t"
