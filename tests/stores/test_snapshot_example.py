"""With the guide's snapshot handler, the newest complete snapshot wins, even if snapshots overlap or arrive late."""

import runpy
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from itertools import permutations
from pathlib import Path
from threading import Barrier

import psycopg
import pytest

from claim_check import Event
from claim_check.testing import run, run_batch, run_uploads

pytestmark = [pytest.mark.integration, pytest.mark.slow]

EXAMPLES = Path(__file__).parents[2] / "docs/examples"
EXAMPLE = runpy.run_path(str(EXAMPLES / "loads/load_snapshot.py"))
ARTICLES = 60


@pytest.fixture
def url(database):
    database.execute(b"DROP TABLE IF EXISTS snapshot_price, complete_snapshot CASCADE")
    with database.connection() as connection:
        connection.execute(EXAMPLE["SCHEMA"])
        return psycopg.conninfo.make_conninfo(connection.info.dsn, host=connection.info.host)


def prices(day):
    """Some articles come and go each day."""
    return sorted((f"a{number:03}", day) for number in range(day, day + ARTICLES))


def snapshot(day, name=None, *, tenant="acme", more=()):
    lines = ["article,cents", *(f"{article},{cents}" for article, cents in (*prices(day), *more))]
    taken_at = datetime(2026, 7, day, tzinfo=UTC)
    payload = "\n".join(lines).encode()
    return Event("Prices", tenant_id=tenant, message_id=name or f"day-{day}", payload=payload, occurred_at=taken_at)


def load(url, event, handler=EXAMPLE["handle"]):
    return run_batch(handler, [event], database=url).dead_lettered


def visible(database, tenant="acme"):
    return sorted(database.execute(b"SELECT article, cents FROM price WHERE tenant = %s", [tenant]))


def stored(database):
    return database.execute(b"SELECT count(*) FROM snapshot_price")[0][0]


def test_a_delete_before_a_load_is_advised_to_use_this_handler(url):
    def delete_and_load(_, tx):
        tx.connection.execute("DELETE FROM snapshot_price")
        tx.load([1], print)

    assert "reference/loads.md#replace-a-snapshot" in str(run(delete_and_load, database=url, max_attempts=1).error)


@pytest.mark.parametrize("days", list(permutations([1, 2, 3])))
def test_the_newest_snapshot_wins_in_any_arrival_order(database, url, days):
    load(url, snapshot(1, tenant="other"))
    for count, day in enumerate(days, start=1):
        assert load(url, snapshot(day)) is None
        assert visible(database) == prices(max(days[:count]))
    assert (visible(database, "other"), stored(database)) == (prices(1), 2 * ARTICLES)


@pytest.mark.parametrize("days", [(1, 1), (1, 2), (3, 1, 2)], ids=["uploaded twice", "two days", "three days"])
def test_the_newest_snapshot_wins_when_loads_overlap(database, url, days):
    all_loaded = Barrier(len(days), timeout=60)

    def overlapping(message, tx):
        """Every load is committed before any handler continues."""
        load_items = tx.load

        def load_and_wait(items, apply):
            load_items(items, apply)
            if message.message_id not in waited:
                waited.add(message.message_id)
                all_loaded.wait()

        tx.load = load_and_wait
        EXAMPLE["handle"](message, tx)

    waited = set()
    events = [snapshot(day, f"upload-{number}") for number, day in enumerate(days)]
    with ThreadPoolExecutor(len(days)) as pool:
        assert set(pool.map(lambda event: load(url, event, overlapping), events)) == {None}
    assert visible(database) == prices(max(days))
    load(url, snapshot(9))
    assert (visible(database), stored(database)) == (prices(9), ARTICLES)


def test_the_previous_snapshot_stays_visible_when_a_newer_snapshot_fails_to_load(database, url):
    load(url, snapshot(1))
    assert load(url, snapshot(3, more=[("too large", 2**40)])) is not None
    assert visible(database) == prices(1)
    load(url, snapshot(2))
    assert (visible(database), stored(database)) == (prices(2), 2 * ARTICLES)


def test_an_older_file_that_is_published_late_does_not_replace_a_newer_one(database, url, tmp_path):
    snapshot_event = runpy.run_path(str(EXAMPLES / "publishing/test_events.py"))["snapshot_event"]
    for day in (2, 1):
        file = tmp_path / f"prices-2026-07-0{day}.csv"
        file.write_bytes(snapshot(day).payload)
        assert load(url, snapshot_event("acme", file)) is None
    assert visible(database) == prices(2)


@pytest.mark.parametrize(
    "uploads, winner",
    [
        ([("07-01", 1), ("07-02", 2)], 2),
        ([("07-02", 2), ("07-01", 1)], 2),  # an older file is uploaded late
        ([("07-02", 2), ("07-02", 3)], 3),  # a correction
        ([("07-02", 2), ("07-02", 3), ("07-02", 2), ("07-01", 1)], 2),  # and it's undone
    ],
)
def test_the_upload_with_the_newest_date_in_its_name_wins(database, url, uploads, winner):
    files = [(f"acme/prices-2026-{date}.csv", snapshot(day).payload) for date, day in uploads]
    result = run_uploads(EXAMPLE["handle_upload"], *files, tenant_id="acme", once_per="upload", crashes=1, database=url)
    assert (result.dead_letters, visible(database), stored(database)) == ({}, prices(winner), ARTICLES)


def test_a_redriven_upload_does_not_replace_its_correction(database, url):
    def handle(message, tx):
        EXAMPLE["replace_prices"](message, tx, datetime(2026, 7, 1, tzinfo=UTC))

    for uploaded_on in (3, 2):
        assert load(url, snapshot(uploaded_on), handle) is None
    assert visible(database) == prices(3)


@pytest.mark.parametrize("key", ["acme/prices.csv", "acme/us/prices-2026-07-01.csv", "acme/.prices-2026-07-01.csv"])
def test_an_upload_with_any_other_key_is_rejected(database, url, key):
    result = run_uploads(EXAMPLE["handle_upload"], (key, snapshot(1).payload), tenant_id="acme", database=url)
    assert (result.dead_lettered, stored(database)) == ("InvalidPayload", 0)


def test_a_snapshot_without_a_time_is_rejected(database, url):
    assert run(EXAMPLE["handle"], b"article,cents\na,1", database=url).dead_lettered == "InvalidPayload"
    assert stored(database) == 0


@pytest.mark.parametrize("payload", [b"", b"article,cents\n", b"article;cents\r\n;\r\n"])
def test_a_snapshot_without_rows_is_rejected_and_the_previous_one_stays(database, url, payload):
    load(url, snapshot(1))
    assert load(url, replace(snapshot(2), payload=payload)) == "InvalidPayload"
    assert visible(database) == prices(1)


@pytest.mark.parametrize("days", [(1, 2), (2, 1)])
def test_the_last_loaded_snapshot_wins_if_timestamps_are_equal(database, url, days):
    for day in days:
        load(url, replace(snapshot(day), occurred_at=snapshot(1).occurred_at))
    assert visible(database) == prices(days[-1])


def test_snapshots_with_one_message_id_are_distinguished_by_idempotency_key(database, url):
    for day in (1, 2):
        load(url, replace(snapshot(day, "prices"), idempotency_key=f"day-{day}"))
    assert visible(database) == prices(2)


def test_a_snapshot_is_complete_when_its_first_rows_share_a_batch(database, url):
    assert run_batch(EXAMPLE["handle"], [snapshot(1)], database=url, interruptions=0).error is None
    assert visible(database) == prices(1)
