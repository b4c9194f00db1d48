"""Both stores choose a field's stored type from its annotation, so a change to an annotation can change stored data."""

from decimal import Decimal

import pytest

from claim_check.inbox import InboxRow
from claim_check.ingest.ledger import LedgerRow
from claim_check.outbox.items import Group
from claim_check.outbox.rows import OutboxRow
from claim_check.reconciliation.payloads import CLASSES
from claim_check.spec import tables
from claim_check.sql.row_values import time_columns
from claim_check.webhooks.endpoints import Endpoint, HistoryEntry


def types_read(row):
    """The names of the fields, by the type that a number in their attribute is read as. A string field rejects it."""
    names = {int: [], float: [], str: [], Decimal: []}
    attributes = tables.attribute_names(row)
    for name, attribute in attributes.items():
        others = dict.fromkeys(attributes.keys() - {name})
        value = getattr(tables.from_item(row, {attribute: Decimal(7)}, **others), name)
        names[type(value) if value == 7 else str].append(name)
    return [" ".join(names[kind]) for kind in (int, float, Decimal)]


@pytest.mark.parametrize(
    "row, integers, floats, unconverted",
    [
        (
            InboxRow,
            "attempts attempts_spent redriven payload_bytes ttl",
            "lease_until first_seen_at updated_at",
            "state",
        ),
        (
            OutboxRow,
            "payload_bytes attempts ttl",
            "staged_at updated_at due_at lease_until",
            "state attributes possibly_sent",
        ),
        (Group, "", "lease_until", "pending"),
        (LedgerRow, "size ttl", "modified_at applied_at", "state exact"),
        (HistoryEntry, "attempt status", "at", ""),
        (Endpoint, "failures", "open_until answered_at", "event_types tenant_in_id"),
    ],
)
def test_each_field_of_a_dynamodb_row_keeps_its_type(row, integers, floats, unconverted, monkeypatch):
    monkeypatch.setattr(Endpoint, "__post_init__", lambda _: None)
    assert types_read(row) == [integers, floats, unconverted]


def test_postgresql_stores_these_fields_as_times():
    assert time_columns(InboxRow) == ("lease_until", "first_seen_at", "updated_at", "expires_at")
    assert time_columns(OutboxRow) == ("staged_at", "updated_at", "due_at", "lease_until", "expires_at")


def test_the_states_are_known_at_run_time():
    assert {"IN_PROGRESS", "FAILED", "COMPLETED", "DEAD_LETTERING", "DEAD_LETTERED"} == tables.INBOX_STATES
    assert {"SCHEDULED", "PENDING", "SENT", "FAILED", "DISCARDED"} == tables.OUTBOX_STATES
    assert {"PRESENT", "DELETED"} == tables.LEDGER_STATES
    assert CLASSES == ("young", "open", "completed", "unknown", "foreign")
