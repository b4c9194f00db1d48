"""Django, SQLAlchemy and asynchronous psycopg: an outbox in their transactions, and handlers that use them."""

import asyncio
import hashlib
import sqlite3
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, suppress

import django
import psycopg
import psycopg2
import pytest
import sqlalchemy as sa
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, connections, models, transaction
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Session, scoped_session, sessionmaker

from claim_check import Event, safe_to_repeat
from claim_check.errors import AlreadyStaged, Conflict, InvalidEvent, InvalidSetting
from claim_check.testing import InMemoryOutbox, run
from tests.support import late_imports
from tests.support.examples import load
from tests.support.harness import Fakes
from tests.support.outbox_world import event_of
from tests.support.repeated_orders import expected_of, outcome_of, with_each_repeat
from tests.support.sql_outbox_world import SqlWorld
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.integration]

UNUSUAL_TEXT = "12 € is 100% of :price, %(key)s and $1 \\ '"


class Base(DeclarativeBase):
    """The base class of the application's models."""


class Order(Base):
    __tablename__ = "orders"
    id = sa.Column(sa.Text, primary_key=True)


def large(name, content=b"%PDF"):
    return event_of(name, group="g", payload=content, content_type="application/pdf", correlation_id=UNUSUAL_TEXT)


def relayed(world):
    world.relay().run(remaining_seconds=60)
    world.relay().run(remaining_seconds=60)
    return world.sent()


def assert_untouched(world):
    assert (world.faults.calls, world.states()) == ([], [])


@pytest.fixture(scope="module")
def address(database):
    """The connection arguments for a database that has the application's table."""
    database.execute(b"CREATE TABLE orders (id text PRIMARY KEY, position bigserial)")
    with database.connection() as own:
        return {"host": own.info.host, "port": own.info.port, "dbname": own.info.dbname, "user": own.info.user}


@pytest.fixture(scope="module")
def url(address):
    return psycopg.conninfo.make_conninfo(**address)


@pytest.fixture(params=["standard", "fifo"])
def any_world(database, address, request):
    assert address
    return SqlWorld(database, fifo=request.param == "fifo")


@pytest.fixture
def world(database, address):
    assert address
    return SqlWorld(database)


def url_of(address, driver):
    query = {"host": address["host"], "port": str(address["port"])}
    return sa.URL.create(f"postgresql+{driver}", username=address["user"], database=address["dbname"], query=query)


# --- Django ---------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def django_order(address):
    """A Django model. Django's settings last as long as the process, so no other module can use Django."""
    default = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": address["dbname"],
        "HOST": address["host"],
        "PORT": address["port"],
        "USER": address["user"],
    }
    databases = {
        "default": default,
        "binding": default | {"OPTIONS": {"server_side_binding": True}},
        "unmigrated": default | {"NAME": "postgres"},
        "sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
    }
    settings.configure(DATABASES=databases, TIME_ZONE=None, USE_TZ=False, LOGGING_CONFIG=None)
    django.setup()

    class DjangoOrder(models.Model):  # noqa: DJ008 - never shown
        id = models.TextField(primary_key=True)

        class Meta:
            app_label = "shop"
            db_table = "orders"

    yield DjangoOrder
    connections.close_all()
    connections["sqlite"]._close()


@pytest.fixture(scope="module")
def django_example(django_order):
    assert django_order
    example = load("outbox/place_django.py")
    with connection.schema_editor() as editor:
        editor.create_model(example.Order)
        editor.create_model(example.Scan)
    return example


@with_each_repeat
def test_a_repeated_django_request_adds_only_what_is_new(django_example, database, url, repeat):
    def place(*request):
        with closing(connections["default"]):  # each thread has its own
            django_example.place(*request)

    assert outcome_of(repeat, place, database, url, orders="shop_order", scans="shop_scan") == expected_of(repeat)


@pytest.fixture(scope="module")
def shop(django_order, database):
    """The guide's handler for Django, and its models, whose keys the database assigns."""
    assert django_order
    example = load("postgres/django_handler.py")
    with connection.schema_editor() as editor:
        editor.create_model(example.Handled)
        editor.create_model(example.Invoice)
    yield example
    database.execute(b"DROP TABLE billing_handled, billing_invoice")


def place_with_assigned_key(outbox, tenant, order, request_id):
    with transaction.atomic():
        order.save()
        event = Event.json({"orderId": order.pk}, tenant_id=tenant, event_type="OrderPlaced", message_id=request_id)
        outbox.stage(event, connection)


