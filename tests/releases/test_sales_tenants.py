"""The sales example keeps shops apart, including in the tables that 0.6 created and filled."""

import psycopg
import pytest

from claim_check.testing import run
from claim_check_examples.sales import HISTORY_EXPORTED, TABLES, _shop_of_file, handle

TABLES_OF_0_6 = """
CREATE TABLE report (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, shop text NOT NULL);
CREATE TABLE sale (
    report bigint NOT NULL REFERENCES report, article text NOT NULL, cents integer NOT NULL CHECK (cents > 0)
);
CREATE TABLE past_sale (shop text NOT NULL, line integer NOT NULL, article text NOT NULL, cents integer NOT NULL);
CREATE TABLE article_total (
    shop text, article text, sold bigint NOT NULL, cents bigint NOT NULL, PRIMARY KEY (shop, article)
);
CREATE TABLE rejected_line (shop text NOT NULL, line integer NOT NULL, reason text NOT NULL);
"""
HISTORY = b"line,article,cents\n1,tea,250\n2,tea,0\n3,tea,100\n"


@pytest.mark.parametrize("tables", [TABLES, TABLES_OF_0_6], ids=["new", "0.6"])
def test_two_tenants_that_use_the_same_shop_name_get_separate_rows(postgres_server, database, tables):
    with database.connection() as connection:
        url = psycopg.conninfo.make_conninfo(postgres_server.url, dbname=connection.info.dbname)
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute("DROP TABLE IF EXISTS report, sale, past_sale, article_total, rejected_line")
        connection.execute(tables)
        connection.execute("INSERT INTO article_total VALUES ('north', 'tea', 10, 1000)")
        for tenant in ("shops", "acme"):
            for event_type in (HISTORY_EXPORTED, "Reported"):
                content = HISTORY if event_type == HISTORY_EXPORTED else b"article,cents\ntea,250\n"
                event = {"tenant_id": tenant, "event_type": event_type, "domain_ref": {"shop": "north"}}
                assert run(handle, content, content_type="text/csv", database=url, **event).error is None

        def by_tenant(columns, table):
            return connection.execute(f"SELECT tenant, {columns} FROM {table} ORDER BY 1, 2").fetchall()  # noqa: S608 - constants

        assert by_tenant("sold, cents", "article_total") == [("acme", 2, 350), ("shops", 12, 1350)]
        assert by_tenant("line", "past_sale") == [("acme", 1), ("acme", 3), ("shops", 1), ("shops", 3)]
        assert by_tenant("line", "rejected_line") == [("acme", 3), ("shops", 3)]
        assert by_tenant("shop", "report") == [("acme", "north"), ("shops", "north")]


@pytest.mark.parametrize(
    "name, shop",
    [
        ("north.csv", "north"),
        ("north.CSV.gz", "north"),
        ("north.jsonl", "north"),
        ("st.louis.csv", "st.louis"),
        ("st.paul.csv.gz", "st.paul"),
        ("st.paul.gz", "st.paul"),
        ("st.paul", "st.paul"),
    ],
)
def test_only_a_file_extension_is_removed_from_the_name_of_a_shop(name, shop):
    assert _shop_of_file(f"history/{name}") == shop
