"""Lists, retries, and discards an outbox's committed but unsent messages."""

import math
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import shared
from claim_check.outbox import wiring
from claim_check.outbox.failed import Decided, FailedRows
from claim_check.outbox.rows import OutboxRow, unknown_state_of
from claim_check.settings import RelaySettings
from claim_check_ops.shell.text import iso

DONE: Final[frozenset[Decided]] = frozenset({"retried", "hurried", "discarded"})
MEANINGS: Final[Mapping[Decided, str]] = {
    "retried": "The next sweep sends retried messages.",
    "hurried": "A hurried message's backoff has ended. The next sweep sends it, after any earlier ones of its group.",
    "not failed": "A message that has not failed is pending or scheduled, was sent or discarded, or does not exist.",
    "unknown state": "A row in an unknown state was written by a newer version, or is damaged.",
    "of another outbox": "To change a message in another outbox, select that outbox with --outbox.",
    "too old": (
        "A message that is too old could outlive its payload or its inbox row in the queues. "
        "Fix: raise the outbox's before_send above the message's age, deploy, and retry it."
    ),
    "payload gone": (
        "A message cannot be sent without its payload. Fix: publish the same event to the same destination with a "
        "Producer, keeping its IDs. Only then discard the message, because that lets its FIFO group continue."
    ),
}


def open_outbox(settings: RelaySettings) -> FailedRows:
    return FailedRows(wiring.outbox_table(settings.table), S3ObjectStore(shared().s3), settings)


def retry(failed: FailedRows, keys: Sequence[str] | None) -> dict[str, Decided]:
    """Retry rows in the given order. Without keys, retry every failed row, and end the backoff of pending ones."""
    wanted = keys_in_group_order(failed.rows()) if keys is None else keys
    decided = {key: failed.retry(key) for key in dict.fromkeys(wanted)}
    if keys is None:
        delayed = [row.key for row in failed.delayed_rows() if row.key not in decided]
        decided |= {key: what for key in delayed if (what := failed.retry(key)) != "not failed"}
    return decided


def discard(failed: FailedRows, keys: Sequence[str]) -> dict[str, Decided]:
    return {key: failed.discard(key) for key in dict.fromkeys(keys)}


def keys_in_group_order(failed: Iterable[OutboxRow]) -> list[str]:
    """Return the failed rows' keys in the order in which they failed, which is the order that their groups had.

    A group that continued has forgotten these rows' places. The staging time can't replace them, because transactions
    can commit in a different order than they staged.
    """
    return [key for *_, key in sorted((row.updated_at, row.staged_at, row.key) for row in failed)]


def row_document(row: OutboxRow) -> dict[str, Any]:
    """Describe a row, without its payload."""
    if error := unknown_state_of(row):
        row = replace(row, last_code=error.code, last_message=str(error))
    is_timed = row.state in {"PENDING", "SCHEDULED"}
    return {
        "key": row.key,
        "state": row.state,
        "code": row.last_code,
        "reason": row.last_message,
        "attempts": row.attempts,
        "ageSeconds": round(time.time() - row.staged_at),
        "dueInSeconds": max(0, math.ceil(row.due_at - time.time())) if is_timed else None,
        "dueAt": iso(row.due_at) if row.state == "SCHEDULED" else None,
        "tenantId": row.tenant_id,
        "eventType": row.event_type,
        "messageId": row.message_id,
        "groupId": row.group_id,
        "payloadBytes": row.payload_bytes,
    }
