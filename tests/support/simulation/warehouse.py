"""A system of two FIFO pipelines. The first books orders and loads files, and stages shipments for the second."""

from collections import defaultdict
from contextlib import closing, suppress
from datetime import UTC, datetime
from itertools import count

from aws_cdk import Duration
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check import AlreadyStaged, Event, Producer, Table, sql
from claim_check.outbox import Outbox as StagingOutbox
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check.sql import connecting as postgres
from claim_check_cdk import ClaimCheckPipeline, DomainTable, FifoOptions, Outbox, PostgresStore
from claim_check_ops.local.postgres import EmbeddedPostgres
from tests.support.simulation.backups import run_program
from tests.support.simulation.modes import batching
from tests.support.simulation.shop import BATCH_ROWS, HANDLER, HANDLER_PACKAGE, TENANT, event

CONSUMERS = ("bookings", "shipping")
"""Upstream first."""


def build(stack, *, in_postgres, stream_arn, elsewhere=()):
    """With the restored outbox's ``stream_arn``, use the restored tables as the runbook says.

    The consumers in ``elsewhere`` use DynamoDB instead of the PostgreSQL server.
    """

    def imported(name, **attributes):
        return stream_arn and dynamodb.Table.from_table_attributes(
            stack, f"Restored{name}", table_name=f"restored-{name}", **attributes
        )

    store = PostgresStore(secretsmanager.Secret(stack, "Database")) if in_postgres else None
    effects = imported("effects") or DomainTable(stack, "effects", sort_key="sk").table

    def pipeline(name, **variables):
        added = ClaimCheckPipeline(
            stack,
            name,
            handler=HANDLER,
            handler_package=HANDLER_PACKAGE,
            handler_environment={"EFFECTS": effects.table_name, **variables},
            fifo=FifoOptions(on_poison="block"),
            store=None if name in elsewhere else store,
            inbox=imported(name),
            **batching(stack),
        )
        added.grant_handler_table(effects, ["put"])
        return added

    outbox = Outbox(
        stack,
        "outbox",
        destinations={"shipping": pipeline("shipping")},
        store=store,
        table=imported("outbox", table_stream_arn=stream_arn),
        max_delay=Duration.days(1),
        handler_package=HANDLER_PACKAGE,
    )
    outbox.grant_stage(pipeline("bookings", **outbox.stage_environment()).function)


