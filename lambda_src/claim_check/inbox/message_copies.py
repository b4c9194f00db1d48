"""See `kept_messages`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claim_check.inbox.kept_messages import COPY_BYTES, TOO_LARGE, MessageCopy, encode_copy

if TYPE_CHECKING:
    from claim_check.inbox.rows import InboxRow

__all__ = ["COPY_BYTES", "TOO_LARGE", "copy_in", "encode_copy", "without_copy"]


def copy_in(row: InboxRow) -> MessageCopy | None:
    """See `KeptMessage.copy`."""
    return row.kept_message.copy


def without_copy(row: InboxRow) -> InboxRow:
    """See `InboxRow.without_copy`."""
    return row.without_copy()