def test_a_repeated_django_request_places_no_second_order(world, shop):
    place = place_with_assigned_key
    place(world.outbox(), "shop-1", shop.Invoice(cents=99), "request-1")
    with pytest.raises(Conflict):
        place(world.outbox(), "shop-1", shop.Invoice(cents=99), "request-1")
    assert shop.Invoice.objects.filter(cents=99).count() == 1


def test_django_can_stage_an_event_with_a_database_generated_key_in_an_in_memory_outbox(shop, url, address):
    place = place_with_assigned_key
    invoices = [shop.Invoice(cents=5), shop.Invoice(cents=6)]
    outbox = InMemoryOutbox(database=url)
    for invoice in invoices:
        place(outbox, "shop-1", invoice, invoice.cents)  # an integer ID works too
    with suppress(ZeroDivisionError), transaction.atomic():
        place(outbox, "shop-1", shop.Invoice(cents=7), 7)
        raise ZeroDivisionError
    assert [message.message_id for message in outbox.staged] == ["5", "6"]
    assert outbox.staged[0].payload.sha256 == hashlib.sha256(b'{"orderId":%d}' % invoices[0].pk).hexdigest()
    of_sqlalchemy = url_of(address, "psycopg").render_as_string()
    place(InMemoryOutbox(database=of_sqlalchemy), "shop-1", invoices[0], 5)  # the next test does not see it
    with pytest.raises(InvalidEvent, match=r"InMemoryOutbox\(database=url\)"):
        place(InMemoryOutbox(), "shop-1", invoices[0], 5)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_handler_that_writes_with_djangos_orm_is_rejected(shop, is_async):
    def handle(_message, _tx):
        shop.Invoice.objects.create(cents=1)

    async def handle_async(_message, _tx):
        with suppress(InvalidSetting):
            await shop.Invoice.objects.acreate(cents=1)
        await sync_to_async(connections.close_all)()

    shop.Invoice.objects.all().delete()
    assert "Django's ORM outside its transaction" in str(run(handle_async if is_async else handle).error)
    shop.Invoice.objects.create(cents=1)  # outside a handler
    assert shop.Invoice.objects.filter(cents=1).count() == 1


def test_the_guides_handler_for_django_writes_once(shop, url):
    result = run(shop.handle, b'{"cents": 4711}', crashes=1, database=url)
    assert (result.dead_lettered, result.attempts, shop.Invoice.objects.get(cents=4711).tenant) == (None, 2, "tenant-1")


INVOICES = b"id,cents\n" + b"".join(b"i-%d,%d\n" % (cents, cents) for cents in range(20))


def loaded_invoices(shop, url, handler, **options):
    shop.Invoice.objects.all().delete()
    assert run(handler, INVOICES, database=url, **options).dead_lettered is None
    return sorted(shop.Invoice.objects.values_list("cents", flat=True))


@pytest.mark.parametrize("options", [{"interruptions": 0}, {"crashes": 1}], ids=["at once", "interrupted"])
def test_the_guides_load_for_django_writes_each_row_once(shop, url, options):
    assert loaded_invoices(shop, url, shop.load_invoices, **options) == list(range(20))


def test_the_guides_load_for_django_does_not_take_rows_without_an_id_for_repeats(shop, url):
    assert run(shop.load_invoices, b"id,cents\ni-1,1\n,10\n,100\n", database=url).dead_lettered == "InvalidPayload"


def test_the_guides_load_for_django_accepts_the_id_zero(shop, url):
    shop.Invoice.objects.all().delete()
    assert run(shop.load_invoices, b'{"id": 0, "cents": 7}\n', database=url).dead_lettered is None
    assert shop.Invoice.objects.filter(cents=7).count() == 1


def test_one_token_for_a_whole_django_load_writes_only_the_first_batch(shop, url):
    def handle(message, tx):
        def save(rows, _tx):
            with transaction.atomic():
                if shop.Handled.objects.get_or_create(token=message.effect_token)[1]:
                    shop.Invoice.objects.bulk_create(shop.Invoice(cents=row["cents"]) for row in rows)

        tx.load(message.rows(), save)

    assert loaded_invoices(shop, url, handle) == [0]


def test_a_django_transaction_around_a_load_is_rejected(shop, url):
    def handle(message, tx):
        with transaction.atomic():
            shop.load_invoices(message, tx)

    assert "writes uncommitted" in str(run(handle, INVOICES, database=url).error)


def test_a_tests_own_django_transaction_around_a_load_is_allowed(shop, url):
    with transaction.atomic():
        assert loaded_invoices(shop, url, shop.load_invoices, one_message=True) == list(range(20))
        transaction.set_rollback(True)


