"""Handlers that use a database or read a partner's file, compared with boto3, psycopg, or an ORM alone."""

import base64
import json
import os
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from itertools import batched
from typing import TYPE_CHECKING, Any, Final

import anycrc
import boto3
import psycopg
from psycopg.conninfo import conninfo_to_dict

from benchmarks.far_services import FULL_TABLE
from benchmarks.figure import BenchmarkError
from benchmarks.pairs import cpu_time, elapsed_time, timed
from benchmarks.pipeline import handle, inline_record, record
from benchmarks.sales import example
from claim_check import Table
from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings, DropLocation
from claim_check.spec.limits import KIB

if TYPE_CHECKING:
    from benchmarks.sides import Round
    from claim_check import Consumer, Message, Transaction
    from claim_check.handler.signatures import Handler

_ORM_BATCH: Final = 500
_INSERT: Final = "INSERT INTO upload (id, bytes) VALUES (%s, %s)"
_LEASE: Final = """
INSERT INTO seen VALUES (%s, 1, now() + interval '3 minutes', false) ON CONFLICT (id) DO UPDATE
SET attempts = seen.attempts + 1, leased_until = excluded.leased_until
WHERE NOT seen.is_done AND seen.leased_until < now()
"""


def inbox_table() -> str:
    """Return the name of the case's DynamoDB inbox, or the URL of its PostgreSQL database."""
    return os.environ["CLAIM_CHECK_INBOX_TABLE"]


def _consumer(handler: Handler, **settings: Any) -> Consumer:
    return wiring.consumer(replace(ConsumerSettings.from_environment(os.environ), **settings), handler=handler)


def _messages(ours: Handler, plain: Callable[[Any], None], timer: Callable[..., list[Round]]) -> list[Round]:
    """Return rounds that each handle a new small message. Creating the message isn't timed."""
    consumer = _consumer(ours)

    def run(side: Callable[[Any], None]) -> float:
        (seconds,) = timer(partial(side, inline_record(str(uuid.uuid4()), KIB)))
        return seconds()

    return [partial(run, lambda message: handle(consumer, [message])), partial(run, plain)]


def _in_a_handler(measure: Callable[[Message, Any], float]) -> Round:
    """Return a round that calls ``measure`` as the handler of a new message."""
    seconds: list[float] = []
    consumer = _consumer(lambda message, tx: seconds.append(measure(message, tx)))

    def run() -> float:
        handle(consumer, [inline_record(str(uuid.uuid4()), KIB)])
        return seconds.pop()

    return run


def get_and_put(count: int) -> list[Round]:
    """Handle a message that changes items. The other side takes a lease, and commits conditional puts with its row."""
    accounts = Table(FULL_TABLE, "id")
    dynamodb = boto3.client("dynamodb")

    def deposit(_: Message, tx: Transaction) -> None:
        for number in range(count):
            account: Any = tx.get(accounts, {"id": str(number)})
            tx.put(accounts, {**account, "balance": account["balance"] + 1})

    def plain(message: Any) -> None:
        done = {"pk": {"S": json.loads(message["body"])["messageId"]}, "message": {"S": message["body"]}}
        dynamodb.put_item(TableName="inbox", Item={"pk": done["pk"]}, ConditionExpression="attribute_not_exists(pk)")
        writes: list[Any] = [{"Put": {"TableName": "inbox", "Item": done}}]
        for number in range(count):
            item = dynamodb.get_item(TableName=FULL_TABLE, Key={"id": {"S": str(number)}}, ConsistentRead=True)["Item"]
            unchanged = {"ConditionExpression": "balance = :b", "ExpressionAttributeValues": {":b": item["balance"]}}
            item["balance"] = {"N": str(int(item["balance"]["N"]) + 1)}
            writes.append({"Put": {"TableName": FULL_TABLE, "Item": item, **unchanged}})
        dynamodb.transact_write_items(TransactItems=writes)

    return _messages(deposit, plain, cpu_time)


def message_in_postgres(rows: int) -> list[Round]:
    """Handle a message that inserts rows. The other side commits a lease, and then the rows with its inbox row."""
    connection = _connect(autocommit=True)
    connection.execute("CREATE TABLE seen (id text PRIMARY KEY, attempts int, leased_until timestamptz, is_done bool)")

    def plain(message: Any) -> None:
        key = json.loads(message["body"])["messageId"]
        if not connection.execute(_LEASE, [key]).rowcount:
            raise BenchmarkError("a new message was skipped")
        with connection.transaction():
            insert_each(connection, rows)
            connection.execute("UPDATE seen SET is_done = true WHERE id = %s", [key])

    return _messages(lambda _, tx: insert_each(tx.connection, rows), plain, elapsed_time)


def statements(run: Callable[[Any, int], None], rows: int) -> list[Round]:
    """Time only ``run``, in a handler's open transaction and in one of psycopg's. Neither side prepares statements."""
    plain = _connect(prepare_threshold=None)

    def seconds(connection: Any) -> float:
        connection.execute("SELECT 1")  # begins the transaction
        return timed(partial(run, connection, rows), time.perf_counter)()

    def alone() -> float:
        with plain.transaction():
            return seconds(plain)

    return [_in_a_handler(lambda _, tx: seconds(tx.connection)), alone]


def insert_each(connection: Any, rows: int) -> None:
    """Insert rows with one statement each."""
    for name in _new_ids(rows):
        connection.execute(_INSERT, [name, KIB])


def select_each(connection: Any, rows: int) -> None:
    """Look up rows with one statement each."""
    for name in _new_ids(rows):
        connection.execute("SELECT bytes FROM upload WHERE id = %s", [name]).fetchone()


