"""Recognizes leftover DLQ messages that no longer reflect their event's state, because the inbox row has changed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.inbox.rows import awaits_replacement
from claim_check_ops.operations.events.dead_letters import COMPLETED

if TYPE_CHECKING:
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

NOT_RECEIVED_YET: Final = "the new file has not been received yet"
OTHER_CONTENT: Final = "other content under the same ID"
OBSOLETE: Final = "an obsolete copy is in the DLQ"


def note_about_copy(message: DeadLetteredMessage) -> str | None:
    """Return a note for an outdated dead-lettered message, or None if the message is a current failure.

    A message is outdated if its event has since been completed, retried through another message, or given a new
    payload. ``find`` shows the note next to the state from the event's inbox row.
    """
    row = message.row
    if row is None:
        return None
    if message.replaced and message.origin == "own":
        return f"{NOT_RECEIVED_YET}; the old message is in the DLQ" if awaits_replacement(row) else OBSOLETE
    if message.is_conflict:
        return None
    if row.state == "COMPLETED":
        return OBSOLETE if message.origin == "own" or message.reason == COMPLETED else None
    is_retried = row.state in {"IN_PROGRESS", "FAILED"} and row.sqs_message_id not in message.ids
    if message.origin == "own" and (is_retried or awaits_replacement(row)):
        return "another copy is in the DLQ"
    return None
