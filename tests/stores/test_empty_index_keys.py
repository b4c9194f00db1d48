"""An empty cell in the key of an index stops a load with its line, its attribute, and the fix."""

import runpy
from pathlib import Path

import pytest

from claim_check.testing import run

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
