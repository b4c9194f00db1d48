"""The values that a handler can write, and what its tests see of them."""

import enum
import json
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import numpy as np
import pandas as pd
import pydantic
import pytest
from boto3.dynamodb.types import Binary, TypeDeserializer, TypeSerializer
from hypothesis import given
from hypothesis import strategies as st

from claim_check import Condition, Table, Transaction, TransactionLimit
from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.runtime import Deadline
from claim_check.testing import InMemoryOutbox, run, run_ingest
from claim_check.testing.clock import ManualClock

ROWS = Table("rows", partition_key="pk")
ID = UUID("0b5bd1a2-6f2f-4a3e-9d2b-5a3f6c2d9e10")


class Status(enum.Enum):
    PAID = "paid"


@dataclass
class Line:
    pk: str
    price: float


class Order(pydantic.BaseModel):
    pk: UUID
    total: Decimal
    placed_on: date = pydantic.Field(alias="placedOn")
    lines: list[Line]


def transaction():
    return Transaction(DynamoDbUnit(Deadline(ManualClock().runtime(), 60)))


def written(value):
    tx = transaction()
    tx.put(ROWS, {"pk": "1", "v": value})
    return tx.writes[0].item["v"]


@pytest.mark.parametrize(
    "value, stored",
    [
        (19.99, {"N": "19.99"}),
        (2.0, {"N": "2"}),
        (-0.0, {"N": "0"}),
        (1e23, {"N": "1E+23"}),
        (0.1 + 0.2, {"N": "0.30000000000000004"}),
        (10**40, {"N": "1E+40"}),
        (Decimal("0E+200"), {"N": "0"}),
        ({0.1, Decimal("0.1")}, {"NS": ["0.1"]}),
        ({"a": [(2.5,)]}, {"M": {"a": {"L": [{"L": [{"N": "2.5"}]}]}}}),
        ({2026: "", ID: None}, {"M": {"2026": {"S": ""}, str(ID): {"NULL": True}}}),
        (datetime(2026, 7, 6, 10, tzinfo=UTC), {"S": "2026-07-06T10:00:00+00:00"}),
        (date(2026, 7, 6), {"S": "2026-07-06"}),
        (time(10, 15), {"S": "10:15:00"}),
        ({ID}, {"SS": [str(ID)]}),
        (Status.PAID, {"S": "paid"}),
        (Line("a", 2.5), {"M": {"pk": {"S": "a"}, "price": {"N": "2.5"}}}),
        (Binary(b"x"), {"B": b"x"}),
        (np.float64(19.99), {"N": "19.99"}),
        (np.float32(19.99), {"N": "19.99"}),
        (np.int64(7), {"N": "7"}),
        (np.True_, {"BOOL": True}),
        (np.array([[1.5]], dtype="float32"), {"L": [{"L": [{"N": "1.5"}]}]}),
        (np.datetime64("2026-07-06T10:00:00.000000001"), {"S": "2026-07-06T10:00:00.000000001"}),
        (pd.Timestamp("2026-07-06T10:00Z"), {"S": "2026-07-06T10:00:00+00:00"}),
    ],
    ids=repr,
)
def test_each_python_type_is_stored_as_the_expected_dynamodb_type(value, stored):
    assert to_dynamodb({"v": written(value)}) == {"v": stored}


