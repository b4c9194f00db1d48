"""Programs that were written for release 0.4 get the results that they got from it.

The handlers use only what 0.4 had, so that their tests also run on its code.
"""

import json
import os
import subprocess
import sys
from dataclasses import dataclass

import psycopg
import pytest

from claim_check import Event, Table
from claim_check.testing import InMemoryOutbox, run
from tests.releases.released_code import files_of

pytestmark = pytest.mark.slow

ACCOUNTS = Table("accounts", partition_key="id")


@dataclass
class Account:
    id: str
    balance: int


def test_csv_integers_in_scientific_notation_are_accepted():
    def save(accounts, tx):
        for account in accounts:
            tx.put(ACCOUNTS, account)

    def handle(message, tx):
        tx.load(message.rows(Account, max_rejects=5), save)

    result = run(handle, b'"id","balance"\n"a",1e+05\n"b",1e+08\n"c",2.5e+10\n')
    assert [row["balance"] for row in result.rows("accounts")] == [100_000, 100_000_000, 25_000_000_000]


@pytest.fixture(params=["dynamodb", pytest.param("postgres", marks=pytest.mark.integration)])
def url(request):
    if request.param == "dynamodb":
        return None
    with request.getfixturevalue("database").connection() as connection:
        return psycopg.conninfo.make_conninfo(connection.info.dsn, host=connection.info.host)


@pytest.mark.parametrize("size", [None, 1, 7])
def test_a_load_that_only_stages_events_skips_those_already_staged(url, size):
    outbox = InMemoryOutbox(database=url)

    def announce(orders, tx):
        for order in orders:
            for name in (f"customer-{order % 3}", f"order-{order}"):
                outbox.stage(Event.json({}, event_type="Seen", tenant_id="t-1", message_id=name), tx)

    result = run(lambda _, tx: tx.load(range(20), announce, size), database=url)
    assert result.dead_lettered is None
    expected = [f"customer-{number}" for number in range(3)] + [f"order-{number}" for number in range(20)]
    assert sorted(message.message_id for message in (outbox if url else result).staged) == sorted(expected)


def test_the_0_4_cdk_app_still_synthesizes(tmp_path):
    folder = files_of("0.4", "app.py", "cdk.json", "stacks")
    context = json.loads((folder / "cdk.json").read_text(encoding="utf-8"))["context"]
    assert context["claim-check:strict-template"] is True
    context["aws:cdk:bundling-stacks"] = []
    variables = {**os.environ, "CDK_OUTDIR": str(tmp_path), "CDK_CONTEXT_JSON": json.dumps(context)}
    done = subprocess.run([sys.executable, "app.py"], cwd=folder, env=variables, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    assert (tmp_path / "manifest.json").exists()
