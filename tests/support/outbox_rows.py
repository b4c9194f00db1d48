"""Outbox rows for tests."""

import uuid
from dataclasses import replace
from typing import Any

from claim_check.messages.delivery import MessageAttribute
from claim_check.outbox.rows import OutboxRow

NOW = 1_783_332_930.25


def row_of(group: str | None = None, **changes: Any) -> OutboxRow:
    """Build a row with a unique key, and every field set."""
    row = OutboxRow(
        key=f"invoices#t-1#{uuid.uuid4().hex}",
        state="PENDING",
        destination="invoices",
        tenant_id="t-1",
        event_type="OrderPlaced",
        message_id="m-1",
        correlation_id="c-1",
        fingerprint="f" * 64,
        body='{"v":1,"häll":"✓"}',
        attributes={
            "eventType": MessageAttribute(data_type="String", value="OrderPlaced"),
            "raw": MessageAttribute(data_type="Binary", value=b"\x00\xff"),
        },
        group_id=group,
        deduplication_id="d" * 64 if group else None,
        trace_header="Root=1-2-3",
        payload_bucket="bucket",
        payload_key="payloads/a",
        payload_version="v1",
        payload_bytes=5 * 2**40,
        staged_at=NOW - 0.125,
        updated_at=NOW,
    )
    return replace(row, **changes)