class Warehouse:
    """The handlers, the senders, and the database.

    Attributes:
        good_rows: How many rows of a file can be loaded before the handler fails, or None for all.
        has_timestamps: Whether a shipment's content differs each time that it's staged. It always does if its order's
            name ends in ``!?``.
        rejects_shipments: Whether the second handler fails.
    """

    elsewhere = ()
    """The consumers that a restore of the PostgreSQL server leaves alone."""

    def __init__(self, account, database_url, monkeypatch, cleanup):
        """Deploy it. ``cleanup`` is an ``ExitStack`` for the restored server."""
        self.account = account
        self.database_url = database_url
        self.good_rows = None
        self.has_timestamps = False
        self.rejects_shipments = False
        self._cleanup = cleanup
        self._sequence = count()
        monkeypatch.setattr(HANDLER.replace(":", "."), self._handle)
        if database_url:
            self._execute("CREATE TABLE effect (list text, entry text)")
        self.deploy()

    def deploy(self, stream_arn=None):
        """As on AWS, mappings and rules stay disabled, except for the new mapping of another stream."""
        account = self.account
        stopped = [name for name, function in account.functions.items() if not function.enabled]
        options = {"in_postgres": bool(self.database_url), "stream_arn": stream_arn, "elsewhere": self.elsewhere}
        account.deploy(build, database_url=self.database_url, **options)
        for name in stopped:
            account.functions[name].enabled = account.functions[name].entry_point == "outbox_relay"

    def consumer(self, name):
        variable = ConsumerSettings.variable("consumer")
        return next(one for one in self.account.functions.values() if one.variables.get(variable) == name)

    def publish(self, group, name, payload=b"{}"):
        """Publish an order or a file. An order whose name ends in ``?`` is shipped without an event ID."""
        self._publish("bookings", event(name, payload, group_id=group, domain_ref={"group": group}))

    def ship_directly(self, group, name):
        """Publish a shipment without the outbox."""
        fields = {"event_type": "Shipped", "tenant_id": TENANT, "group_id": group, "message_id": name}
        self._publish("shipping", Event.json([group, name, None], **fields))

    def _publish(self, consumer, published):
        variables = self.consumer(consumer).variables | ProducerSettings.to_environment(before_send_seconds=3600)
        with self.account.process(variables):
            Producer.from_environment().publish(published)
        self.account.wait(minutes=1)

    def book_in_application(self, group, name):
        variables = self.consumer("bookings").variables
        with self.account.process(variables), StagingOutbox.from_environment().transaction() as tx:
            self._book(tx, group, name, event_type="ShippedByHand")
        self.account.wait(minutes=1)

    def ship_later(self, group, name, *, minutes, **options):
        """Stage a delayed shipment in the application, and return when it's due."""
        due = self.account.clock.now() + 60 * minutes
        fields = {"event_type": "Shipped", "tenant_id": TENANT, "group_id": group, "message_id": name}
        with self.account.process(self.consumer("bookings").variables):
            outbox = StagingOutbox.from_environment()
            with outbox.transaction() as tx:
                shipment = Event.json([group, name, None], **fields, **options)
                outbox.stage(shipment, tx, deliver_at=datetime.fromtimestamp(due, UTC))
        return due

    def tables(self):
        """The business data: lists such as ``booked GROUP``, in the order in which they were written."""
        if self.database_url:
            rows = self._execute("SELECT list, entry FROM effect")
        else:
            rows = [(item["pk"]["S"], item["sk"]["S"]) for item in self.account.tables.items(self._effects_table())]
        lists = defaultdict(list)
        for name, entry in sorted(rows):
            lists[name].append(entry.partition(" ")[2])
        return lists

    def dump(self):
        if self.database_url:
            return run_program("pg_dump", "--format=custom", self.database_url)
        tables = self.account.tables
        return {
            f"restored-{name}": (properties, tables.items(table))
            for name in (*CONSUMERS, "outbox", "effects")
            for table, properties in tables.properties.items()
            if table.startswith(name)
        }

    def restore(self, backup):
        """Restore to a second server, or to new tables without TTL and stream."""
        if self.database_url:
            self.database_url = self._cleanup.enter_context(EmbeddedPostgres()).url
            self._cleanup.enter_context(closing(postgres.database(self.database_url)))
            run_program("pg_restore", "--dbname", self.database_url, content=backup)
            return
        for name, (properties, items) in backup.items():
            self.account.tables.create(name, properties)
            for item in items:
                self.account.aws.dynamodb.put_item(TableName=name, Item=item)

    def _handle(self, message, tx):
        self.account.clock.advance(0.01)  # the times of completion are all that an inbox knows about order
        if message.content_type == "text/csv":
            tx.load(message.rows(), self._save, BATCH_ROWS)
        elif message.event_type == "OrderPlaced":
            self._book(tx, message.domain_ref["group"], message.message_id, event_type="Shipped")
        elif self.rejects_shipments:
            raise ConnectionError
        else:
            group, name, _ = message.json()
            self._append(tx, f"shipped {group}", name)

    def _save(self, rows, tx):
        for row in rows:
            if int(row["number"]) == self.good_rows:
                raise ConnectionError
            self._append(tx, "loaded", row["number"])

    def _book(self, tx, group, name, *, event_type):
        message_id = None if name.endswith("?") else name
        has_timestamp = self.has_timestamps or name.endswith("!?")
        content = [group, name, self.account.clock.now() if has_timestamp else None]
        shipment = Event.json(content, event_type=event_type, tenant_id=TENANT, group_id=group, message_id=message_id)
        with suppress(AlreadyStaged):  # as the outbox guide advises
            StagingOutbox.from_environment().stage(shipment, tx)
            self._append(tx, f"booked {group}", name)

    def _append(self, tx, name, value):
        entry = f"{next(self._sequence):06} {value}"
        if self.database_url:
            tx.connection.execute("INSERT INTO effect VALUES (%s, %s)", [name, entry])
        else:
            tx.put(Table(self._effects_table(), partition_key="pk", sort_key="sk"), {"pk": name, "sk": entry})

    def _effects_table(self):
        return self.consumer("bookings").variables["EFFECTS"]

    def _execute(self, statement):
        with sql.Connection.connect(self.database_url, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.description and cursor.fetchall()