def insert_together(connection: Any, rows: int) -> None:
    """Insert rows with `executemany`."""
    connection.cursor().executemany(_INSERT, [(name, KIB) for name in _new_ids(rows)])


def insert_literals(connection: Any, rows: int) -> None:
    """Insert rows with one statement that has no parameters."""
    connection.execute("INSERT INTO upload VALUES " + ", ".join(f"('{name}', {KIB})" for name in _new_ids(rows)))  # noqa: S608 - generated values


def _new_ids(count: int) -> list[str]:
    prefix = uuid.uuid4().hex
    return [f"{prefix}-{number}" for number in range(count)]


def _connect(**options: Any) -> psycopg.Connection[Any]:
    connection = psycopg.connect(inbox_table(), **options)
    with connection.transaction():
        connection.execute("CREATE TABLE upload (id text PRIMARY KEY, bytes int)")
    return connection


def with_sqlalchemy(rows: int) -> list[Round]:
    """Time only the ORM's block: ``tx.session()`` in a handler, and an ordinary session outside one."""
    add, plain_session = _payments()

    def save(session: Callable[[], Any]) -> None:
        add(session, _new_ids(rows))

    return [_in_a_handler(lambda _, tx: timed(partial(save, tx.session))()), timed(partial(save, plain_session))]


def load_with_sqlalchemy(rows: int) -> list[Round]:
    """Time a load with a session for each batch. The other side commits batches of the same size, but no position."""
    add, plain_session = _payments()

    def load(tx: Any) -> None:
        tx.load(_new_ids(rows), lambda names, batch: add(batch.session, names), size=_ORM_BATCH)

    def plain() -> None:
        for names in batched(_new_ids(rows), _ORM_BATCH, strict=False):
            add(plain_session, names)

    return [_in_a_handler(lambda _, tx: timed(partial(load, tx))()), timed(plain)]


def _payments() -> tuple[Callable[[Callable[[], Any], Iterable[str]], None], Callable[[], Any]]:
    """Create the guide's table. Return a function that adds rows in a new session, and one that opens a plain one."""
    import sqlalchemy
    from sqlalchemy.orm import sessionmaker

    payment = example("session.py", folder="postgres")["Payment"]
    engine = sqlalchemy.create_engine(inbox_table().replace("postgresql:", "postgresql+psycopg:"))
    payment.__table__.create(engine)

    def add(open_session: Callable[[], Any], names: Iterable[str]) -> None:
        with open_session() as session:
            session.add_all(payment(tenant="acme", id=name, cents=5) for name in names)

    return add, sessionmaker(engine).begin


def with_django(rows: int) -> list[Round]:
    """Time only the guide's block, which records a token, in a handler and outside one."""
    import django
    from django.conf import settings
    from django.db import connection, transaction

    parts = {
        "NAME" if key == "dbname" else key.upper(): value for key, value in conninfo_to_dict(inbox_table()).items()
    }
    settings.configure(DATABASES={"default": parts | {"ENGINE": "django.db.backends.postgresql"}})
    django.setup()
    guide = example("django_handler.py", folder="postgres")
    with connection.schema_editor() as editor:
        editor.create_model(guide["Handled"])
        editor.create_model(guide["Invoice"])

    def save(token: str) -> None:
        with transaction.atomic():
            guide["Handled"].objects.get_or_create(token=token)
            guide["Invoice"].objects.bulk_create(guide["Invoice"](tenant="acme", cents=5) for _ in range(rows))

    ours = _in_a_handler(lambda message, _: timed(partial(save, message.effect_token))())
    return [ours, timed(lambda: save(str(uuid.uuid4())))]


def partner_file(size: int) -> list[Round]:
    """Read the file that S3's notification names. The other side checks the same CRC, between two inbox writes."""
    s3, dynamodb = boto3.client("s3"), boto3.client("dynamodb")
    sizes: list[int] = []
    location = DropLocation("partner", "acme", once_per="upload")
    consumer = _consumer(lambda message, _: sizes.append(len(message.read())), load_from=(location,))

    def notification() -> str:
        file = {"key": f"{uuid.uuid4()}.csv", "size": size, "eTag": "unchanging", "sequencer": "0055AED6DCD90281E5"}
        event = {"eventVersion": "2.1", "eventSource": "aws:s3", "eventName": "ObjectCreated:Put"}
        return json.dumps({"Records": [event | {"s3": {"bucket": {"name": "partner"}, "object": file}}]})

    def ours() -> None:
        handle(consumer, [record(notification(), "0")])
        if sizes != [size]:
            raise BenchmarkError(f"the handler read files of these sizes: {sizes}")
        sizes.clear()

    def plain() -> None:
        key = json.loads(notification())["Records"][0]["s3"]["object"]["key"]
        dynamodb.put_item(TableName="inbox", Item={"pk": {"S": key}, "state": {"S": "STARTED"}})
        response = s3.get_object(Bucket="partner", Key=key, ChecksumMode="ENABLED")
        if crc64(response["Body"].read()) != response["ChecksumCRC64NVME"]:
            raise BenchmarkError("the file is damaged")
        dynamodb.put_item(TableName="inbox", Item={"pk": {"S": key}, "state": {"S": "DONE"}})

    return cpu_time(ours, plain)


def crc64(content: bytes) -> str:
    """Return the CRC-64/NVME of ``content``, as S3 states it."""
    return base64.b64encode(anycrc.Model("CRC64-NVME").calc(content).to_bytes(8, "big")).decode()
