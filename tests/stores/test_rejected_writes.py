"""When DynamoDB rejects a write at the commit, the error names the table and the cause, but none of the values."""

import runpy
import uuid
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from boto3.dynamodb.conditions import Attr
from botocore.exceptions import ClientError

from claim_check import PermanentError, Table
from claim_check.dynamodb.client import from_dynamodb, to_dynamodb, transact
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.dynamodb.rejected_writes import explain_rejection
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import CommitFailed, Unavailable
from claim_check.inbox import InboxRow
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


# --- Empty index keys -------------------------------------------------------------------------------------------------
# An empty cell in the key of an index stops a load with its line, its attribute, and the fix.


EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "docs/examples/loads/test_load_customers.py"))
CONTENT = b"id,email\nc-1,ann@example.com\nc-2,\nc-3,bo@example.com\n"


@pytest.fixture
def dynamodb(clients):
    index = {"IndexName": "by-email", "KeySchema": [{"AttributeName": "email", "KeyType": "HASH"}]}
    clients.dynamodb.create_table(
        TableName="customers",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("id", "email")],
        GlobalSecondaryIndexes=[index | {"Projection": {"ProjectionType": "ALL"}}],
    )
    yield clients.dynamodb
    clients.dynamodb.delete_table(TableName="customers")


def test_an_empty_index_key_error_names_the_line_and_the_fix(dynamodb):
    def save(customers, tx):
        for customer in customers:
            tx.put(EXAMPLE["CUSTOMERS"], customer)

    def handle(message, tx):
        recorded.append(message.last_error)
        tx.load(message.rows(EXAMPLE["Customer"]), save)

    recorded = []
    assert run(handle, CONTENT, dynamodb=dynamodb).dead_lettered == "CommitFailed"
    assert "item 2 (line 3): DynamoDB rejected the write" in recorded[-1]
    assert "Table customers was given None or an empty string for email. Fix: " in recorded[-1]


def test_the_example_omits_an_empty_index_attribute(dynamodb):
    result = run(EXAMPLE["handle"], CONTENT, dynamodb=dynamodb)
    assert [row.get("email", "absent") for row in result.rows("customers")] == [
        "ann@example.com",
        "absent",
        "bo@example.com",
    ]


# --- Key schemas ------------------------------------------------------------------------------------------------------
# A DynamoDB table with the wrong primary key is named in the error, together with the key that it needs.


ROW = InboxRow(key="a", state="IN_PROGRESS", consumer="shop", sqs_message_id="s-1", owner="o-1", lease_until=9.5)


@pytest.mark.parametrize("key", [{"pk": "S", "sk": "S"}, {"id": "S"}, {"pk": "N"}], ids=str)
def test_an_inbox_table_with_the_wrong_key_raises_unavailable_and_names_the_right_key(clients, key):
    table = f"shop-{uuid.uuid4()}"
    clients.dynamodb.create_table(
        TableName=table,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[
            {"AttributeName": name, "KeyType": role} for name, role in zip(key, ["HASH", "RANGE"], strict=False)
        ],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name, kind in key.items()],
    )
    with pytest.raises(Unavailable, match=rf"{table} must have the partition key pk \(S\) and no sort key"):
        DynamoDbInbox(clients.dynamodb, table).take(ROW, now=1, max_attempts=3)


def test_a_key_mismatch_in_a_commit_names_the_key_schema_but_not_the_values(clients):
    table = create_table(clients)
    key = {"pk": 1, "line": "s3cret"}
    write = TableWrite(action="Put", table=table, key=key, item=key)
    with pytest.raises(CommitFailed, match=rf"{table} .* pk \(N\) and the sort key line \(S\)") as raised:
        transact(clients.dynamodb, [write], token=str(uuid.uuid4()))
    assert "s3cret" not in str(raised.value)


@pytest.mark.parametrize("key, hint", [({"id": "a"}, "Missing the key pk"), ({"pk": 1}, "pk expected: S")])
def test_a_put_with_the_wrong_key_names_the_key_that_the_table_has(clients, key, hint):
    table = create_table(clients)
    marker = TableWrite(action="Put", table=create_table(clients), key={"pk": "a"}, item={"pk": "a"})

    def put(item):
        write = TableWrite(action="Put", table=table, key=item, item=item)
        return transact(clients.dynamodb, [marker, write], token=str(uuid.uuid4()))

    with pytest.raises(CommitFailed, match=hint):
        put(key)
    assert put({"pk": "a"}) is None


