"""A transaction rejects a write as soon as it's added, if and only if DynamoDB would reject it.

The emulator takes some expressions that DynamoDB's developer guide rules out: see `unit/dynamodb/test_expressions.py`.
"""

import uuid
from decimal import Decimal

import pytest
from botocore.exceptions import ClientError

from claim_check import Condition, PermanentError, Table, TransactionLimit
from claim_check.dynamodb.client import ConditionFailed, get_item, to_dynamodb, transact
from claim_check.dynamodb.expressions import RESERVED_WORDS
from claim_check.testing import run
from tests.support.effort import sampled
from tests.support.tables import create_table

pytestmark = pytest.mark.integration

ROWS = Table("handler-writes", partition_key="pk", sort_key="sk")


@pytest.fixture(scope="module")
def dynamodb(clients):
    clients.dynamodb.create_table(
        TableName=ROWS.name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("pk", "sk")],
    )
    return clients.dynamodb


def new_key():
    return {"pk": str(uuid.uuid4()), "sk": "-"}


def accepted_by_run(write):
    error = run(lambda _, tx: write(tx), max_attempts=1).error
    assert error is None or isinstance(error, TransactionLimit)
    return error is None


def accepted_by_dynamodb(dynamodb, action, **request):
    request = {name: value for name, value in request.items() if value != {}}
    try:
        dynamodb.transact_write_items(TransactItems=[{action: {"TableName": ROWS.name, **request}}])
    except ClientError as error:
        reasons = [reason["Code"] for reason in error.response.get("CancellationReasons", [])]
        assert reasons or error.response["Error"]["Code"] == "ValidationException"  # noqa: PT017 - both can be right
        return reasons == ["ConditionalCheckFailed"]
    return True


def wrapped(times, leaf=1):
    for _ in range(times):
        leaf = {"a": leaf}
    return leaf


ITEMS = {
    "a float": ({"v": 19.99}, True),
    "38 digits": ({"v": 10**38 - 1}, True),
    "39 digits": ({"v": 10**38 + 1}, False),
    "zeros beyond 38 digits": ({"v": 10**60}, True),
    "the decimal of a float": ({"v": Decimal(19.99)}, False),  # noqa: RUF032 - the mistake
    "the largest number": ({"v": Decimal("9" * 38 + "E+88")}, True),
    "too large": ({"v": -1e126}, False),
    "the smallest number": ({"v": 1e-130}, True),
    "too small": ({"v": 9e-131}, False),
    "empty values": ({"v": ["", b"", [], {}, None, {""}]}, True),
    "an empty set": ({"v": [set()]}, False),
    "a set with a long number": ({"v": {1, 10**38 + 1}}, False),
    "32 levels": ({"v": wrapped(31)}, True),
    "32 levels with a set": ({"v": wrapped(31, {1})}, True),
    "32 levels with an empty map": ({"v": wrapped(31, {})}, True),
    "33 levels": ({"v": wrapped(32)}, False),
    "an empty name": ({"": 1}, False),
    "an empty key": ({"pk": ""}, False),
    "the longest keys": ({"pk": "ü" * 1024, "sk": "ü" * 512}, True),
    "a long partition key": ({"pk": "ü" * 1024 + "x"}, False),
    "a long sort key": ({"sk": "ü" * 512 + "x"}, False),
    "None as key": ({"sk": None}, False),
    "a boolean as key": ({"sk": True}, False),
    "a list as key": ({"sk": ["a"]}, False),
}


@pytest.mark.parametrize("name", ITEMS)
def test_put_accepts_the_same_items_as_dynamodb(dynamodb, name):
    attributes, valid = ITEMS[name]
    item = new_key() | attributes
    assert accepted_by_dynamodb(dynamodb, "Put", Item=to_dynamodb(item)) == valid
    assert accepted_by_run(lambda tx: tx.put(ROWS, item)) == valid


ONE = {":v": 1.5}
UPDATES = [
    ("SET a = :v", {}, ONE, True),
    ("set #n = if_not_exists(#n, :v) + :v remove b, c[0] add d :v", {"#n": "status"}, ONE, True),
    ("SET a = list_append(if_not_exists(a, :v), :v)", {}, {":v": [1]}, True),
    ("SET #0=:0-:0\n", {"#0": "a.b"}, {":0": 1}, True),
    ("ADD a :v DELETE b :v", {}, {":v": {"x"}}, True),
    ("SET a = :v, " + "b" * 4079 + " = :v", {}, ONE, True),
    ("SET a = :v, " + "b" * 4080 + " = :v", {}, ONE, False),
    ("", {}, {}, False),
    ("SET unit-price = :v", {}, ONE, False),
    ("SET a = greatest(a, :v)", {}, ONE, False),
    ("SET a = if_not_exists(a)", {}, {}, False),
    ("SET status = :v", {}, ONE, False),
    ("ADD Count :v", {}, ONE, False),
    ("SET a = :other", {}, ONE, False),
    ("SET #n = :v", {}, ONE, False),
    ("SET a = :v", {"#n": "a"}, ONE, False),
    ("SET a = :v", {}, {**ONE, ":w": 1}, False),
    ("ADD a :v", {}, {":v": "x"}, False),
    ("DELETE a :v", {}, ONE, False),
]


