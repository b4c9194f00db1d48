"""Describes inbox rows, as JSON and in words."""

import re
from dataclasses import asdict
from datetime import datetime
from typing import Any, Final

from claim_check.errors import ConsumeError
from claim_check.inbox import InboxRow, Status
from claim_check.inbox.rows import NEVER
from claim_check.messages.envelope_codec import decode
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.object_keys import key_hash
from claim_check_ops.operations.events.advice import committed_items
from claim_check_ops.operations.events.dead_letters import redacted
from claim_check_ops.shell.text import camel_case, format_size, iso, operator, printable

_DELETION: Final = re.compile(r"deleted by \S+ at (?P<time>[\d-]+T[\d:]+Z): ")
_TIMES: Final = ("first_seen_at", "updated_at", "lease_until")
_NEVER_SHOWN: Final = frozenset({"payload_key", "message", "fingerprint", "owner", "last_message", "ttl", *_TIMES})
_LABELS: Final = {
    "messageId": "event",
    "state": "state",
    "lastCode": "reason",
    "lastMessage": "details",
    "attempts": "attempts",
    "redriven": "redrives",
    "committedItems": "committed items",
    "nextAttemptBy": "next attempt",
    "leaseUntil": "lease ends",
    "tenantId": "tenant",
    "eventType": "type",
    "eventVersion": "event version",
    "groupId": "message group",
    "payloadBytes": "size",
    "firstSeenAt": "first seen",
    "updatedAt": "last change",
    "expiresAt": "row expires",
    "consumer": "consumer",
    "correlationId": "correlation ID",
    "sqsMessageId": "SQS message",
    "payloadBucket": "payload bucket",
    "payloadKeyHash": "payload key hash",
    "payloadVersion": "payload version",
    "key": "row key",
}


def row_document(row: InboxRow, *, now: float) -> dict[str, Any]:
    """Return a row as a JSON document, leaving out object keys, content hashes, and lease tokens."""
    values = asdict(row)
    times = {name: iso(values[name]) if values[name] else None for name in _TIMES}
    return {
        **camel_case({name: value for name, value in values.items() if name not in _NEVER_SHOWN}),
        "attempts": row.attempts_made,
        "stateIsKnown": row.version_error is None,
        "overdue": row.is_overdue(now),
        "paused": row.status is Status.PAUSED,
        "committedItems": committed_items(row),
        "nextAttemptBy": iso(row.updated_at + DEFAULT_BACKOFF.cap) if row.awaits_retry else None,
        "lastMessage": redacted(row),
        "payloadKeyHash": key_hash(row.payload_key) if row.payload_key else None,
        **camel_case(times),
        "expiresAt": iso(row.ttl) if row.ttl not in {0, NEVER} else None,
    }


def deletion_note(note: str, *, now: float) -> str:
    """Return what the row of a deleted dead letter records.

    The time is in the text, because ``updated_at`` must stay that of the failure. Otherwise, a producer that has
    published the event again in the meantime would take the deletion for the outcome of its new message.
    """
    return printable(f"deleted by {operator()} at {iso(now)}: {note}")


def deleted_at(row: InboxRow) -> float | None:
    """Return when an operator deleted a row's dead letter, if the row records that."""
    noted = _DELETION.match(row.display.text or "") if row.status is Status.DELETED else None
    return datetime.fromisoformat(noted["time"]).timestamp() if noted else None


def state_in_words(row: InboxRow, *, now: float) -> str:
    if row.version_error:
        return f"{row.display.state} (unknown to this version)"
    return f"{row.display.state} (overdue)" if row.is_overdue(now) else row.display.label


def row_facts(row: InboxRow, *, now: float) -> dict[str, object]:
    values = row_document(row, now=now) | {"state": state_in_words(row, now=now)}
    values["eventVersion"] = _event_version(row)
    values["payloadBytes"] = None if row.payload_bytes is None else format_size(row.payload_bytes)
    values["committedItems"] = values["committedItems"] and f"{values['committedItems']:,}"
    if latest := values["nextAttemptBy"]:  # the row doesn't record the actual delay
        values["nextAttemptBy"] = f"no later than {latest}, unless the handler asked for a longer delay"
    labels = _LABELS
    if values["state"] == "SKIPPED":
        values["lastCode"] = None
        labels = _LABELS | {"lastMessage": "note"}
    elif row.status is Status.DELETED:
        labels = _LABELS | {"updatedAt": "last attempt"}
    return {label: values[name] or None for name, label in labels.items()}


def _event_version(row: InboxRow) -> int | None:
    copy = row.kept_message.copy
    if copy and copy.decoded:
        return copy.decoded.get("eventVersion")
    try:
        return decode(copy.delivery.body if copy else row.kept_message.rebuilt_body).event_version
    except ConsumeError:
        return None
