"""A DynamoDB table with the wrong primary key is named in the error, together with the key that it needs."""

import uuid
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError

from claim_check.dynamodb.client import transact
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import CommitFailed, Unavailable
from claim_check.inbox import InboxRow
from tests.support.tables import create_table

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