def test_a_django_transaction_around_a_load_that_only_reads_with_it_is_allowed(shop):
    def handle(message, tx):
        with transaction.atomic():
            tx.load([1, 2], lambda *_: shop.Invoice.objects.count())
            shop.Handled.objects.get_or_create(token=message.effect_token)

    assert run(handle).dead_lettered is None


def backend():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        return cursor.fetchone()[0]


@pytest.mark.parametrize("is_async, attempts", [(False, 1), (True, 2)])
def test_django_keeps_its_connection_and_replaces_a_closed_one(django_order, database, is_async, attempts):
    assert django_order
    backends = []

    def handle(_message, _tx):
        backends.append(backend())
        if len(backends) == 3:
            connection.close()

    world = Fakes()
    consumer = world.consumer(sync_to_async(handle) if is_async else handle, concurrency=1)
    for number in range(3):
        if number == 2:
            database.execute(b"SELECT pg_terminate_backend(%s, 5000)", [backends[0]])
        sent = world.send()
        world.settle(lambda: consumer)
    assert (world.row(sent).state, world.row(sent).attempts) == ("COMPLETED", attempts)
    assert backends[0] == backends[1] != backends[2]


def test_the_django_connection_is_closed_after_the_test_harness_runs_a_handler(django_order):
    used = []
    run(lambda _message, _tx: used.extend([django_order.objects.count(), connection.connection]))
    assert used[1].closed


def test_a_handler_that_writes_with_its_own_engine_is_rejected(world, address, url):
    engine = sa.create_engine(url_of(address, "psycopg"), poolclass=sa.NullPool)

    def write(engine, name):
        with Session(engine) as session:
            session.add(Order(id=name))
            session.commit()

    assert "tx.session()" in str(run(lambda _message, _tx: write(engine, "outside"), database=url).error)
    run(lambda _, tx: write(sa.create_engine("postgresql+psycopg://", creator=tx.join), "inside"), database=url)
    assert world.orders() == ["inside"]


@pytest.mark.parametrize(
    "handler, imported, error",
    [
        ("forget_a_flush", [], "never flushed"),
        ("forget_a_flush", ["sqlalchemy"], "never flushed"),
        ("write_with_an_own_engine", [], "its own SQLAlchemy engine"),
        ("write_with_django", [], "Django's ORM"),
        ("write_with_django", ["django.db.models"], "Django's ORM"),
    ],
)
def test_the_first_message_is_checked_although_its_handler_imports_the_orm(world, url, handler, imported, error):
    command = [sys.executable, "-P", late_imports.__file__, handler, url, *imported]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert error in done.stderr
    assert (done.returncode, world.orders()) == (0, [])


def upsert(engine, name="a"):
    with suppress(Exception), engine.begin() as own:
        own.execute(sa.text("INSERT INTO orders VALUES (:id) ON CONFLICT DO NOTHING"), {"id": name})


def in_a_block(engine):
    with safe_to_repeat():
        upsert(engine)


async def in_a_task_of_a_block(engine):
    with safe_to_repeat():
        await asyncio.create_task(asyncio.to_thread(upsert, engine))


@safe_to_repeat()
async def in_a_decorated_coroutine(engine):
    await asyncio.sleep(0)
    upsert(engine)


@pytest.mark.parametrize(
    "write", [in_a_block, in_a_task_of_a_block, safe_to_repeat()(upsert), in_a_decorated_coroutine]
)
def test_a_write_that_is_safe_to_repeat_is_allowed(world, engine, write):
    assert (run(lambda *_: write(engine), crashes=1).dead_lettered, world.orders()) == (None, ["a"])


def after_a_block(engine):
    with suppress(KeyError), safe_to_repeat():
        raise KeyError
    upsert(engine)


async def beside_a_block(engine):
    sibling = asyncio.create_task(asyncio.to_thread(upsert, engine))
    with safe_to_repeat():
        await sibling


@pytest.mark.parametrize("write", [upsert, after_a_block, beside_a_block])
def test_only_the_handlers_own_block_allows_a_write_outside_the_transaction(world, engine, write):
    with warnings.catch_warnings(), safe_to_repeat():
        warnings.simplefilter("ignore", RuntimeWarning)
        result = run(lambda *_: write(engine), max_attempts=1)
    assert ("safe_to_repeat()" in str(result.error), world.orders()) == (True, [])