@pytest.mark.parametrize(
    "value, problem",
    [
        (float("nan"), "is a float that is NaN or infinite"),
        (Decimal("-Infinity"), "is a Decimal that is NaN or infinite"),
        (Decimal("sNaN"), "is a Decimal that is NaN or infinite"),
        (Decimal(4711.99), "is of type Decimal with 43 digits; DynamoDB allows 38"),  # noqa: RUF032 - the mistake
        (int("4711" * 10), "is of type int with 40 digits"),
        (4711e300, "is of type float with a magnitude outside"),
        (pd.NaT, "is NaT"),
        (np.datetime64("NaT", "ns"), "is NaT"),
        (pd.NA, "is of type NAType"),
        (timedelta(4711), "is of type timedelta"),
        (np.timedelta64(4711, "ns"), "is of type timedelta64"),
        (Line, "is of type type"),
        (set(), "is an empty set"),
        ({"4711", 4711}, "is a set of int and str"),
        ("4711\ud800", "has text with a lone surrogate"),
        ({"4711\ud800": 1}, "has a key that has text with a lone surrogate"),
        ({(4711,): 1}, "has a key of type tuple"),
        ({4711: 1, "4711": 2}, "has two keys that convert to the same string"),
    ],
    ids=lambda value: "set" if isinstance(value, set) else ascii(value),  # its order differs between processes
)
def test_an_unsupported_value_error_names_the_path_type_and_fix_but_not_the_value(value, problem):
    tx = transaction()
    with pytest.raises(TransactionLimit) as caught:
        tx.put(ROWS, {"pk": "1", "order lines": [{}, {"ann@example.com": {"price": value}}]})
    assert str(caught.value).startswith(f"table rows: order lines[1].*.price {problem}")
    assert ". Fix: " in str(caught.value)
    assert "4711" not in str(caught.value)
    with pytest.raises(TransactionLimit, match=f"table rows: :v {problem}"):
        tx.check(ROWS, {"pk": "1"}, condition=Condition(expression="v = :v", values={":v": value}))
    assert tx.writes == ()


def test_a_value_that_contains_itself_is_rejected():
    cycle = []
    cycle.append(cycle)
    with pytest.raises(TransactionLimit, match=r"v(\[0\])+\.\.\. is nested deeper than the 32 levels"):
        written(cycle)


@pytest.mark.parametrize(
    "write, problem",
    [
        (lambda tx: tx.put("rows", {"pk": "1"}), "table: of type str. Fix: pass Table"),
        (lambda tx: tx.put(ROWS, ["pk"]), "the item is of type list. Fix: pass a dict"),
        (lambda tx: tx.delete(ROWS, "pk"), "the key is of type str. Fix: pass a dict"),
        (lambda tx: tx.put(ROWS, {"pk": "1"}, condition=7), "condition: of type int. Fix: pass a string"),
        (lambda tx: tx.put(ROWS, {"pk": "1"}, condition=" "), "condition: an empty string"),
        (lambda tx: tx.put(ROWS, {"pk": "1"}, condition="a = :b"), "a string cannot define its placeholders"),
        (lambda tx: tx.put(ROWS, {"pk": "1", "a" * 65_536: 1}), "attribute name of 65536 bytes"),
        (lambda tx: tx.update(ROWS, {"pk": "1"}, "REMOVE #a", names={"#a": ""}), "attribute name of 0 bytes"),
        (lambda tx: tx.update(ROWS, {"pk": "1"}, "REMOVE #a", names={"#a": 1}), "attribute name of type int"),
        (lambda tx: tx.update(ROWS, {"pk": "1"}, ["REMOVE a"]), "update expression is of type list"),
    ],
)
def test_an_invalid_argument_raises_an_error_that_names_it(write, problem):
    with pytest.raises(TransactionLimit) as caught:
        write(transaction())
    assert problem in str(caught.value)


def test_an_item_can_be_a_pydantic_model_a_dataclass_or_a_pandas_row():
    order = Order(pk=ID, total=Decimal("19.99"), placedOn=date(2026, 7, 6), lines=[Line("tea", 2.5)])

    def handle(_, tx):
        tx.put(ROWS, order)
        tx.put(ROWS, Line("a", 2.5))
        tx.put(ROWS, pd.DataFrame({"pk": ["b"], "amount": [3]}).iloc[0])

    rows = run(handle).rows("rows")
    lines = [{"pk": "tea", "price": 2.5}]
    assert rows == [
        {"pk": str(ID), "total": Decimal("19.99"), "placedOn": "2026-07-06", "lines": lines},
        {"pk": "a", "price": 2.5},
        {"pk": "b", "amount": 3},
    ]
    assert Order.model_validate(from_dynamodb(to_dynamodb(rows[0]))) == order


