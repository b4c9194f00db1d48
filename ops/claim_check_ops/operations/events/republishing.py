"""Advice on how to send an event again once its message is gone. Each phrase ends a sentence.

An event's ID and payload aren't enough to recreate it. Its identity can come from an idempotency key, a direct upload,
or a dropped file's location, and only its sender has all of its fields.
"""

from __future__ import annotations

from typing import Final

from claim_check.handler.progress import START_FILE_OVER
from claim_check.inbox import InboxRow
from claim_check.spec.object_keys import id_hash

REPEAT_CALL: Final = "have the original sender repeat its own call, with the same ID and content"

ONLY_HERE: Final = "to this consumer's queue only"
"""A topic or event bus would also deliver a new event to the consumers that have processed the old one."""

NEW_IDENTITY: Final = f"under a new ID and idempotency key, {ONLY_HERE}"

IF_FILES_ARE_SHARED: Final = (
    "If other consumers load the same files, they would load an upload too, so leave the bucket as it is, and pass the "
    "file to `claim-check send` with this consumer as --pipeline. Your handler then gets neither the file's "
    "payload_key nor its occurred_at"
)

ITEMS_ARE_NOT_ROWS: Final = (
    "Rows that were rejected or filtered out don't count as items, so check your tables for the last row that was "
    "loaded. But if each file replaces the previous one, send the newest file whole"
)

_REPEAT_IF_KNOWN: Final = (
    f"{REPEAT_CALL}. If the sender sets no event IDs, or the event's inbox row has expired by then, that can apply "
    "data twice, so follow docs/runbook.md#republish-an-event instead"
)

_REPEAT_UPLOAD: Final = (
    "upload the file again under the same name, but only once, even if this event stays listed. If it is partly "
    'loaded, or other consumers load it too, do that only if every consumer has once_per="name"; otherwise, '
    f"{START_FILE_OVER}"
)


def how_to_finish(row: InboxRow | None) -> str:
    """Return how to send an unfinished event again, so that nothing is applied twice."""
    if row is not None and row.is_of_file:
        return START_FILE_OVER if row.is_abandoned_load else _REPEAT_UPLOAD
    if row is not None and row.is_abandoned_load:
        return f"{_REPEAT_IF_KNOWN}. If you have undone its committed items, publish it instead {NEW_IDENTITY}"
    return _REPEAT_IF_KNOWN


def how_to_republish(row: InboxRow | None) -> str:
    """Return how to process a dead-lettered, skipped, or completed event that can't be rerun."""
    if row is not None and row.is_dead_letter:
        return how_to_finish(row)
    if row is None or not row.position.items:
        return _as_new_event(row, "its content")
    content = f"only the items after the {row.position.items:,} committed ones,"
    if row.position.loops > 1:
        content += " which are counted across all of its loads,"
    return f"{_as_new_event(row, content)}. {ITEMS_ARE_NOT_ROWS}"


def _as_new_event(row: InboxRow | None, content: str) -> str:
    if row is not None and row.is_of_file:
        return f"upload {content} under another name that keeps any part that your handler reads. {IF_FILES_ARE_SHARED}"
    if row is not None and _has_idempotency_key(row):
        return f"publish {content} {NEW_IDENTITY}"
    return f"publish {content} under a new ID, {ONLY_HERE}"


def _has_idempotency_key(row: InboxRow) -> bool:
    return not row.is_rejection and not row.key.endswith(id_hash(row.message_id or ""))
