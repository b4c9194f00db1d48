"""An outbox in PostgreSQL with its relays."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import psycopg

from claim_check.outbox.relay import Relay
from claim_check.runtime import Runtime
from claim_check.sql import Connection, Database, PostgresOutbox
from tests.support.outbox_world import OutboxWorld, relay_settings


class SqlWorld(OutboxWorld):
    def __init__(self, database: Database, *, fifo: bool = False) -> None:
        super().__init__(fifo=fifo)
        self.database = database
        self.table = PostgresOutbox(database)  # type: ignore[assignment]  # as far as it is used here
        database.execute(b"TRUNCATE claim_check.outbox, claim_check.outbox_group, orders")

    @contextmanager
    def connection(self, **options: Any) -> Iterator[Connection]:
        with self.database.connection() as one:
            info = one.info
        with closing(psycopg.connect(info.dsn, host=info.host, **options)) as own:
            yield own

    def orders(self) -> list[str]:
        """Orders in the order of their commits."""
        return [str(one) for (one,) in self.database.execute(b"SELECT id FROM orders ORDER BY position")]

    def states(self) -> list[str]:
        rows = self.database.execute(b"SELECT state FROM claim_check.outbox ORDER BY staged_at, key DESC")
        return [str(state) for (state,) in rows]

    def process(self) -> Relay:
        """Create a relay that uses the real clock, and makes parallel calls."""
        settings = relay_settings({"invoices": self.queue_url}, before_send_seconds=10**9)
        return Relay(self.table, self.queue, settings, runtime=Runtime(telemetry=self.telemetry))
