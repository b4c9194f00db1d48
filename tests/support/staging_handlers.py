"""A consumer whose handler stages events and writes rows, on each store."""

import psycopg

from claim_check import Table
from claim_check.sql import PostgresInbox
from claim_check.testing import InMemoryOutbox
from tests.support.harness import Fakes

ROWS = Table("rows", partition_key="id")


class DynamoDb:
    """A consumer, an outbox, and the rows of a handler."""

    def __init__(self, *destinations):
        self.outbox = InMemoryOutbox(*destinations)
        self.world = Fakes()
        self.world.table.applied = self.outbox.writes
        self.options = {}

    def write(self, tx, name):
        tx.put(ROWS, {"id": name})

    def rows(self):
        return sorted(write.key["id"] for write in self.outbox.writes if write.table == "rows")

    def deliver(self, handler, envelope=None):
        """Deliver another message with one attempt, and return the reasons of all dead letters."""
        self.world.send(envelope)
        self.world.settle(lambda: self.world.consumer(handler, max_attempts=1, **self.options))
        return [code for _, code in self.world.dead_lettered()]

    def staged(self):
        return sorted(message.message_id for message in self.outbox.staged)

    def warnings(self):
        return [line.event for line in self.world.telemetry.lines if line.level == "warning"]


class Postgres(DynamoDb):
    def __init__(self, database, *destinations):
        super().__init__()
        with database.connection() as own:
            self.url = psycopg.conninfo.make_conninfo(own.info.dsn, host=own.info.host)
        self.outbox = InMemoryOutbox(*destinations, database=self.url)
        self.database = database
        self.options = {"table": PostgresInbox(database)}
        database.execute(b"CREATE TABLE IF NOT EXISTS booked (id text)")
        database.execute(b"TRUNCATE booked, claim_check.inbox")

    def write(self, tx, name):
        tx.connection.execute("INSERT INTO booked VALUES (%s)", [name])

    def rows(self):
        return sorted(name for (name,) in self.database.execute(b"TABLE booked"))