def test_a_token_in_a_safe_block_allows_later_writes(world, engine):
    def handle(message):
        safe_to_repeat()(upsert)(engine, message.effect_token)
        upsert(engine)

    assert (run(safe_to_repeat()(lambda _message: None)).error, run(handle).error) == (None, None)
    assert len(world.orders()) == 2


def test_a_handler_can_write_to_sqlite_in_memory():
    def handle(_message, _tx):
        with sa.create_engine("sqlite://", poolclass=sa.NullPool).begin() as scratch:
            scratch.exec_driver_sql("CREATE TABLE scratch (number int)")
            scratch.exec_driver_sql("INSERT INTO scratch VALUES (1)")

    assert run(handle).dead_lettered is None


def test_a_comment_neither_hides_a_write_nor_counts_as_one(world, engine):
    def execute(text):
        with engine.begin() as own:
            own.exec_driver_sql(text)

    assert run(lambda *_: execute("-- update the cache\nSELECT 1")).error is None
    result = run(lambda *_: execute("/* shop */ -- book it\nINSERT INTO orders VALUES ('a')"))
    assert ("tx.session()" in str(result.error), world.orders()) == (True, [])


def test_a_handler_that_inserts_its_effect_token_in_several_rows_at_once_is_allowed(world, engine):
    def write(message, _tx):
        with engine.begin() as own:
            own.execute(sa.text("INSERT INTO orders VALUES (:id)"), [{"id": message.effect_token + n} for n in "12"])

    assert (run(write).dead_lettered, len(world.orders())) == (None, 2)


@pytest.mark.parametrize("commit", ["after the load", "in apply", "autocommit"])
def test_a_sqlalchemy_write_is_rejected_only_if_apply_leaves_it_uncommitted(world, engine, commit):
    def handle(message, tx):
        def save(numbers, _tx):
            rows = [{"id": f"{message.effect_token}#{number}"} for number in numbers]
            own.execute(sa.text("INSERT INTO orders VALUES (:id) ON CONFLICT DO NOTHING"), rows)
            if commit == "in apply":
                own.commit()
            own.execute(sa.select(Order))

        with engine.connect() as own:
            if commit == "autocommit":
                own.execution_options(isolation_level="AUTOCOMMIT")
            tx.load([1, 2, 3], save)
            own.commit()

    expected = ("CommitFailed", 0) if commit == "after the load" else (None, 3)
    assert (run(handle).dead_lettered, len(world.orders())) == expected


def test_a_handler_that_commits_is_not_asked_for_autocommit_which_is_a_query_in_mysql(tmp_path):
    class Driver(sqlite3.Connection):
        autocommit = property(lambda _: asked.append(True))

    def handle(message, tx):
        def save(_numbers, _tx):
            with own.begin() as connection:
                connection.exec_driver_sql("CREATE TABLE IF NOT EXISTS handled (token text)")
                connection.exec_driver_sql("INSERT INTO handled VALUES (?)", (message.effect_token,))

        tx.load([1], save)

    asked = []
    own = sa.create_engine(f"sqlite:///{tmp_path}/db", connect_args={"factory": Driver}, poolclass=sa.NullPool)
    assert (run(handle).dead_lettered, asked) == (None, [])


def test_an_async_apply_that_leaves_a_write_uncommitted_is_rejected(world, engine):
    def handle(message, tx):
        async def save(numbers, _tx):
            session.execute(sa.insert(Order), [{"id": f"{message.effect_token}#{number}"} for number in numbers])

        with Session(engine) as session, session.begin():
            tx.load([1, 2, 3], save)

    assert "writes uncommitted" in str(run(handle, interruptions=0).error)
    assert world.orders() == []


def test_a_tests_own_sqlalchemy_transaction_around_a_load_is_allowed(world, engine):
    def handle(message, tx):
        def save(numbers, _tx):
            with Session(own, join_transaction_mode="create_savepoint") as session, session.begin():
                session.add_all(Order(id=f"{message.effect_token}#{number}") for number in numbers)

        tx.load([1, 2, 3], save)

    with engine.connect() as own:
        run(lambda *_: (own.execute(sa.select(Order)), own.rollback()))  # an earlier test shares the connection
        with own.begin():
            assert run(handle, interruptions=0).dead_lettered is None
    assert len(world.orders()) == 3


