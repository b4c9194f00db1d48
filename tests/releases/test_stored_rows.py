"""Each inbox row that a release has stored is understood, and is written back as it was."""

import json
from datetime import datetime

import pytest

from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.dynamodb.inbox import inbox_item, inbox_row
from claim_check.inbox import InboxRow, Status
from claim_check.spec.stored_formats import FORMER_INBOX_STATES
from claim_check.spec.tables import is_inbox_row
from claim_check.sql.row_values import columns, from_values, time_columns, to_values
from tests.releases.recorded_samples import SAMPLES


def recorded(store):
    samples = {"-".join(name): json.loads(path.read_text(encoding="utf-8")) for name, path in SAMPLES.items()}
    rows = {name: sample[store]["inbox"] for name, sample in samples.items() if sample.get(store, {}).get("inbox")}
    rows.pop("0.22-upload_quotas", None)  # that table has only counters
    assert rows
    return pytest.mark.parametrize("stored", rows.values(), ids=list(rows))


def check_meaning(row):
    assert row.status is not Status.UNKNOWN
    assert row.kept_message.is_readable or row.kept_message.is_missing
    assert row.attempts == 0 or not row.is_dead_letter, "so `attempts_made` is the number that were spent"
    assert row.fingerprint == (row.fingerprint_at(row.position) if row.position.loops else row.event_fingerprint)


def in_current_names(item):
    """Release 0.1 named two states differently, and any write renames them."""
    text = json.dumps(item)
    for former, current in FORMER_INBOX_STATES.items():
        text = text.replace(f'"S": "{former}', f'"S": "{current}')
    return json.loads(text)


@recorded("items")
def test_a_dynamodb_row_survives_a_round_trip(stored):
    items = [item for item in stored if is_inbox_row(from_dynamodb(item))]
    assert items
    for item in items:
        row = inbox_row(from_dynamodb(item))
        check_meaning(row)
        assert to_dynamodb(inbox_item(row)) == in_current_names(item)


@recorded("sqlRows")
def test_a_postgresql_row_survives_a_round_trip(stored):
    for record in stored:
        values = {name: record[name] for name in columns(InboxRow)}
        values |= {name: values[name] and datetime.fromisoformat(values[name]) for name in time_columns(InboxRow)}
        row = from_values(InboxRow, list(values.values()))
        check_meaning(row)
        assert to_values(row) == values
