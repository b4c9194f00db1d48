"""Tables of inbox or outbox rows in the emulator."""

import uuid
from typing import Any

from claim_check.aws.session import Clients
from claim_check.spec.tables import OPEN_INDEX, OPEN_SHARD, OPEN_SINCE, PARTITION_KEY

REGION = "us-east-1"


def create_table(clients: Clients, **options: Any) -> str:
    """Create an inbox or outbox table with its index of open rows, and return its name."""
    name = f"rows-{uuid.uuid4()}"
    clients.dynamodb.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": PARTITION_KEY, "KeyType": "HASH"}],
        AttributeDefinitions=[
            {"AttributeName": attribute, "AttributeType": "S"} for attribute in (PARTITION_KEY, OPEN_SHARD, OPEN_SINCE)
        ],
        GlobalSecondaryIndexes=[
            {
                "IndexName": OPEN_INDEX,
                "KeySchema": [
                    {"AttributeName": OPEN_SHARD, "KeyType": "HASH"},
                    {"AttributeName": OPEN_SINCE, "KeyType": "RANGE"},
                ],
                "Projection": {"ProjectionType": "ALL"},
            }
        ],
        **options,
    )
    return name