@pytest.mark.parametrize("alias", ["default", "binding"])
def test_django_rolls_back_transactions_and_savepoints(any_world, django_order, alias):
    outbox = any_world.outbox()

    def place(name):
        outbox.stage(large(name), connections[alias])
        django_order.objects.using(alias).create(id=name)

    with suppress(KeyError), transaction.atomic(alias):
        place("rolled-back")
        raise KeyError
    with transaction.atomic(alias):
        with suppress(KeyError), transaction.atomic(alias):
            place("undone")
            raise KeyError
        place("o-1")
        with pytest.raises(Conflict):
            outbox.stage(large("o-1", b"other"), connections[alias])
        place("o-2")
        assert any_world.states() == []
    assert any_world.orders() == sorted(relayed(any_world)) == ["o-1", "o-2"]
    assert {envelope.correlation_id for envelope in any_world.envelopes()} == {UNUSUAL_TEXT}


@pytest.mark.usefixtures("django_order")
@pytest.mark.parametrize("name", ["o-1", None])
def test_staging_with_django_requires_a_healthy_postgres_transaction(world, name):
    outbox = world.outbox()
    with pytest.raises(InvalidEvent, match=r"has no transaction.*transaction\.atomic"):
        outbox.stage(large(name), connection)
    with transaction.atomic() as nothing:
        with pytest.raises(InvalidEvent, match=r"has no transaction.*using='binding'"):
            outbox.stage(large(name), connections["binding"])
        with pytest.raises(InvalidEvent, match=r"of type NoneType.*django\.db\.connection"):
            outbox.stage(large(name), nothing)
        transaction.set_rollback(True)
        with pytest.raises(InvalidEvent, match="has failed"):
            outbox.stage(large(name), connection)
    with transaction.atomic("sqlite"), pytest.raises(InvalidEvent, match="sqlite"):
        outbox.stage(large(name), connections["sqlite"])
    assert_untouched(world)


@pytest.mark.usefixtures("django_order")
def test_a_database_without_the_tables_is_reported_with_its_fix(world):
    with pytest.raises(InvalidSetting, match="claim-check db migrate"), transaction.atomic("unmigrated"):
        world.outbox().stage(large("o-1"), connections["unmigrated"])
    assert_untouched(world)


@pytest.mark.usefixtures("django_order")
def test_django_uses_psycopg_3_although_psycopg2_is_installed():
    assert connection.Database is psycopg


# --- SQLAlchemy -----------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module", params=["psycopg", "psycopg2"])
def engine(address, request):
    return sa.create_engine(url_of(address, request.param), poolclass=sa.NullPool)


def test_sqlalchemy_commits_an_order_and_its_message_exactly_once(world, engine):
    def place(outbox, session, order, event):
        outbox.stage(event, session)
        session.add(order)
        session.commit()

    with Session(engine) as session:
        place(world.outbox(), session, Order(id="o-1"), large("o-1"))
        with pytest.raises(AlreadyStaged):
            place(world.outbox(), session, Order(id="o-1"), large("o-1"))
    assert (world.orders(), relayed(world)) == (["o-1"], ["o-1"])


@pytest.mark.parametrize("kind", ["session", "scoped session", "connection"])
def test_sqlalchemy_rolls_back_transactions_and_savepoints(any_world, engine, kind):
    outbox = any_world.outbox()
    factory = sessionmaker(engine)
    create = {"session": factory, "scoped session": lambda: scoped_session(factory), "connection": engine.connect}[kind]

    def place(name, tx):
        outbox.stage(large(name), tx)
        tx.execute(sa.insert(Order).values(id=name))

    with closing(create()) as tx:
        place("never-committed", tx)
    with closing(create()) as tx, tx.begin():
        with suppress(KeyError), tx.begin_nested():
            place("undone", tx)
            raise KeyError
        place("o-1", tx)
        with pytest.raises(Conflict):
            outbox.stage(large("o-1", b"other"), tx)
        assert any_world.states() == []
    assert any_world.orders() == relayed(any_world) == ["o-1"]
    assert any_world.envelopes()[0].correlation_id == UNUSUAL_TEXT


def in_three_groups(names):
    return [event_of(name, group=f"g-{int(name) % 3}", correlation_id=UNUSUAL_TEXT) for name in names]


def assert_sent_in_order(world, names):
    assert sorted(relayed(world)) == sorted(names)
    for group in range(3 if world.fifo else 0):
        assert [name for name in world.sent() if int(name) % 3 == group] == names[group::3]


def test_sqlalchemy_stages_several_events_with_each_statement(any_world, engine):
    names, inserts = [str(number) for number in range(60)], []

    def note(_connection, cursor, statement, *_):
        if "INSERT" in statement:
            inserts.append(len(getattr(cursor, "query", statement)))  # psycopg2's query includes the values

    with engine.begin() as tx:
        sa.event.listen(tx, "after_cursor_execute", note)
        for half in (names[:30], names[30:]):
            any_world.outbox().stage_many(in_three_groups(half), tx)
    assert len(inserts) <= 10
    assert max(inserts) < 16_000  # or RDS Proxy would pin the connection
    assert_sent_in_order(any_world, names)