def test_delete_ignores_attributes_that_are_not_part_of_the_key():
    tx = transaction()
    tx.delete(ROWS, {"pk": ID, "other": object()})
    assert tx.writes[0].key == {"pk": str(ID)}


def test_testing_helpers_keep_the_original_number_and_tuple_types():
    item = {"pk": 0.1, "float": 19.99, "decimal": Decimal("19.99"), "int": 3, "pair": (1, 2.5), "set": {2.5}}
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        tx.put(ROWS, item)
    ingested = run_ingest(lambda *given: given[-1].put(ROWS, item), lambda *_: None, ("a", b"x"))
    for result in (run(lambda _, tx: tx.put(ROWS, item)), outbox, ingested):
        assert result.rows("rows") == [item]


def test_a_float_and_the_equal_decimal_are_the_same_key():
    tx = transaction()
    tx.put(ROWS, {"pk": 0.1})
    with pytest.raises(TransactionLimit, match="one item twice"):
        tx.delete(ROWS, {"pk": Decimal("0.10")})


def test_mutating_a_nested_value_after_a_write_does_not_change_the_write():
    tags, content, tx = ["a"], bytearray(b"x"), transaction()
    tx.put(ROWS, {"pk": content, "nested": {"tags": tags}})
    tx.update(ROWS, {"pk": "2"}, "SET tags = :tags", values={":tags": tags})
    for _ in range(2):
        tx.append(ROWS, {"pk": "3"}, "all", [tags], most=5)
    tags.append(object())
    content.clear()
    put, update, append = tx.writes
    assert put.item == {"pk": b"x", "nested": {"tags": ["a"]}}
    assert update.values == {":tags": ["a"]}  # noqa: PD011 - no data frame
    assert append.values[":more"] == [["a"], ["a"]]  # noqa: PD011 - no data frame


def nested(leaves):
    return st.recursive(
        leaves, lambda inner: st.lists(inner) | st.dictionaries(st.text(min_size=1), inner), max_leaves=10
    )


DECIMALS = st.builds(
    lambda digits, exponent: Decimal(f"{digits}E{exponent}"),
    st.integers(-(10**38) + 1, 10**38 - 1).filter(bool),
    st.integers(-130, 88),
)
SETS = st.one_of(st.sets(kind, min_size=1) for kind in (st.text(), st.binary(), DECIMALS, st.booleans()))


@given(nested(st.none() | st.booleans() | st.text() | st.binary() | st.integers(-(10**37), 10**37) | DECIMALS | SETS))
def test_any_value_that_boto3_accepts_is_stored_as_boto3_would_store_it(value):
    ours = to_dynamodb({"v": written(value)})
    theirs = TypeDeserializer().deserialize(TypeSerializer().serialize(value))
    assert TypeDeserializer().deserialize(ours["v"]) == theirs
    assert from_dynamodb(ours) == {"v": theirs}


@given(nested(st.floats(1e-129, 1e125) | st.floats(-1e125, -1e-129) | st.text() | st.none()))
def test_parsed_json_numbers_are_stored_with_their_original_digits(document):
    text = json.dumps(document)
    stored = from_dynamodb(to_dynamodb({"v": written(json.loads(text))}))
    assert stored == {"v": json.loads(text, parse_float=Decimal)}


def test_optional_libraries_are_not_imported():
    program = (
        "import sys, uuid; from claim_check import Event, Table; from claim_check.testing import run; "
        "Event.json([uuid.uuid4()], event_type='A', tenant_id=1); "
        "assert run(lambda _, tx: tx.put(Table('t', 'pk'), {'pk': object()})).dead_lettered; "
        "print(sorted({'numpy', 'pandas', 'pydantic', 'boto3'} & set(sys.modules)))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"
