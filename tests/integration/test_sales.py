"""A handler that writes to PostgreSQL, with the database that ``claim-check local up --postgres`` provides."""

import tracemalloc
from pathlib import Path

import aws_cdk as cdk
import psycopg
import pytest

from claim_check.spec.limits import MIB
from claim_check.testing import run
from claim_check_examples.sales import TABLES, handle
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.postgres import CONTEXT, local_database
from stacks.examples.sales_stack import SalesStack
from stacks.settings import Settings
from tests.support.cloudformation import deploy_assembly
from tests.support.demo_code import SALES_TABLE, Sales, find_deployment

pytestmark = pytest.mark.integration


def test_handler_rows_and_the_inbox_row_are_committed_together(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    app = cdk.App(context={"claim-check:local": "true", **CONTEXT}, outdir=str(tmp_path))
    SalesStack(app, "Sales", settings=Settings(environment="test"), database_secret="sales")
    app.synth()
    with local_database(embedded_aws):
        outputs = [stack.outputs for stack in deploy_assembly(embedded_aws, tmp_path).values()]
        sales = Sales(find_deployment(embedded_aws, outputs, table=SALES_TABLE))
        sales.execute()
    assert sales.problems == []
    assert [row.name for row in sales.rows] == [
        "sent twice",
        "last line refused",
        "history, interrupted",
        "history, corrected",
    ]


@pytest.fixture
def store(postgres_server, database):
    """Delivers a report to the handler; returns the result and the rows of the table."""
    with database.connection() as connection:
        url = psycopg.conninfo.make_conninfo(postgres_server.url, dbname=connection.info.dbname)

    def deliver(content, handler=handle):
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute(TABLES)
            connection.execute("TRUNCATE report, sale")
            result = run(handler, content, content_type="text/csv", domain_ref={"shop": "s-1"}, database=url)
            return result, connection.execute("SELECT article, cents FROM sale").fetchall()

    return deliver


@pytest.mark.parametrize(
    "content",
    [
        b"article,cents\ntea,250\nmilk,120",
        b"article,cents\ntea,250\nmilk,120\n\n",
        b"\xef\xbb\xbfArticle;Cents\r\ntea;250\r\n;\r\nmilk;120\r\n",
        "article\tcents\r\ntea\t250\r\nmilk\t120\r\n".encode("utf-16"),
        b"Report,2026\n\narticle,cents\ntea,250\nmilk,120\n",
    ],
    ids=["clean", "blank line", "spreadsheet", "UTF-16", "title"],
)
def test_every_report_format_gives_the_same_rows(store, content):
    assert store(content)[1] == [("tea", 250), ("milk", 120)]


@pytest.mark.parametrize(
    "content, cause",
    [
        (b"secret,2.50\n", "line 2: column 'cents' is not a whole number"),
        (b"tea,250\n\nsecret,-100\n", "line 4: the price"),
        (b"tea,250\nsecret,0\n", "line 3: the price"),
        (b"tea,250\nsecret,99999999999\n", "line 3: the price"),
        (b"secret,\ntea,250\n", "line 2: column 'cents' is empty"),
        (b"tea,250\nsecret,2,50\n", "line 3: has 3 cells"),
        (b"tea,250\n,120\n", "line 3: the article is missing"),
        (b"tea,250\nmilk,120\nTotal,370\n", "line 4: is a total"),
        (b"tea,250\nsecret\xe9,120\n", "line 3 is not valid utf-8"),
    ],
    ids=["fraction", "negative", "zero", "too large", "no price", "three values", "no article", "total", "encoding"],
)
def test_invalid_report_is_rejected_entirely_with_its_line_and_cause(store, content, cause):
    result, rows = store(b"article,cents\n" + content)
    assert (result.attempts, result.dead_lettered, rows) == (1, "InvalidReport", [])
    assert cause in str(result.error)
    assert "secret" not in str(result.error)


def test_a_report_without_a_header_is_rejected(store):
    result, rows = store(b"tea,250\nmilk,120\n")
    assert (result.attempts, result.dead_lettered, rows) == (1, "InvalidReport", [])


def test_a_long_report_is_not_held_in_memory(store):
    peaks = []

    def measured(message, tx):
        tracemalloc.start()
        try:
            handle(message, tx)
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()

    _, rows = store(b"article,cents\n" + (b"t" * 2000 + b",250\n") * 5_000, measured)  # 10 MB
    assert len(rows) == 5_000
    assert peaks[0] < 5 * MIB
