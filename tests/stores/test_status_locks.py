"""``claim-check status`` lists each PostgreSQL session that blocks handlers exactly once."""

import json
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg
import pytest

from claim_check.sql import Database
from claim_check_ops.local.postgres import EmbeddedPostgres
from claim_check_ops.operations.status import collect
from tests.support.status_world import Command
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration


def test_status_reports_a_lock_holder_once_with_the_count_of_all_waiters(
    database: Database, postgres_server: EmbeddedPostgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A user can see how long its own sessions have waited, but only a superuser can see that for other users."""
    ((name,),) = database.execute(b"SELECT current_database()")
    database.execute(b"CREATE ROLE first_waiter LOGIN; CREATE ROLE second_waiter LOGIN")
    url = postgres_server.url.replace("/postgres?", f"/{name}?")
    urls = [url.replace("//postgres:", f"//{user}:") for user in ("first_waiter", "second_waiter")]
    command = Command(monkeypatch)
    monkeypatch.setattr(collect, "locks", partial(collect.locks, seconds=0))
    for number, named in enumerate([*urls, url]):
        monkeypatch.setenv(f"DATABASE_{number}", named)

    def wait_for_lock(as_user: str) -> None:
        with psycopg.connect(as_user, application_name="claim-check") as connection:
            connection.execute("SELECT pg_advisory_xact_lock_shared(1)")

    def all_wait() -> bool:
        return database.execute(b"SELECT count(*) FROM pg_locks WHERE NOT granted") == [(2,)]

    with ThreadPoolExecutor(2) as pool, psycopg.connect(url, application_name="psql") as holder:
        pid = holder.info.backend_pid
        holder.execute("SELECT pg_advisory_xact_lock(1)")
        waiters = [pool.submit(wait_for_lock, as_user) for as_user in urls]
        wait_until(all_wait, what="two transactions that wait")
        code, out, _ = command.run("status", "--json")
    assert [waiter.result() for waiter in waiters] == [None, None]
    assert code == 1
    assert [(finding["about"], finding["what"]) for finding in json.loads(out)["findings"]] == [
        ("PostgreSQL", f"2 transactions wait for a lock of process {pid} (postgres, psql)")
    ]
