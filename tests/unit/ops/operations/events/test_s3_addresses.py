"""Commands that take an object key, given the ``s3://`` address that another command has printed."""

from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from claim_check_ops.cli import app
from claim_check_ops.discovery.catalog import Catalog
from tests.support.scripted_aws import scripted_aws


@pytest.fixture
def aws(monkeypatch):
    settings = SimpleNamespace(bucket="drops", ledger_table="ledger")
    monkeypatch.setattr(Catalog, "one", lambda *_: SimpleNamespace(settings=settings))
    with scripted_aws(monkeypatch) as server:
        server.respond = lambda _: (200, {}, b"{}")
        yield server


def run(*words):
    return CliRunner().invoke(app, words, env={"COLUMNS": "200"}, catch_exceptions=False)


@pytest.mark.parametrize("address, fix", [("s3://drops/acme/", "pass --prefix acme/"), ("s3://drops", "leave it out")])
def test_catch_up_rejects_an_address_as_its_prefix(aws, address, fix):
    done = run("catch-up", "--prefix", address)
    assert (done.exit_code, aws.requests) == (2, [])
    assert f"Fix: {fix}" in done.stderr


def test_ingest_show_reads_the_same_row_for_a_key_and_its_address(aws):
    run("ingest", "show", "acme/a b.csv")
    run("ingest", "show", "s3://drops/acme/a b.csv")
    by_key, by_address = aws.requests
    assert by_key.body == by_address.body


@pytest.mark.usefixtures("aws")
def test_ingest_show_names_its_bucket_if_the_address_has_another():
    done = run("ingest", "show", "s3://drops-eu/acme/a.csv")
    assert done.exit_code == 1
    assert "bucket, drops. Fix: " in done.stderr
