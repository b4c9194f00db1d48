"""Searches an outbox table for the pending, failed, and sent events that match the criteria of ``claim-check find``."""

from __future__ import annotations

from dataclasses import replace
from itertools import product
from typing import TYPE_CHECKING

from claim_check.aws import wiring
from claim_check.outbox.rows import own_destinations
from claim_check.spec import tables
from claim_check_ops.operations.find.descriptions import domain_ref_in
from claim_check_ops.operations.find.results import FoundEvent
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from claim_check.outbox.rows import OutboxRow
    from claim_check_ops.discovery.components import Outbox
    from claim_check_ops.operations.find.reading import Reading


def search_outbox(reading: Reading, outbox: Outbox) -> list[FoundEvent]:
    settings, name = outbox.settings, outbox.name
    selection = reading.selection
    rows: dict[str, OutboxRow] = {}

    def add(row: OutboxRow) -> None:
        reading.tenants_seen.add(row.tenant_id)
        if (destinations is None or row.destination in destinations) and selection.has_outbox_row(row):
            rows[row.key] = row

    with reading.part(name, "the outbox") as meter:
        store = wiring.outbox_table(settings.table)
        destinations = own_destinations(store, settings)
        keys = [
            tables.outbox_key(destination=destination, tenant_id=tenant, id_hash=hashed)
            for destination, tenant, hashed in product(
                settings.destinations, selection.tenants, selection.event_ids.hashes
            )
        ]
        for row in store.rows(keys).values():
            add(row)
        for state in ("FAILED", "PENDING"):  # read first, so that the row limit only cuts off finished rows
            for row in meter.each(store.open_rows(state, destinations)):
                add(row)
        changed = store.changed_rows(after=reading.since or 0.0, tenants=selection.tenants, on_skipped=meter.add)
        for row in meter.each(changed):
            add(row)
    reading.note_expiry(name, settings.ttl_seconds)
    events = [_event(row, name, outbox.selector) for row in rows.values()]
    return reading.in_range(name, events, command=suggest(*reading.any_time))


def _event(row: OutboxRow, name: str, option: str) -> FoundEvent:
    event = FoundEvent(
        place=name,
        kind="outbox",
        time=max(row.updated_at, row.staged_at),
        first_seen_at=row.staged_at,
        state=row.state,
        tenant_id=row.tenant_id,
        event_type=row.event_type,
        event_id=row.message_id,
        size=row.payload_bytes,
        domain_ref=domain_ref_in(row.body),
        sqs_message_id=row.sqs_message_id,
        row_key=row.key,
    )
    if event.finished:
        return event
    state = "PENDING" if row.state == "PENDING" else "FAILED"
    return replace(event, reason=row.last_code, command=suggest("outbox list", state=state, selector=option))
