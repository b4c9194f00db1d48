"""Advice on how to send an event again once its message is gone. Each phrase ends a sentence.

An event's ID and payload aren't enough to recreate it. Its identity can come from an idempotency key, a direct upload,
or a dropped file's location, and only its sender has all of its fields.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.consume.inbox.rows import is_abandoned_load, is_dead_letter, is_of_file, is_rejection
from claim_check.object_keys import id_hash

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow

REPEAT_CALL: Final = "have the original sender repeat its own call, with the same ID and content"

NEW_IDENTITY: Final = "under a new ID and idempotency key"

_START_OVER: Final = "undo its committed items, upload the file under another name, and delete the old object"

_REPEAT_UPLOAD: Final = (
    "upload the file again under the same name, but only once, even if this event stays listed. If it is partly "
    f'loaded, do that only with once_per="name"; otherwise, {_START_OVER}'
)


def how_to_finish(row: InboxRow | None) -> str:
    """Return how to send an unfinished event again, so that nothing is applied twice."""
    if row is not None and is_of_file(row):
        return _START_OVER if is_abandoned_load(row) else _REPEAT_UPLOAD
    if row is not None and is_abandoned_load(row):
        return f"{REPEAT_CALL}. If you have undone its committed items, publish it {NEW_IDENTITY} instead"
    return REPEAT_CALL


def how_to_republish(row: InboxRow | None) -> str:
    """Return how to process a dead-lettered, skipped, or completed event that can't be rerun."""
    if row is not None and is_dead_letter(row):
        return how_to_finish(row)
    committed = 0 if row is None else row.position.items
    content = f"only the items after the {committed:,} committed ones," if committed else "its content"
    if row is not None and committed and row.position.loops > 1:
        content += " which are counted across all of its loads,"
    if row is not None and is_of_file(row):
        return f"upload {content} under another name"
    if row is not None and _has_idempotency_key(row):
        return f"publish {content} {NEW_IDENTITY}"
    return f"publish {content} under a new ID"


def _has_idempotency_key(row: InboxRow) -> bool:
    return not is_rejection(row) and not row.key.endswith(id_hash(row.message_id or ""))
