"""When DynamoDB rejects a write at the commit, the error names the table and the cause, but none of the values."""

import uuid
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from claim_check import Table
from claim_check.dynamodb.client import transact
from claim_check.dynamodb.rejected_writes import explain_rejection
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import CommitFailed
from claim_check.testing import run
from tests.support.tables import create_table


@pytest.mark.parametrize(
    "expression, value, advice, corrected",
    [
        ("SET cents = cents + :v", 900, "if_not_exists(), or ADD", "SET cents = if_not_exists(cents, :v) + :v"),
        ("SET billing.note = :v", None, "create the map or list first", "SET billing = :v"),
        ("ADD note :v", 900, "wrong type", "SET note = :v"),
    ],
)
def test_the_recorded_error_has_the_table_and_the_fix(clients, expression, value, advice, corrected):
    table = Table(create_table(clients), "pk")
    clients.dynamodb.put_item(TableName=table.name, Item={"pk": {"S": "s3cret"}, "note": {"S": "s3cret"}})
    recorded = []

    def handle(message, tx):
        recorded.append(message.last_error)
        tx.update(table, {"pk": "s3cret"}, corrected if message.last_error else expression, values={":v": value})

    assert not run(handle, dynamodb=clients.dynamodb).dead_lettered
    [_, error] = recorded
    assert f"ValidationError, HTTP 400. Update on table {table.name}: " in error
    assert advice in error
    assert "index" not in error
    assert "s3cret" not in error


def error_for(response, value):
    """Returns the error of a commit to the tables inbox, orders, and totals. The last write has ``value``."""

    def reject(**_):
        raise ClientError(response | {"ResponseMetadata": {"HTTPStatusCode": 400}}, "TransactWriteItems")

    writes = [
        TableWrite(action="Put", table=table, key={"pk": "a"}, item={"pk": "a", "note": note})
        for table, note in {"inbox": "a", "orders": "a", "totals": value}.items()
    ]
    with pytest.raises(CommitFailed) as raised:
        transact(SimpleNamespace(transact_write_items=reject), writes, token=str(uuid.uuid4()), library_writes=1)
    assert "s3cret" not in str(raised.value)
    return str(raised.value)


def canceled(message, code="ValidationError"):
    reasons = [{"Code": "None"}, {"Code": "None"}, {"Code": code, "Message": f"{message}: s3cret"}]
    return {"Error": {"Code": "TransactionCanceledException"}, "CancellationReasons": reasons}


@pytest.mark.parametrize(
    "message, cause",
    [
        ("attempted to update the secondary index key beyond allowed size limits", "index key is too long"),
        ("Size limit exceeded for Index Key owner", "index key is too long"),
        ("Type mismatch for Index Key owner Expected: S Actual: N", "index key has the wrong type"),
        ("An operand in the update expression has an incorrect data type", "wrong type"),
        ("Invalid UpdateExpression: Incorrect operand type for operator or function", "wrong type"),
        ("Type mismatch for attribute to update", "wrong type"),
        ("Item size to update has exceeded the maximum allowed size", "400 KB"),
        ("Number overflow", "out of range"),
        ("Nesting Levels have exceeded supported limits", "32 levels"),
    ],
)
def test_a_known_cause_is_not_blamed_on_an_unrelated_none(message, cause):
    error = error_for(canceled(message), None)
    assert "HTTP 400. Put on table totals: " in error
    assert cause in error
    assert "None" not in error


@pytest.mark.parametrize(
    "message, value, advice",
    [
        ("attempted to update the secondary index key to unsupported type", 5, "the type that the index declares"),
        ("attempted to update the secondary index key to unsupported type", None, "leave the attribute out"),
        ("Type mismatch for Index Key note Expected: S Actual: NULL", None, "leave the attribute out"),
        ("One or more parameter values were invalid", "", "leave the attribute out"),
    ],
)
def test_an_index_key_gets_the_advice_that_fits_its_value(message, value, advice):
    assert advice in error_for(canceled(message), value)


@pytest.mark.parametrize("code", ["ValidationError", "ItemCollectionSizeLimitExceeded"])
def test_an_unknown_cause_still_names_the_table(code):
    assert error_for(canceled("Something new", code), 5).endswith(f"{code}, HTTP 400. Put on table totals failed")


def test_each_of_the_handlers_tables_is_named_if_dynamodb_does_not_say_which_write_failed():
    error = error_for({"Error": {"Code": "ValidationException", "Message": "s3cret"}}, 5)
    assert error.endswith("ValidationException, HTTP 400. Put on table orders or Put on table totals failed")


@pytest.mark.parametrize(
    "message, harmless, value",
    [
        ("cannot contain an empty string value. IndexName: by-email, IndexKey: email", {"email": None, "note": ""}, ""),
        ("cannot contain an empty binary value. IndexName: by-email, IndexKey: email", {"note": None}, b""),
        ("cannot contain an empty string value.", {"note": None}, ""),
        ("Type mismatch for Index Key email Expected: S Actual: NULL IndexName: by-email", {"note": None}, None),
    ],
)
def test_an_empty_index_key_is_not_blamed_on_other_attributes_or_tables(message, harmless, value):
    items = {"orders": harmless, "customers": harmless | {"email": value}}
    writes = [TableWrite(action="Put", table=table, key={"pk": "a"}, item=item) for table, item in items.items()]
    cause = explain_rejection(message, writes).partition(". Fix: ")[0]
    assert cause.startswith("Table customers ")
    assert cause.endswith(" for email")


@pytest.mark.parametrize("sort_key, rows", [("sk", []), (None, [{"pk": "s3cret", "sk": "d"}])])
def test_a_load_fails_if_it_relies_on_a_sort_key_that_the_table_lacks(clients, sort_key, rows):
    table = Table(create_table(clients), "pk", sort_key)

    def put_each(names, tx):
        for name in names:
            tx.put(table, {"pk": "s3cret", "sk": name})

    result = run(lambda _, tx: tx.load(list("abcd"), put_each, 4), dynamodb=clients.dynamodb, interruptions=0)
    assert result.rows(table) == rows
    text = str(result.error)
    assert (f"on table {table.name}: writes with different keys are to the same item" in text) == (not rows)
    assert "s3cret" not in text
