"""A pipeline on the emulator whose whole contents can be saved as JSON, and restored for another version."""

import base64
import hashlib
import json
import time
import urllib.request
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from unittest import mock
from urllib.parse import urlencode

import psycopg
from psycopg import sql
from psycopg.types.json import Jsonb

from claim_check import Event, PermanentError, settings
from claim_check.aws import wiring
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.sqs import SqsQueue
from claim_check.dead_letters import wiring as dead_letters_wiring
from claim_check.outbox import wiring as outbox_wiring
from claim_check.outbox.failed import FailedRows
from claim_check.outbox.relay import Relay
from claim_check.outbox.sweep import Sweep
from claim_check.reconciliation import wiring as reconciliation_wiring
from claim_check.runtime import Runtime
from claim_check.sql import connecting as postgres
from claim_check.uploads import wiring as uploads_wiring
from claim_check.webhooks import wiring as webhooks_wiring
from claim_check.webhooks.https import Answer
from claim_check.webhooks.table import DynamoDbEndpoints
from tests.support.cli import run_cli
from tests.support.fakes.telemetry import RecordedTelemetry

TENANT = "acme"
CONSUMER = "orders"
EVENT_TYPE = "OrderPlaced"
CENTURY = 100 * 365 * 86_400
"""The retention period for all data, which is long enough that the samples never expire."""

UPLOAD = b'{"id": "upload"}'
SECONDS = 600

_TABLE_KEYS = {
    "inbox": ["pk"],
    "outbox": ["pk"],
    "ledger": ["pk", "sk"],
    "reconciler": ["pk"],
    "endpoints": ["pk", "sk"],
    "applied": ["pk"],
}
_SQL_TABLES = ("inbox", "outbox", "outbox_group")


class Rejected(PermanentError):
    """A handler error that dead-letters its message."""

    code = "Rejected"


def event(name: str, *, group: str | None = None, **content: object) -> Event:
    """An event whose id is also in its payload."""
    return Event.json({"id": name, **content}, tenant_id=TENANT, event_type=EVENT_TYPE, message_id=name, group_id=group)


def declaration(name: str) -> dict[str, object]:
    return {
        "tenantId": TENANT,
        "eventType": EVENT_TYPE,
        "messageId": name,
        "contentType": "application/json",
        "contentLength": len(UPLOAD),
        "sha256": hashlib.sha256(UPLOAD).hexdigest(),
    }


