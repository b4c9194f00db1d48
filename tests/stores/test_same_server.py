"""After a restore, the PostgreSQL servers are asked whether two URLs lead to the same inbox."""

import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
import trustme

from claim_check.sql import connecting as postgres
from claim_check_ops.local.postgres import EmbeddedPostgres, programs_folder, server_user
from claim_check_ops.operations.inbox.restore.recovery import sameness
from tests.support.postgres_front import tls_front

pytestmark = pytest.mark.slow


@pytest.fixture
def cleanup():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def compare(cleanup):
    def sameness_of(former, live):
        for url in (former, live):
            cleanup.enter_context(closing(postgres.database(url)))
        return sameness(former, live)

    return sameness_of


def test_two_hosts_behind_one_tunnel_are_the_same_until_a_second_tunnel_is_open(
    postgres_server, cleanup, compare, monkeypatch
):
    certificate = trustme.CA().issue_cert("db.test")
    live_port, _ = cleanup.enter_context(tls_front(postgres_server.url, certificate))
    former_port, _ = cleanup.enter_context(tls_front(cleanup.enter_context(EmbeddedPostgres()).url, certificate))
    monkeypatch.setenv("PGHOSTADDR", "127.0.0.1")
    former = f"postgresql://postgres@former.test:{live_port}/postgres?sslmode=require"
    live = f"postgresql://postgres@restored.test:{live_port}/postgres?sslmode=require"

    assert compare(former, live) == "same"
    assert compare(f"{former}&port={former_port}", live) == "different"


def test_a_standby_may_be_a_replica_of_the_live_server(postgres_server, cleanup, compare):
    standby = cleanup.enter_context(EmbeddedPostgres())
    folder = Path(parse_qs(urlsplit(standby.url).query)["host"][0])
    (folder / "data" / "standby.signal").touch()
    restart = [programs_folder() / "pg_ctl", "restart", "--wait", "--pgdata", "data", "--log", "data/log"]
    subprocess.run(restart, user=server_user(), cwd=folder, check=True)

    assert compare(standby.url, postgres_server.url) == "unknown"
