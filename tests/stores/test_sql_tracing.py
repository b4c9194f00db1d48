"""The library's statements work, and have spans, when OpenTelemetry instruments psycopg and adds SQL comments."""

import uuid
from contextlib import closing

import psycopg
import pytest
from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from claim_check.errors import AlreadyStaged
from claim_check.runtime import Runtime
from claim_check.sql import PostgresOutbox
from claim_check.sql.database import OwnDatabase
from claim_check.testing import InMemoryOutbox, run
from tests.support.outbox_world import event_of


@pytest.fixture
def url(postgres_server):
    name = f"traced_{uuid.uuid4().hex}"
    with psycopg.connect(postgres_server.url, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
    return psycopg.conninfo.make_conninfo(postgres_server.url, dbname=name)


@pytest.fixture
def spans(monkeypatch):
    exporter = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    for kind in (psycopg.Connection, psycopg.AsyncConnection):  # uninstrument() doesn't restore a classmethod
        monkeypatch.setattr(kind, "connect", vars(kind)["connect"])
    PsycopgInstrumentor().instrument(tracer_provider=provider, enable_commenter=True)
    yield exporter
    PsycopgInstrumentor().uninstrument()


def traced_sql(spans):
    return "\n".join(span.attributes.get("db.statement", "") for span in spans.get_finished_spans())


@pytest.mark.parametrize("one_message", [False, True])
def test_a_message_completes_and_only_the_librarys_statements_have_spans(url, spans, one_message):
    def handle(_message, tx):
        tx.connection.execute("CREATE TABLE booking AS SELECT 900 AS cents")
        list(tx.connection.cursor().stream("TABLE booking"))

    assert run(handle, database=url, one_message=one_message).attempts == 1
    assert "INSERT INTO claim_check.inbox" in traced_sql(spans)
    assert "booking" not in traced_sql(spans)
    with psycopg.connect(url) as connection:
        assert connection.execute("TABLE booking").fetchall() == [(900,)]


def test_staging_leaves_an_applications_connection_as_it_is(url, spans):
    outbox = InMemoryOutbox(database=url)
    with psycopg.connect(url) as connection:
        factory = connection.cursor_factory
        spans.clear()
        outbox.stage(event_of("order-1"), connection)
        with pytest.raises(AlreadyStaged):
            outbox.stage(event_of("order-1"), connection)
        assert connection.cursor_factory is factory
    assert "INSERT INTO claim_check.outbox" in traced_sql(spans)


@pytest.mark.usefixtures("spans")
def test_a_statement_outside_the_pool_reaches_the_server_with_its_comment(url):
    [(received,)] = OwnDatabase(lambda: psycopg.connect(url)).ask_without_pool(b"SELECT current_query()")
    assert "traceparent=" in received


@pytest.mark.parametrize("encoding, handlers_encoding", [("LATIN1", "UTF8"), ("UTF8", "LATIN1")])
def test_a_reset_restores_a_setting_in_the_connections_own_encoding(url, spans, encoding, handlers_encoding):
    def span_count_with(schema):
        def connect():
            connection = psycopg.connect(url, autocommit=True, client_encoding=encoding)
            connection.execute("SELECT set_config('search_path', %s, false)", [schema])
            return connection

        spans.clear()
        with closing(OwnDatabase(connect)) as database:
            [(session,)] = database.execute(b"SELECT pg_backend_pid()")
            with PostgresOutbox(database).transaction(Runtime()) as tx:
                tx.connection.execute(f"SET search_path = public; SET client_encoding = {handlers_encoding}")
            assert database.execute(b"SELECT pg_backend_pid(), current_setting('search_path')") == [(session, schema)]
        return len(spans.get_finished_spans())

    assert span_count_with("bücher") == span_count_with("books")