@pytest.mark.usefixtures("django_order")
@pytest.mark.parametrize("alias", ["default", "binding"])
def test_django_stages_several_events_in_order(any_world, alias):
    names = [str(number) for number in range(30)]
    with transaction.atomic(alias):
        any_world.outbox().stage_many(in_three_groups(names), connections[alias])
    assert_sent_in_order(any_world, names)


def test_sqlalchemy_notices_an_event_that_is_listed_twice_in_one_statement(any_world, engine):
    with pytest.raises(Conflict, match="1 of 3 were staged before, or are listed twice"), engine.begin() as tx:
        any_world.outbox().stage_many(in_three_groups("010"), tx)


def test_staging_with_sqlalchemy_is_rejected_in_autocommit_mode(world, engine):
    autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
    for create in (autocommit.connect, sessionmaker(autocommit)):
        with create() as tx, tx.begin(), pytest.raises(InvalidEvent, match=r"has no transaction.*AUTOCOMMIT"):
            world.outbox().stage(large(None), tx)
    assert_untouched(world)


def test_staging_with_sqlalchemy_is_rejected_on_sqlite(world):
    sqlite = sa.create_engine("sqlite://", poolclass=sa.NullPool)
    with Session(sqlite) as session, pytest.raises(InvalidEvent, match=r"sqlite\+pysqlite"):
        world.outbox().stage(large("o-1"), session)
    assert_untouched(world)


# --- Updating a row that was read -----------------------------------------------------------------------------------


@pytest.fixture
def withdraw_twice(database, url):
    """A function that handles two orders of 30 for an account of 100 at the same time, and returns the balance."""
    database.execute(b"DROP TABLE IF EXISTS account; CREATE TABLE account (id text PRIMARY KEY, balance int)")
    database.execute(b"INSERT INTO account VALUES ('tenant-1#a', 100)")
    waiting = b"SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"

    def withdraw_twice(handler, **options):
        order = b'{"account": "a", "cents": 30}'
        with ThreadPoolExecutor(2) as pool, psycopg.connect(url) as blocker:
            blocker.execute("SELECT FROM account FOR UPDATE")
            runs = [pool.submit(run, handler, order, database=url, **options) for _ in range(2)]
            wait_until(lambda: len(database.execute(waiting)) == 2, what="both messages to reach the row")
        assert [one.result().dead_lettered for one in runs] == [None, None]
        [(balance,)] = database.execute(b"SELECT balance FROM account")
        return balance

    return withdraw_twice


@pytest.mark.parametrize("crashes", [0, 1])
def test_the_guides_handler_keeps_both_of_two_concurrent_updates(withdraw_twice, crashes):
    assert withdraw_twice(load("postgres/withdraw.py").handle, crashes=crashes) == 40


@pytest.mark.usefixtures("withdraw_twice")
@pytest.mark.parametrize("cents, code", [(-5, "InvalidPayload"), (0.4, "InvalidPayload"), (101, "NotCovered")])
def test_a_withdrawal_must_be_a_positive_integer_that_the_account_covers(database, url, cents, code):
    result = run(load("postgres/withdraw.py").handle, f'{{"account": "a", "cents": {cents}}}'.encode(), database=url)
    assert (result.dead_lettered, database.execute(b"SELECT balance FROM account")) == (code, [(100,)])


def test_sqlalchemy_loses_a_concurrent_update_unless_it_locks_the_row(withdraw_twice):
    example = load("postgres/session.py")

    def without_a_lock(_message, tx):
        with tx.session() as session:
            session.get(example.Account, "tenant-1#a").balance -= 30

    assert withdraw_twice(without_a_lock) == 70
    assert withdraw_twice(example.deposit) == 130


def test_django_keeps_both_of_two_concurrent_updates_if_it_locks_the_row(withdraw_twice, shop):
    assert withdraw_twice(shop.deposit, crashes=1) == 160


@pytest.mark.usefixtures("withdraw_twice")
@pytest.mark.parametrize("cents", ["-5", "0.4"])
def test_a_deposit_with_either_orm_must_be_a_positive_integer(url, shop, cents):
    for deposit in (load("postgres/session.py").deposit, shop.deposit):
        result = run(deposit, f'{{"account": "a", "cents": {cents}}}'.encode(), database=url)
        assert result.dead_lettered == "InvalidPayload"