@pytest.mark.parametrize("expression, names, values, valid", UPDATES, ids=lambda value: str(value)[:30])
def test_update_accepts_the_same_expressions_as_dynamodb(dynamodb, expression, names, values, valid):
    key = new_key()
    request = {"ExpressionAttributeNames": names, "ExpressionAttributeValues": to_dynamodb(values)}
    assert (
        accepted_by_dynamodb(dynamodb, "Update", Key=to_dynamodb(key), UpdateExpression=expression, **request) == valid
    )
    assert accepted_by_run(lambda tx: tx.update(ROWS, key, expression, names=names, values=values)) == valid


CONDITIONS = [
    ("a <> :v", True),
    ("not (a.b[2].c >= :v or attribute_not_exists(a)) and size(b) between :v and :v", True),
    ("(a IN (:v, b)) AND NOT contains(b, :v)", True),
    (f"a IN ({', '.join([':v'] * 100)})", True),
    (":v", False),
    ("a == :v", False),
    ("a = :v AND b", False),
    ("a = :v AND size(b)", False),
    ("(a = :v", False),
    ("a BETWEEN :v", False),
    ("a.name = :v", False),
    ("attribute_exists(a)", False),  # does not use :v
]


@pytest.mark.parametrize("expression, valid", CONDITIONS, ids=lambda value: str(value)[:30])
def test_check_accepts_the_same_conditions_as_dynamodb(dynamodb, expression, valid):
    key = new_key()
    request = {"ConditionExpression": expression, "ExpressionAttributeValues": to_dynamodb(ONE)}
    assert accepted_by_dynamodb(dynamodb, "ConditionCheck", Key=to_dynamodb(key), **request) == valid
    assert (
        accepted_by_run(lambda tx: tx.check(ROWS, key, condition=Condition(expression=expression, values=ONE))) == valid
    )


@pytest.mark.parametrize(
    "write, valid",
    [
        (lambda tx: tx.put(ROWS, new_key() | {"v": [{"": 1}]}), False),
        (lambda tx: tx.update(ROWS, new_key(), "SET a = :v", values={":v": {"": 1}}), False),
        (lambda tx: tx.update(ROWS, new_key(), "SET a = ((b + :v))", values=ONE), False),
        (lambda tx: tx.check(ROWS, new_key(), condition="a = b AND ((a = c OR a = d))"), False),
        (lambda tx: tx.check(ROWS, new_key(), condition="((a = b) AND (a = c)) OR (size(a) > b)"), True),
        (lambda tx: tx.check(ROWS, new_key(), condition="NOT " + " OR ".join(["a = b"] * 150)), True),
        (lambda tx: tx.check(ROWS, new_key(), condition=" OR ".join(["a = b"] * 151)), False),
        (lambda tx: tx.check(ROWS, new_key(), condition=" OR ".join(["a BETWEEN b AND c"] * 150)), True),
        (lambda tx: tx.update(ROWS, new_key(), "SET " + ",".join(f"a{n}=b+c" for n in range(300))), True),
        (lambda tx: tx.update(ROWS, new_key(), "SET " + ",".join(f"a{n}=b+c" for n in range(301))), False),
    ],
)
def test_writes_are_checked_against_dynamodb_rules_that_the_emulator_lacks(write, valid):
    assert accepted_by_run(write) == valid


def test_each_reserved_word_is_rejected_by_dynamodb(dynamodb):
    key = to_dynamodb(new_key())
    taken = [
        word
        for word in sampled(sorted(RESERVED_WORDS))
        if accepted_by_dynamodb(dynamodb, "ConditionCheck", Key=key, ConditionExpression=f"attribute_exists({word})")
    ]
    assert taken == []


def test_floats_are_stored_as_decimals_without_binary_rounding_errors(dynamodb):
    key = new_key()

    def commit(write):
        return transact(dynamodb, run(lambda _, tx: write(tx)).writes, token=str(uuid.uuid4()))

    def pay(tx):
        unchanged = Condition(expression="price = :price", values={":price": 19.99})
        tx.update(ROWS, key, "ADD price :more", values={":more": 0.01}, condition=unchanged)

    assert commit(lambda tx: tx.put(ROWS, {**key, "price": 19.99, "sizes": {0.1}, "large": [10**40]})) is None
    assert commit(pay) is None
    expected = {**key, "price": 20, "sizes": {Decimal("0.1")}, "large": [10**40]}
    assert get_item(dynamodb, ROWS.name, key) == expected
    assert commit(pay) == ConditionFailed(0, expected)


# --- Appends in loads -------------------------------------------------------------------------------------------------
# A load's appends have the same result whatever the size of its batches.


class Full(PermanentError):
    code = "Full"


def load(clients, items, size):
    table = Table(create_table(clients), partition_key="pk")

    def save(batch, tx):
        for item in batch:
            for number in item:
                tx.append(table, {"pk": "a"}, "numbers", [number], most=3, if_full=Full())

    result = run(lambda _, tx: tx.load(items, save, size), dynamodb=clients.dynamodb, interruptions=0)
    return result.rows(table)[0]["numbers"], result.dead_lettered


@pytest.mark.parametrize("size", [1, 3, 10, None])
def test_most_counts_what_earlier_items_of_the_batch_appended(clients, size):
    assert load(clients, [[number] for number in range(10)], size) == ([0, 1, 2, 3], "Full")


@pytest.mark.parametrize("size", [1, 2])
def test_the_appends_of_one_item_count_as_one(clients, size):
    assert load(clients, [[0], [1, 2, 3, 4, 5]], size) == ([0, 1, 2, 3, 4, 5], None)
