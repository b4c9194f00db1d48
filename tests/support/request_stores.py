"""A web service's outbox and its table of accounts, in the emulator's DynamoDB or in PostgreSQL."""

import uuid
from dataclasses import dataclass

from claim_check import Condition, Event, Table
from claim_check.aws.session import Clients
from claim_check.dynamodb.client import from_dynamodb
from claim_check.outbox import Outbox
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.sql import PostgresOutbox
from tests.support.outbox_world import OutboxWorld
from tests.support.tables import create_table


@dataclass
class ClaimFiled:
    claim: str


@dataclass
class ClaimAudited:
    claim: str


class OnDynamoDb:
    """Its events belong to a tenant of their own, so that tests can share a store."""

    def __init__(self, clients):
        self.client = clients.dynamodb
        self.table = Table(create_table(clients), partition_key="pk")
        self._connect(DynamoDbOutbox(self.client, create_table(clients)))

    def _connect(self, store):
        self.tenant = f"t-{uuid.uuid4()}"
        self.store = store
        self.world = OutboxWorld()
        self.outbox = Outbox(self.world.outbox()._producers, store)

    def event(self, name, content="same", **fields):
        """An event that travels inline."""
        return Event.json(content, event_type="Filed", tenant_id=self.tenant, message_id=name, **fields)

    def photo(self, name, content=b"same", **fields):
        """An event whose payload goes to S3."""
        return Event("Photographed", tenant_id=self.tenant, message_id=name, payload=content, **fields)

    def insert(self, tx, name):
        """Write a row that must be new."""
        tx.put(self.table, {"pk": name}, condition=Condition(expression="attribute_not_exists(pk)"))

    def book(self, tx):
        """Make a write that can't tell a repeat."""
        tx.put(self.table, {"pk": f"booking-{uuid.uuid4()}"})

    def items(self):
        return [from_dynamodb(item) for item in self.client.scan(TableName=self.table.name)["Items"]]

    def rows(self):
        return sorted(item["pk"].partition("-")[0] for item in self.items())

    def staged_rows(self):
        return list(self.store.tenant_rows(self.tenant))

    def staged(self):
        return sorted(row.message_id for row in self.staged_rows())

    def uploads(self):
        return self.world.faults.count("put_if_absent")


class OnPostgres(OnDynamoDb):
    def __init__(self, database):
        self.database = database
        database.execute(b"CREATE TABLE IF NOT EXISTS filed (id text PRIMARY KEY)")
        database.execute(b"TRUNCATE filed")
        self._connect(PostgresOutbox(database))

    def insert(self, tx, name):
        tx.connection.execute("INSERT INTO filed VALUES (%s)", [name])

    def book(self, tx):
        self.insert(tx, f"booking-{uuid.uuid4()}")

    def rows(self):
        return sorted(name.partition("-")[0] for (name,) in self.database.execute(b"TABLE filed"))


def service_on(store, request):
    if store == "dynamodb":
        return OnDynamoDb(Clients(request.getfixturevalue("embedded_aws").session))
    return OnPostgres(request.getfixturevalue("database"))
