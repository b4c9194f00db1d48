"""The sales example reads the files that were queued under 0.3, which had no header."""

import psycopg
import pytest

from claim_check.testing import run
from claim_check_examples.sales import HISTORY_EXPORTED, TABLES, handle


@pytest.fixture
def store(postgres_server, database):
    """Delivers a file to the handler; returns the result and the rows of a query."""
    with database.connection() as connection:
        url = psycopg.conninfo.make_conninfo(postgres_server.url, dbname=connection.info.dbname)

    def deliver(content, query="SELECT article, cents FROM sale", **event):
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute(TABLES)
            connection.execute("TRUNCATE report, sale, past_sale, article_total")
            result = run(handle, content, content_type="text/csv", domain_ref={"shop": "s-1"}, database=url, **event)
            return result, connection.execute(query).fetchall()

    return deliver


@pytest.mark.parametrize(
    "content",
    [
        b"tea,250\nmilk,120",
        b'\n"tea", 0250,\n\nmilk,120\n\n',
        b"\xef\xbb\xbftea;250\r\n;\r\nmilk;120\r\n",
        "tea\t250\r\nmilk\t120\r\n".encode("utf-16"),
    ],
    ids=["clean", "untidy", "spreadsheet", "UTF-16"],
)
def test_a_report_without_a_header_is_stored(store, content):
    assert store(content)[1] == [("tea", 250), ("milk", 120)]


def test_a_sales_row_whose_product_name_equals_a_column_name_is_stored_as_data(store):
    assert store(b"article,250\ncents,120\n")[1] == [("article", 250), ("cents", 120)]


def test_a_report_that_is_too_large_for_memory_is_stored(store):
    content = (b"t" * 2000 + b",250\n") * 1500
    assert store(content, "SELECT count(*), sum(cents) FROM sale")[1] == [(1500, 375_000)]


def test_a_sales_history_file_without_a_header_is_loaded_with_its_line_numbers(store):
    query = "SELECT line, article, sold FROM past_sale JOIN article_total USING (article) ORDER BY line"
    _, rows = store(b"tea,250\n\nmilk,120\ntea,250\n", query, event_type=HISTORY_EXPORTED)
    assert rows == [(1, "tea", 2), (3, "milk", 1), (4, "tea", 2)]


@pytest.mark.parametrize(
    "line",
    [b"secret,-1", b"secret,0", b"secret,2,50", b"secret," + b"9" * 5000, b",120", b"Total,250", b'"secret,1'],
    ids=["negative", "zero", "three values", "too large", "no article", "total", "open quote"],
)
def test_a_headerless_report_with_an_invalid_line_is_dead_lettered(store, line):
    result, rows = store(b"tea,250\n" + line)
    assert (result.dead_lettered, rows) == ("InvalidReport", [])
    assert "line 2" in str(result.error)
    assert "secret" not in str(result.error)


def test_a_title_line_above_the_csv_header_is_not_stored_as_a_sale(store):
    assert store(b"Report,2026\n\narticle,cents\ntea,250\n")[1] == [("tea", 250)]
