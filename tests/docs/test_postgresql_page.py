"""The pages about PostgreSQL and its ORMs: their examples do what they say."""

import json
from unittest.mock import Mock

import pytest

from claim_check import Event
from claim_check.testing import run, run_batch
from claim_check.worker.heartbeat import EXTENSION_SECONDS
from tests.support.examples import load
from tests.support.pages import DOCS, EXAMPLES, prose
from tests.support.sql_loads import url_with_empty_table

pytestmark = pytest.mark.integration


@pytest.fixture
def url(database):
    database.execute(b"DROP TABLE IF EXISTS upload, customer, payment")
    database.execute((EXAMPLES / "postgres" / "upload.sql").read_bytes())
    database.execute(load("postgres/keep_newest.py").SCHEMA.encode())
    database.execute(b"CREATE TABLE payment (tenant text, id text, cents int NOT NULL, PRIMARY KEY (tenant, id))")
    return url_with_empty_table(database)


def event_of(tenant, content):
    return Event.json(content, event_type="Sent", tenant_id=tenant)


def test_an_upload_has_one_row_despite_a_crash(database, url):
    event = Event("Uploaded", tenant_id="shop-1", message_id="upload-1", payload=b"%PDF-1.7")
    run_batch(load("postgres/uploads/__init__.py").handle, [event, event], database=url, crashes=1)
    assert database.execute(b"SELECT * FROM upload") == [("shop-1", "upload-1", 8)]


def test_many_rows_keep_their_newest_values_for_each_tenant(database, url):
    def customers(tenant, **versions):
        return event_of(tenant, [{"id": key, "email": f"v{one}", "version": one} for key, one in versions.items()])

    assert load("postgres/many_rows.py").UPSERT == load("postgres/keep_newest.py").UPSERT, "the page shows only one"
    events = [customers("acme", b=2, a=2), customers("acme", a=1, b=3), customers("globex", a=1)]
    run_batch(load("postgres/many_rows.py").handle, events, database=url, crashes=1)
    rows = database.execute(b"SELECT tenant, id, email FROM customer ORDER BY tenant, id")
    assert rows == [("acme", "a", "v2"), ("acme", "b", "v3"), ("globex", "a", "v1")]


def test_many_rows_are_written_in_the_order_of_their_keys():
    customers, tx = [{"id": key, "email": "", "version": 1} for key in "bca"], Mock()
    load("postgres/many_rows.py").handle(Mock(json=lambda: customers), tx)
    _, rows = tx.connection.cursor().executemany.call_args.args
    assert [row[1] for row in rows] == ["a", "b", "c"]


@pytest.mark.filterwarnings("ignore:New instance .* conflicts with persistent instance")
@pytest.mark.parametrize("example", ["postgres/statements.py", "postgres/session.py"])
def test_only_a_repeated_payment_is_skipped(database, url, example):
    payments = [{"id": "b", "cents": 1}, {"id": "a", "cents": 2}, {"id": "a", "cents": 9}]
    invalid = [{"id": "c", "cents": 3}, {"id": "d", "cents": None}]
    events = [event_of("acme", payments), event_of("globex", payments[:1]), event_of("acme", invalid)]
    result = run_batch(load(example).save_payments, events, database=url, max_attempts=1)
    assert list(result.dead_letters.values()) == ["HandlerFailed"]
    rows = database.execute(b"SELECT * FROM payment ORDER BY tenant, id")
    assert rows == [("acme", "a", 2), ("acme", "b", 1), ("globex", "b", 1)]


@pytest.mark.parametrize("example", ["postgres/statements.py", "postgres/session.py"])
def test_payments_without_an_id_are_not_taken_for_repeats(database, url, example):
    result = run(load(example).save_payments, b'[{"id": "", "cents": 1}, {"id": "", "cents": 2}]', database=url)
    assert (result.dead_lettered, database.execute(b"SELECT * FROM payment")) == ("InvalidPayload", [])


def test_a_handler_can_change_the_settings_of_its_transaction(url):
    seen = []

    def handle(message, tx):
        load("postgres/statements.py").save_strictly(message, tx)
        for name in ("transaction_isolation", "statement_timeout", "app.tenant"):
            seen.extend(tx.connection.execute("SELECT current_setting(%s)", [name]).fetchone())

    assert run(handle, json.dumps([{"id": "a", "cents": 1}]).encode(), database=url).error is None
    assert seen == ["serializable", "30s", "tenant-1"]


def test_the_page_says_how_fast_a_stalled_heartbeat_opens_connections():
    assert f" {EXTENSION_SECONDS:g} seconds" in prose(DOCS / "guides" / "postgresql.md")