# --- Asynchronous libraries -----------------------------------------------------------------------------------------

ASYNCHRONOUS = ["psycopg", "session+psycopg", "session+asyncpg", "scoped+asyncpg", "connection+asyncpg"]


@asynccontextmanager
async def connected(kind, address, *, autocommit=False):
    """An asynchronous connection or session, and the function that makes a savepoint in it."""
    if kind == "psycopg":
        options = {"row_factory": dict_row, "options": "-c datestyle=German -c client_encoding=SQL_ASCII"}
        tx = await psycopg.AsyncConnection.connect(**address, **options, autocommit=autocommit)
        savepoint = tx.transaction
    else:
        form, driver = kind.split("+")
        level = "AUTOCOMMIT" if autocommit else "READ COMMITTED"
        engine = create_async_engine(url_of(address, driver), poolclass=sa.NullPool, isolation_level=level)
        if form == "connection":
            tx = await engine.connect()
        elif form == "scoped":
            tx = async_scoped_session(async_sessionmaker(engine), scopefunc=lambda: "request")
        else:
            tx = AsyncSession(engine)
        savepoint = tx.begin_nested
    try:
        yield tx, savepoint
    finally:
        await tx.close()


def test_an_async_session_commits_an_order_and_its_message_exactly_once(world, address):
    async def place(outbox, session, order, event):
        await outbox.stage_async(event, session)
        session.add(order)
        await session.commit()

    async def main():
        async with connected("session+asyncpg", address) as (session, _):
            await place(world.outbox(), session, Order(id="o-1"), large("o-1"))
            with pytest.raises(AlreadyStaged):
                await place(world.outbox(), session, Order(id="o-1"), large("o-1"))

    asyncio.run(main())
    assert (world.orders(), relayed(world)) == (["o-1"], ["o-1"])


@pytest.mark.parametrize("kind", ASYNCHRONOUS)
def test_asynchronous_transactions_and_savepoints_are_rolled_back(any_world, address, kind):
    outbox = any_world.outbox()
    uploading_threads = []
    any_world.faults.on("put_if_absent", lambda: uploading_threads.append(threading.current_thread()))

    async def main():
        async with connected(kind, address) as (tx, savepoint):
            await outbox.stage_async(large("rolled-back"), tx)
            await tx.rollback()
            staged = await outbox.stage_async(large("o-1"), tx)
            with suppress(KeyError):
                async with savepoint():
                    await outbox.stage_async(large("undone"), tx)
                    raise KeyError
            with pytest.raises(AlreadyStaged):
                await outbox.stage_async(large("o-1"), tx)
            with pytest.raises(Conflict):
                await outbox.stage_async(large("o-1", b"other"), tx)
            assert any_world.states() == []
            await tx.commit()
        return staged

    staged = asyncio.run(main())
    assert relayed(any_world) == ["o-1"]
    (envelope,) = any_world.envelopes()
    assert (envelope.payload, envelope.correlation_id) == (staged.claim, UNUSUAL_TEXT)
    assert uploading_threads[0] is not threading.current_thread()


@pytest.mark.parametrize("kind", ASYNCHRONOUS)
def test_an_asynchronous_transaction_can_delay_an_event(any_world, address, kind):
    outbox = any_world.outbox()

    async def main():
        async with connected(kind, address) as (tx, _):
            with pytest.raises(InvalidEvent, match="max_delay"):
                await outbox.stage_async(large("o-1"), tx, deliver_at=any_world.after(10**8))
            await outbox.stage_async(large("o-1"), tx, deliver_at=any_world.after(60))
            await tx.commit()

    asyncio.run(main())
    assert_delayed(any_world)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_a_session_can_delay_an_event(any_world, address, driver):
    engine = sa.create_engine(f"postgresql+{driver}://", connect_args=address, poolclass=sa.NullPool)
    with Session(engine) as session, session.begin():
        any_world.outbox().stage(large("o-1"), session, deliver_at=any_world.after(60))
    assert_delayed(any_world)


def assert_delayed(world):
    assert relayed(world) == []
    world.clock.advance(60)
    assert relayed(world) == ["o-1"]


@pytest.mark.parametrize("kind", ASYNCHRONOUS)
def test_an_event_that_the_database_rejects_is_logged(world, address, kind):
    read_only = "SET TRANSACTION READ ONLY"

    async def main():
        async with connected(kind, address) as (tx, _):
            await tx.execute(read_only if kind == "psycopg" else sa.text(read_only))
            with pytest.raises((psycopg.Error, sa.exc.DBAPIError)):
                await world.outbox().stage_async(large("o-1"), tx)

    asyncio.run(main())
    assert world.telemetry.events("warning") == ["not staged: 25006"]


