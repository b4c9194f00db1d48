"""A write through ``tx`` inside Powertools' ``@idempotent_function`` is refused."""

from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import sqlalchemy
from aws_lambda_powertools.utilities.idempotency import DynamoDBPersistenceLayer, idempotent_function
from sqlalchemy import orm

from claim_check import Event, Table
from claim_check.sql import Connection
from claim_check.testing import InMemoryOutbox, run
from tests.support.sql_loads import session_of, url_with_empty_table

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:Couldn't determine the remaining time")]

ITEMS = Table("items", partition_key="id")
TOTAL = {"id": "total"}
EVENT = Event.json({}, event_type="Booked", tenant_id="acme", message_id="order-1")


@pytest.fixture
def dynamodb(embedded_aws):
    client = embedded_aws.dynamodb
    client.create_table(
        TableName="items",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
    )
    yield client
    client.delete_table(TableName="items")


@pytest.fixture
def once(dynamodb):
    """Calls a function inside an idempotent one."""
    records = DynamoDBPersistenceLayer("items", boto3_client=dynamodb)

    @idempotent_function(data_keyword_argument="order", persistence_store=records)
    def call(function, *arguments, order):
        function(*arguments)
        return order

    return lambda *arguments, order="order-1": call(*arguments, order=order)


class DynamoDbShop:
    def __init__(self, client):
        self.client = client
        self.options = {"dynamodb": client}

    def add(self, tx):
        tx.update(ITEMS, TOTAL, "ADD cents :cents", values={":cents": 10})

    def is_booked(self, tx, order):
        return tx.get(ITEMS, {"id": order})

    def remember(self, tx, order):
        tx.put(ITEMS, {"id": order})

    def total(self):
        return int(self.client.get_item(TableName="items", Key={"id": {"S": "total"}})["Item"]["cents"]["N"])


class PostgresShop:
    def __init__(self, url):
        self.url = url
        self.options = {"database": url}
        with Connection.connect(url) as connection:
            connection.execute("CREATE TABLE total AS SELECT 0 AS cents; CREATE TABLE booked (id text PRIMARY KEY)")

    def add(self, tx):
        tx.connection.execute("UPDATE total SET cents = cents + 10")

    def is_booked(self, tx, order):
        with tx.connection.pipeline():
            return tx.connection.execute("SELECT id FROM booked WHERE id = %s FOR UPDATE", [order]).fetchone()

    def remember(self, tx, order):
        tx.connection.execute("INSERT INTO booked VALUES (%s)", [order])

    def total(self):
        with Connection.connect(self.url) as connection:
            return connection.execute("SELECT cents FROM total").fetchone()[0]


@pytest.fixture
def shop(store_url, dynamodb):
    return PostgresShop(store_url) if store_url else DynamoDbShop(dynamodb)


def assert_refused(handle, **options):
    result = run(handle, max_attempts=1, **options)
    assert "idempotent function" in str(result.error)
    assert (result.dead_lettered, result.writes) == ("HandlerFailed", [])


def test_a_write_is_refused_even_if_nobody_sees_the_error(shop, once, store_url):
    def in_a_thread(_, tx):
        with ThreadPoolExecutor() as pool:
            pool.submit(once, shop.add, tx, order="thread")

    outbox = InMemoryOutbox(database=store_url)
    assert_refused(lambda _, tx: once(lambda: shop.add(tx)), **shop.options)
    assert_refused(in_a_thread, **shop.options)
    assert_refused(lambda _, tx: tx.load([1], lambda _, tx: once(shop.add, tx, order="load")), **shop.options)
    assert_refused(lambda _, tx: once(outbox.stage, EVENT, tx, order="event"), database=store_url)


def test_an_append_that_extends_an_earlier_one_is_refused(once):
    def handle(_, tx):
        tx.append(ITEMS, TOTAL, "orders", [1], most=9)
        once(lambda: tx.append(ITEMS, TOTAL, "orders", [2], most=9))

    assert_refused(handle)


class Note(orm.declarative_base()):
    __tablename__ = "note"
    id = orm.mapped_column(sqlalchemy.Integer, primary_key=True)


def copy(tx, _):
    with tx.connection.cursor().copy("COPY note FROM STDIN") as rows:
        rows.write_row([1])


@pytest.mark.parametrize(
    "write",
    [
        copy,
        lambda tx, _: tx.connection.cursor().executemany("INSERT INTO note VALUES (%s)", [[1]]),
        lambda tx, _: tx.connection.execute("WITH gone AS (DELETE FROM note RETURNING id) SELECT * FROM gone"),
        lambda _, session: session.execute(sqlalchemy.insert(Note).values(id=1)),
        lambda _, session: (session.add(Note(id=1)), session.commit()),
        lambda _, session: session.add(Note(id=1)),
    ],
    ids=["copy", "executemany", "with", "session", "flushed", "unflushed"],
)
def test_each_kind_of_sql_write_is_refused(database, once, write):
    def handle(_, tx):
        tx.connection.execute("CREATE TEMP TABLE note (id int) ON COMMIT DROP")
        with session_of(tx) as session:
            once(write, tx, session)
            session.commit()

    assert_refused(handle, database=url_with_empty_table(database))


def test_a_function_that_only_reads_or_contains_the_commit_is_allowed(shop, once, store_url):
    outbox = InMemoryOutbox(database=store_url)

    def publish():
        with outbox.transaction() as tx:
            outbox.stage(EVENT, tx)

    def handle(_, tx):
        once(tx.load, [1], lambda _, tx: shop.add(tx), order="load")
        once(shop.is_booked, tx, "order-1", order="read")
        once(publish, order="event")
        shop.add(tx)

    once(lambda: run(handle, interruptions=0, **shop.options))
    assert (shop.total(), len(outbox.staged)) == (20, 1)


@pytest.mark.parametrize("in_a_load", [False, True])
def test_following_the_advice_books_each_order_once(shop, once, in_a_load):
    email = Mock()
    notify = Mock(side_effect=[ConnectionError, None, None])
    orders = [f"order-{number}" for number in range(4 if in_a_load else 1)]

    def book(batch, tx):
        for order in batch:
            once(email, order=order)
            if not shop.is_booked(tx, order):
                shop.remember(tx, order)
                shop.add(tx)

    def handle(_, tx):
        if in_a_load:
            tx.load(orders, book)
        else:
            book(orders, tx)
        notify()

    for event in ("first", "second"):
        assert run(handle, message_id=event, interruptions=0, **shop.options).dead_lettered is None
    assert (shop.total(), email.call_count) == (10 * len(orders), len(orders))


def test_following_the_advice_reports_a_failed_condition(dynamodb, once):
    def handle(_, tx):
        once(Mock())
        tx.put(ITEMS, TOTAL, condition="attribute_exists(id)")

    assert run(handle, dynamodb=dynamodb).dead_lettered == "CommitFailed"