@dataclass
class Pipeline:
    """Queues, buckets and tables with all functions that use them. Keyword arguments of methods change variables.

    Attributes:
        aws: The emulator. The environment must point at it.
        name: The prefix of all resource names, which also appears in the stored data.
        database: URL of a PostgreSQL database for inbox and outbox.
        ahead: Seconds by which the clock of the functions is ahead.
        in_flight: Messages that were received and not deleted.
        handled: What the handlers have completed.
        webhook_ids: The ``webhook-id`` header of each request, by the endpoint's URL.
    """

    aws: Any
    name: str
    fifo: bool = False
    database: str | None = None
    ahead: float = 0.0
    in_flight: list[dict[str, Any]] = field(default_factory=list)
    handled: list[str] = field(default_factory=list)
    webhook_ids: dict[str, list[str]] = field(default_factory=dict)
    telemetry: RecordedTelemetry = field(default_factory=RecordedTelemetry)

    # --- Resources --------------------------------------------------------------------------------------------------

    def __enter__(self):
        self.dlq_url = self._create_queue(f"{self.name}-dlq")
        policy = json.dumps({"deadLetterTargetArn": self._arn(self.dlq_url), "maxReceiveCount": 50})
        self.queue_url = self._create_queue(self.name, RedrivePolicy=policy)
        self.queue_arn = self._arn(self.queue_url)
        self.archive_bucket = f"{self.name}-archive"
        self.drop_bucket = f"{self.name}-drops"
        self._buckets = (self.name, self.archive_bucket, self.drop_bucket)
        for bucket in self._buckets:
            self.aws.s3.create_bucket(Bucket=bucket)
        for table, keys in _TABLE_KEYS.items():
            self._create_table(table, keys)
        return self

    def __exit__(self, *_):
        """Delete the emulator's resources, and close the connections that the functions have kept."""
        if self.database:
            postgres.database(self.database).close()
        self.aws.reset()

    def _create_queue(self, name, **attributes):
        if self.fifo:
            name += ".fifo"
            attributes["FifoQueue"] = "true"
        return self.aws.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def _create_table(self, table, keys):
        options = {}
        indexed = []
        if table in {"inbox", "outbox"}:
            indexed = ["openShard", "openSince"]
            index = {"IndexName": "open", "KeySchema": _key_schema(indexed), "Projection": {"ProjectionType": "ALL"}}
            options["GlobalSecondaryIndexes"] = [index]
        self.aws.dynamodb.create_table(
            TableName=self.table(table),
            BillingMode="PAY_PER_REQUEST",
            KeySchema=_key_schema(keys),
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in keys + indexed],
            **options,
        )

    def _arn(self, url):
        return self.aws.sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]

    def table(self, kind):
        return f"{self.name}-{kind}"

    def items(self, kind):
        return self.aws.dynamodb.scan(TableName=self.table(kind))["Items"]

    def applied(self):
        """How often the handlers of loads have committed each row."""
        if not self.database:
            return Counter({item["pk"]["S"]: int(item["times"]["N"]) for item in self.items("applied")})
        with psycopg.connect(self.database) as connection:
            return Counter(name for (name,) in connection.execute("SELECT name FROM applied"))

    def keys(self, bucket):
        return [listed["Key"] for listed in self.aws.s3.list_objects_v2(Bucket=bucket).get("Contents", [])]

    def receive(self, url):
        """All messages that a queue returns; they stay hidden."""
        messages = []
        options = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"], "VisibilityTimeout": SECONDS}
        while batch := self.aws.sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, **options).get("Messages"):
            messages += batch
        return messages

    # --- Functions --------------------------------------------------------------------------------------------------

    def variables(self, **changed):
        producer = {"bucket": self.name, "queue_url": self.queue_url, "before_send_seconds": 86_400}
        values = {
            **producer,
            "consumer": CONSUMER,
            "concurrency": 1,
            "dlq_url": self.dlq_url,
            "inbox_table": self.database or self.table("inbox"),
            "inbox_ttl_seconds": CENTURY,
            "foreign": json.dumps({"tenant_id": TENANT, "event_type": EVENT_TYPE, "allow_unverified": True}),
            "archive_bucket": self.archive_bucket,
            "archive_after_seconds": 1,
            "outbox_name": "outbox",
            "outbox_table": self.database or self.table("outbox"),
            "outbox_ttl_seconds": CENTURY,
            "outbox_before_send_seconds": CENTURY,
            "outbox_destinations": json.dumps({CONSUMER: {"producer": producer}}),
            "ingest_name": "ingest",
            "ingest_bucket": self.name,
            "ingest_queue_url": self.queue_url,
            "ingest_dlq_url": self.dlq_url,
            "ingest_ledger_table": self.table("ledger"),
            "ingest_apply_put": "passed:directly",
            "ingest_apply_delete": "passed:directly",
            "ingest_concurrency": 1,
            "ingest_grace_seconds": 0,
            "reconciler_name": "reconciler",
            "reconciler_bucket": self.name,
            "reconciler_table": self.table("reconciler"),
            "reconciler_inboxes": json.dumps({CONSUMER: self.table("inbox")}),
            "reconciler_grace_seconds": 0,
            **changed,
        }
        return {f"CLAIM_CHECK_{name.upper()}": str(value) for name, value in values.items()}

    @property
    def runtime(self):
        return Runtime(now=lambda: time.time() + self.ahead, telemetry=self.telemetry)

    def wired(self, factory, kind, changed, **options):
        """Call a feature's factory with the pipeline's variables."""
        return factory(kind.from_environment(self.variables(**changed)), runtime=self.runtime, **options)

    def command(self, line, *, code=0, **changed):
        """Run a command of the CLI, and return its JSON."""
        variables = self.variables(handler="orders:handle", **changed)
        result = run_cli(*line.split(), "--json", env=variables)
        assert result.exit_code == code, result.output
        return json.loads(result.stdout)

    def publish(self, *events, **changed):
        producer = self.wired(wiring.producer, settings.ProducerSettings, changed)
        for published in events:
            producer.publish(published)

    def consume(self, error=None, **changed):
        """Pass all messages to the consumer, whose handler raises ``error`` if there is one."""

        def handle(message, _tx):
            message.open().read()
            if error is not None:
                raise error
            self.handled.append(message.message_id)

        self.handle(handle, **changed)

    def handle(self, handler, **changed):
        """Pass all messages to a consumer with this handler."""
        self._deliver(self.wired(wiring.consumer, settings.ConsumerSettings, changed, handler=handler))

    def endpoints(self):
        return DynamoDbEndpoints(self.aws.dynamodb, self.table("endpoints"))

    def deliver_webhooks(self, *, down=()):
        """Pass all messages to the webhook handler. Each endpoint accepts them, unless its URL is in ``down``."""

        def post(url, _body, headers, **_):
            self.webhook_ids.setdefault(url, []).append(headers["webhook-id"])
            return Answer("503", 503) if url in down else Answer("204", 204)

        own = settings.WebhookSettings(table=self.table("endpoints"), secret="unused")
        queue = settings.ProducerSettings.from_environment(self.variables())
        with (
            mock.patch("claim_check.webhooks.handler.post", post),
            mock.patch("claim_check.webhooks.wiring.secret", return_value="master"),
        ):
            webhooks = webhooks_wiring.webhooks(own, queue)
            self.handle(lambda message, _: webhooks.handle(message))

    def ingest(self, error=None, **changed):
        """Pass all messages to the ingester, whose handler of puts raises ``error`` if there is one."""

        def put(change, _stream, _tx):
            if error is not None:
                raise error
            self.handled.append(f"put {change.key.text}")

        def delete(change, _tx):
            self.handled.append(f"delete {change.key.text}")

        self._deliver(self.wired(wiring.ingester, settings.IngestSettings, changed, apply_put=put, apply_delete=delete))

    def _deliver(self, function):
        """Do what Lambda does, with a batch for each message. Messages in flight are received again."""
        for message in self.in_flight:
            attributes = message["Attributes"]
            attributes["ApproximateReceiveCount"] = str(int(attributes["ApproximateReceiveCount"]) + 1)
        self.in_flight += self.receive(self.queue_url)
        for message in list(self.in_flight):
            answer = function.handle_lambda({"Records": [self._record(message)]}, remaining_seconds=SECONDS)
            if not answer["batchItemFailures"]:
                self.in_flight.remove(message)
                if "ReceiptHandle" in message:  # a restored message is in no queue
                    self.aws.sqs.delete_message(QueueUrl=self.queue_url, ReceiptHandle=message["ReceiptHandle"])

    def _record(self, message):
        """A message as Lambda passes it, but with a receipt handle that SQS does not know.

        With the real one, a function would schedule a retry, and the message would return in the middle of a test.
        """
        return {
            "eventSource": "aws:sqs",
            "eventSourceARN": self.queue_arn,
            "messageId": message["MessageId"],
            "receiptHandle": "unknown",
            "body": message["Body"],
            "attributes": message["Attributes"],
            "messageAttributes": {
                name: {"dataType": attribute["DataType"], "stringValue": attribute["StringValue"]}
                for name, attribute in message.get("MessageAttributes", {}).items()
            },
        }

    def archive(self):
        self.ahead += 60
        return self.wired(dead_letters_wiring.dead_letter_job, settings.DeadLetterSettings, {}).run(
            remaining_seconds=SECONDS
        )

    def outbox(self, **changed):
        return self.wired(outbox_wiring.outbox, settings.OutboxSettings, changed)

    def stage(self, *events, delay=None, **changed):
        """Commit each event to the outbox, with a ``delay`` in seconds if there is one."""
        outbox = self.outbox(outbox_max_delay_seconds=delay or 0, **changed)
        deliver_at = None if delay is None else datetime.fromtimestamp(self.runtime.now() + delay, UTC)
        for staged in events:
            with outbox.transaction() as tx:
                outbox.stage(staged, tx, deliver_at=deliver_at)

    def sweep(self, **changed):
        """Send the rows of the outbox that are due a minute later."""
        self.ahead += 60
        relay_settings = settings.RelaySettings.from_environment(self.variables(**changed))
        store = outbox_wiring.outbox_table(relay_settings.table)
        relay = Relay(store, SqsQueue(self.aws.sqs), relay_settings, runtime=self.runtime)
        if self.database:  # a sweep would wait for new rows
            return relay.run(remaining_seconds=SECONDS)
        return Sweep(relay).run(remaining_seconds=SECONDS)

    def failed_rows(self):
        relay_settings = settings.RelaySettings.from_environment(self.variables())
        store = outbox_wiring.outbox_table(relay_settings.table)
        return FailedRows(store, S3ObjectStore(self.aws.s3), relay_settings, runtime=self.runtime)

    def ledger_reconciliation(self):
        return self.wired(wiring.ledger_reconciliation, settings.ReconciliationSettings, {})

    def reconciler(self):
        return self.wired(reconciliation_wiring.payload_reconciliation, settings.ReconcilerSettings, {})

    def post(self, path, document, **changed):
        """Call the upload API, and return the response's status and JSON body."""
        api = self.wired(uploads_wiring.upload_api, settings.UploadSettings, changed)
        answer = api.handle({"routeKey": f"POST {path}", "body": json.dumps(document)})
        return answer["statusCode"], json.loads(answer["body"])

    def upload(self, name):
        """Request a grant, upload with it, and return S3's status code."""
        grant = self.post("/uploads", declaration(name))[1]["upload"]
        assert grant["url"].startswith(self.aws.endpoint_url)
        request = urllib.request.Request(grant["url"], UPLOAD, grant["headers"], method="PUT")  # noqa: S310 - the emulator
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
                return answer.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    def load_from(self, **once_per):
        """The variable for a consumer of dropped files. Each keyword is a prefix, with its ``once_per``."""
        location = {"bucket": self.drop_bucket, "tenant_id": TENANT}
        return json.dumps([location | {"prefix": f"{name}/", "once_per": value} for name, value in once_per.items()])

    def drop(self, key, number):
        """Upload a file with the content ``number``, and send its notification."""
        self.aws.s3.put_object(Bucket=self.drop_bucket, Key=key, Body=str(number))
        self.notify(key, number, bucket=self.drop_bucket)

    def notify(self, key, number, *, removed=False, bucket=None):
        """Send S3's notification that an object was written, with the content ``number``, or removed."""
        changed = {"key": key, "sequencer": f"{number:018X}"}
        if not removed:
            content = str(number).encode()
            changed |= {"size": len(content), "eTag": hashlib.md5(content, usedforsecurity=False).hexdigest()}
        record = {
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "eventTime": time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime()),
            "eventName": "ObjectRemoved:Delete" if removed else "ObjectCreated:Put",
            "s3": {"bucket": {"name": bucket or self.name}, "object": changed},
        }
        self.aws.sqs.send_message(QueueUrl=self.queue_url, MessageBody=json.dumps({"Records": [record]}))

    # --- Samples ----------------------------------------------------------------------------------------------------

    def save(self):
        """Everything that is stored, as AWS and PostgreSQL return it."""
        return {
            **({"webhookIds": self.webhook_ids} if self.webhook_ids else {}),
            "name": self.name,
            "fifo": self.fifo,
            "savedAt": round(time.time() + self.ahead),
            "queue": [_saved_message(message) for message in self.in_flight + self.receive(self.queue_url)],
            "dlq": [_saved_message(message) for message in self.receive(self.dlq_url)],
            "items": {kind: items for kind in _TABLE_KEYS if (items := self.items(kind))},
            "objects": [self._saved_object(bucket, key) for bucket in self._buckets for key in self.keys(bucket)],
            "sqlRows": self._saved_sql_rows() if self.database else {},
        }

    def _saved_object(self, bucket, key):
        stored = self.aws.s3.get_object(Bucket=bucket, Key=key)
        tags = self.aws.s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]
        content = stored["Body"].read()
        try:
            body = {"Body": content.decode()}
        except UnicodeDecodeError:
            body = {"BodyBase64": base64.b64encode(content).decode()}
        return {
            "Bucket": bucket,
            "Key": key,
            "ContentType": stored["ContentType"],
            "Metadata": stored["Metadata"],
            "Tagging": urlencode({tag["Key"]: tag["Value"] for tag in tags}),
            **({"ContentEncoding": stored["ContentEncoding"]} if stored.get("ContentEncoding") else {}),
            **body,
        }

    def _saved_sql_rows(self):
        select = sql.SQL("SELECT to_jsonb(stored) FROM claim_check.{} AS stored ORDER BY key")
        with psycopg.connect(self.database) as connection:
            tables = {
                table: [row for (row,) in connection.execute(select.format(sql.Identifier(table)))]
                for table in _SQL_TABLES
            }
        applied = [{"name": name} for name in sorted(self.applied().elements())]
        return tables | ({"applied": applied} if applied else {})

    def restore(self, sample):
        """Store what `save` returned. The messages of the queue keep their ids: they are in flight."""
        self.in_flight = sample["queue"]
        self.webhook_ids = sample.get("webhookIds", {})
        for message in sample["dlq"]:
            attributes = message.get("MessageAttributes", {})
            self.aws.sqs.send_message(QueueUrl=self.dlq_url, MessageBody=message["Body"], MessageAttributes=attributes)
        for kind, items in sample["items"].items():
            for item in items:
                self.aws.dynamodb.put_item(TableName=self.table(kind), Item=item)
        for stored in sample["objects"]:
            content = stored["Body"].encode() if "Body" in stored else base64.b64decode(stored["BodyBase64"])
            checksum = base64.b64encode(hashlib.sha256(content).digest()).decode()
            described = {name: value for name, value in stored.items() if not name.startswith("Body")}
            self.aws.s3.put_object(**described, Body=content, ChecksumSHA256=checksum)
        if self.database:
            self._restore_sql_rows(sample["sqlRows"])

    def _restore_sql_rows(self, tables):
        insert = sql.SQL("INSERT INTO {table} ({names}) SELECT {names} FROM jsonb_populate_record(NULL::{table}, %s)")
        with psycopg.connect(self.database) as connection:
            for table, rows in tables.items():
                qualified = sql.Identifier("claim_check" if table in _SQL_TABLES else "public", table)
                for row in rows:
                    names = sql.SQL(", ").join(map(sql.Identifier, row))
                    connection.execute(insert.format(table=qualified, names=names), [Jsonb(row)])


def _key_schema(names):
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]


def _saved_message(message):
    return {name: message[name] for name in ("MessageId", "Body", "Attributes", "MessageAttributes") if name in message}
