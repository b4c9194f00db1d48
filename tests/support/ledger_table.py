"""Creates an `S3Ingest` ledger table in the emulator."""

from claim_check.aws.session import Clients
from claim_check.spec.tables import PARTITION_KEY, SORT_KEY


def create_ledger(clients: Clients, name: str) -> None:
    """Create a ledger table like the construct's."""
    keys = (PARTITION_KEY, SORT_KEY)
    clients.dynamodb.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": keys[0], "KeyType": "HASH"}, {"AttributeName": keys[1], "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"} for key in keys],
    )