@pytest.mark.parametrize("kind", ASYNCHRONOUS)
def test_staging_on_an_async_connection_requires_a_transaction_and_the_async_method(world, address, kind):
    async def main():
        async with connected(kind, address, autocommit=True) as (tx, _):
            with pytest.raises(InvalidEvent, match="has no transaction"):
                await world.outbox().stage_async(large("o-1"), tx)
            with pytest.raises(InvalidEvent, match=r"await outbox\.stage_async"):
                world.outbox().stage(large("o-1"), tx)

    asyncio.run(main())
    assert_untouched(world)


@pytest.mark.parametrize("kind", ["psycopg", "session+asyncpg"])
def test_staging_fails_when_another_transaction_stages_the_same_event_during_the_payload_upload(world, address, kind):
    world.faults.on("put_if_absent", lambda: world_stages(world, "o-1"))

    async def main():
        async with connected(kind, address) as (tx, _):
            with pytest.raises(AlreadyStaged):
                await world.outbox().stage_async(large("o-1"), tx)

    asyncio.run(main())


def world_stages(world, name):
    outbox = world.outbox()
    with outbox.transaction() as tx:
        outbox.stage(large(name), tx)


@pytest.mark.parametrize("cancels", [True, False])
def test_nothing_is_staged_if_the_transaction_ends_during_the_upload(world, address, cancels):
    async def main():
        loop = asyncio.get_running_loop()
        uploading = asyncio.Event()
        ended = threading.Event()
        world.faults.on("put_if_absent", lambda: (loop.call_soon_threadsafe(uploading.set), ended.wait(60)))
        async with connected("psycopg", address, autocommit=True) as (tx, _):
            async with tx.transaction():
                staging = asyncio.create_task(world.outbox().stage_async(large("o-1"), tx))
                await uploading.wait()
                if cancels:
                    staging.cancel()
            ended.set()
            with pytest.raises(asyncio.CancelledError if cancels else InvalidEvent):
                await staging
            await loop.shutdown_default_executor()

    asyncio.run(main())
    assert world.states() == []


# --- Everything else ------------------------------------------------------------------------------------------------


def test_stage_async_rejects_a_synchronous_connection(world):
    with world.connection() as own, pytest.raises(InvalidEvent, match=r"call outbox\.stage\("):
        asyncio.run(world.outbox().stage_async(large("o-1"), own))
    assert_untouched(world)


def test_stage_accepts_a_psycopg_cursor_or_transaction_instead_of_a_connection(world):
    outbox = world.outbox()
    with world.connection(autocommit=True) as own:
        with pytest.raises(InvalidEvent, match="has no transaction"):
            outbox.stage(large(None), own.cursor())
        assert_untouched(world)
        with own.pipeline(), own.transaction() as tx:
            own.execute("INSERT INTO orders VALUES ('o-1')")
            outbox.stage(large("o-1"), tx)
            outbox.stage(large("o-2"), own.cursor())
    assert world.states() == ["PENDING", "PENDING"]


def test_stage_rejects_a_psycopg_connection_that_cannot_commit(world):
    outbox = world.outbox()
    with world.connection(autocommit=True) as own, own.pipeline():
        own.execute("SELECT 1")
        with pytest.raises(InvalidEvent, match="has no transaction"):
            outbox.stage(large("o-1"), own)
    with world.connection() as own:
        with pytest.raises(psycopg.errors.DivisionByZero):
            own.execute("SELECT 1 / 0")
        with pytest.raises(InvalidEvent, match="has failed"):
            outbox.stage(large("o-1"), own)
    with pytest.raises(InvalidEvent, match="is closed"):
        outbox.stage(large("o-1"), own)
    assert_untouched(world)


def test_stage_rejects_anything_that_is_not_an_open_transaction(world, address):
    outbox = world.outbox()
    with outbox.transaction() as ended:
        pass
    with pytest.raises(ValueError, match="would be lost"):
        outbox.stage(large("o-1"), ended)
    with closing(psycopg2.connect(**address)) as old:
        for other in (None, "postgresql://", old, old.cursor(), sa.create_engine(url_of(address, "psycopg"))):
            with pytest.raises(InvalidEvent, match=rf"tx: of type [\w.]*{type(other).__name__}\. Allowed"):
                outbox.stage(large("o-1"), other)
    assert_untouched(world)
