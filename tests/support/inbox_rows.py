"""Inbox rows for tests."""

import uuid
from dataclasses import replace
from typing import Any

from claim_check.inbox import InboxRow
from claim_check.spec.tables import InboxState

NOW = 1_783_332_930.25


def row_of(state: InboxState = "IN_PROGRESS", **changes: Any) -> InboxRow:
    """Build a row with a unique key, and every field set."""
    row = InboxRow(
        key=f"documents#t-1#{uuid.uuid4().hex}",
        state=state,
        consumer="documents",
        sqs_message_id="sqs-1",
        fingerprint="f" * 64,
        owner=str(uuid.uuid4()),
        lease_until=NOW + 60.5,
        attempts=2,
        attempts_spent=3,
        last_code="HandlerFailed",
        last_message="builtins.ValueError at häll✓.py:1",
        tenant_id="t-1",
        event_type="DocumentUploaded",
        message_id="m-1",
        correlation_id="c-1",
        payload_bucket="bucket",
        payload_key="payloads/a",
        payload_version="v1",
        payload_bytes=5 * 2**40,
        message='{"v":1}',
        group_id="g-1",
        first_seen_at=NOW - 1000.125,
        updated_at=NOW - 10,
        ttl=int(NOW) + 86_400,
    )
    return replace(row, **changes)
