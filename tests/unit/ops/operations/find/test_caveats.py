"""``claim-check find`` reports the relevant gaps in its search."""

from dataclasses import replace

import pytest

from claim_check.spec.tables import inbox_key
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.find.results import FoundEvent, Gap
from claim_check_ops.operations.find.search import caveats_among
from claim_check_ops.operations.find.wording import Omission
from claim_check_ops.operations.notes import Note
from tests.support.status_world import VARIABLES, Command

GAPS = {
    "failed": Gap("other", Note(Omission.STORE_FAILED)),
    "cut": Gap("other", Note(Omission.ROW_LIMIT)),
    "older": Gap("orders", Note(Omission.OLDER)),
    "rest of the bucket": Gap("orders", Note(Omission.BUCKET_LIMIT)),
    "waiting here": Gap("orders", Note(Omission.WAITING)),
    "waiting there": Gap("other", Note(Omission.WAITING)),
    "expired here": Gap("orders", Note(Omission.ROWS_EXPIRED, horizon=100)),
    "expired there": Gap("other", Note(Omission.ROWS_EXPIRED, horizon=100)),
    "no tenant": Gap("orders", Note(Omission.NO_TENANT)),
    "location": Gap("orders", Note(Omission.FILE_LOCATION)),
    "ingest": Gap("files", Note(Omission.INGEST)),
    "default tenant": Gap("orders", Note(Omission.DEFAULT_TENANT)),
}
ALL = set(GAPS)
ALWAYS = {"failed", "cut", "older", "rest of the bucket"}
KEY = inbox_key(consumer="orders", tenant_id="acme", idempotency_key="key")
EVENT = FoundEvent(place="orders", time=200, first_seen_at=200, state="COMPLETED", event_id="o-1", row_key=KEY)
FILE = replace(EVENT, file="s3://drops/acme/may.csv")


@pytest.mark.parametrize(
    "criteria,events,expected",
    [
        ({"ids": ["may.csv"]}, [FILE], ALWAYS),
        ({"ids": ["may.csv"]}, [replace(FILE, state="NOT_RECEIVED")], ALWAYS | {"waiting here"}),
        ({"ids": ["o-1"]}, [EVENT], ALWAYS | {"waiting there"}),
        ({"ids": ["key"]}, [EVENT], ALWAYS | {"waiting there"}),
        ({"ids": ["o-1"]}, [EVENT, replace(EVENT, place="other")], ALWAYS),
        ({"ids": ["o-1"]}, [replace(EVENT, first_seen_at=99)], ALWAYS | {"waiting there", "expired there"}),
        ({"ids": ["o-1", "o-2"]}, [EVENT], ALL),
        ({"tenants": ["acme"]}, [], ALL),
        ({"tenants": ["acme"]}, [EVENT], ALL - {"ingest"}),
        ({}, [EVENT], ALL - {"ingest", "location"}),
    ],
    ids=[
        "file",
        "file not received",
        "event",
        "idempotency key",
        "event in both consumers",
        "old event",
        "one of two IDs",
        "nothing",
        "a tenant's events",
        "all events",
    ],
)
def test_only_search_gaps_that_could_change_the_result_are_shown(criteria, events, expected):
    shown = caveats_among(list(GAPS.values()), events, Selection(**criteria))
    assert {name for name, gap in GAPS.items() if gap in shown} == expected


def test_a_function_with_invalid_settings_is_named(monkeypatch):
    command = Command(monkeypatch)
    monkeypatch.delenv("CLAIM_CHECK_CONSUMER")
    command.services.functions.functions = {"edited": VARIABLES | {"CLAIM_CHECK_MAX_ATTEMPTS": "0"}}
    code, _, error = command.run("find")
    assert (code, "edited has invalid settings" in error) == (2, True)