def test_a_missing_key_is_not_attributed_to_every_table_in_a_transaction():
    response = {"Error": {"Code": "ValidationException", "Message": "Missing the key id in the item"}}
    client = Mock(transact_write_items=Mock(side_effect=ClientError(response, "TransactWriteItems")))
    writes = [TableWrite(action="Put", table=name, key={"pk": "a"}, item={"pk": "a"}) for name in ("inbox", "orders")]
    with pytest.raises(CommitFailed, match="no sort key; table orders"):
        transact(client, writes, token=str(uuid.uuid4()))


# --- Advice -----------------------------------------------------------------------------------------------------------
# A handler that follows the advice about a DynamoDB write stores what its author meant.


KEY = {"pk": "a"}


class Account:
    """One item, with a balance of 100."""

    def __init__(self, clients):
        self.client = clients.dynamodb
        self.table = Table(create_table(clients), "pk")
        self.client.put_item(TableName=self.table.name, Item=to_dynamodb(KEY | {"balance": 100, "rights": {"r", "w"}}))

    def error_of(self, write):
        return str(run(lambda _, tx: write(tx), dynamodb=self.client, max_attempts=1).error)

    def after(self, write):
        self.error_of(write)
        return from_dynamodb(self.client.get_item(TableName=self.table.name, Key=to_dynamodb(KEY))["Item"])

    def update(self, expression, value=None):
        return lambda tx: tx.update(self.table, KEY, expression, values=None if value is None else {":v": value})


@pytest.fixture
def account(clients):
    return Account(clients)


@pytest.mark.parametrize("amount, balance", [(70, 100), (40, 20)])
def test_a_condition_that_moves_to_python_still_prevents_an_overdraft(account, amount, balance):
    def original(tx):
        for _ in range(2):
            item = tx.get(account.table, KEY)
            tx.put(account.table, {**item, "balance": item["balance"] - amount}, condition=Attr("balance").gte(amount))

    def advised(tx):
        for _ in range(2):
            item = tx.get(account.table, KEY)
            if item["balance"] < amount:
                raise PermanentError("not covered")
            tx.put(account.table, {**item, "balance": item["balance"] - amount})

    assert "a check in Python" in account.error_of(original)
    assert account.after(advised)["balance"] == balance


def test_a_read_after_the_advised_write_returns_the_new_value(account):
    seen = []

    def original(tx):
        tx.update(account.table, KEY, "ADD balance :v", values={":v": -10})
        seen.append(tx.get(account.table, KEY)["balance"])

    def advised(tx):
        item = tx.get(account.table, KEY)
        tx.put(account.table, {**item, "balance": item["balance"] - 10})
        seen.append(tx.get(account.table, KEY)["balance"])

    assert "tx.put() instead of tx.update()" in account.error_of(original)
    assert (account.after(advised)["balance"], seen) == (90, [90])


def test_a_set_is_cleared(account):
    assert "REMOVE the attribute" in account.error_of(account.update("SET rights = :v", set()))
    assert "rights" not in account.after(account.update("REMOVE rights"))


def test_a_member_is_deleted(account):
    assert "convert it to a set" in account.error_of(account.update("DELETE rights :v", ["w"]))
    assert account.after(account.update("DELETE rights :v", {"w"}))["rights"] == {"r"}


def test_a_missing_map_is_created(account, capsys):
    def advised(tx):
        item = tx.get(account.table, KEY)
        item.setdefault("billing", {})["note"] = "paid"
        tx.put(account.table, item)

    assert "billing" not in account.after(account.update("SET billing.note = :v", "paid"))
    assert "tx.get() and tx.put()" in capsys.readouterr().err
    stored = account.after(advised)
    assert (stored["billing"], stored["balance"]) == ({"note": "paid"}, 100)


def test_the_later_time_wins_in_utc(account):
    earlier = datetime.fromisoformat("2026-07-01T12:00+02:00")
    later = datetime.fromisoformat("2026-07-01T11:00+00:00")

    def save_if_newer(moment):
        is_newer = Attr("seen").not_exists() | Attr("seen").lt(moment)
        stored = account.after(lambda tx: tx.put(account.table, KEY | {"seen": moment}, condition=is_newer))
        return datetime.fromisoformat(stored["seen"])

    save_if_newer(later)
    assert save_if_newer(earlier.astimezone(UTC)) == later
    refused = run(lambda _, tx: tx.put(account.table, KEY, condition=Attr("seen").lt(earlier)))
    assert "astimezone(UTC)" in str(refused.error)
