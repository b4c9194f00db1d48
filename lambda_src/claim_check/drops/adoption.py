"""Decides whether an uploaded file should *adopt* an earlier event. This module does no I/O.

Setting ``once_per`` on a watched S3 prefix changes how the event IDs of its files are computed. So a file that was
received before the change may already have an inbox row under another ID. To adopt that earlier event is to reuse its
ID and inbox row, so that the file isn't loaded twice.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from claim_check.drops.file_rows import KnownFile, needs_adoption

if TYPE_CHECKING:
    from claim_check.messages.envelope import Envelope


class History(Enum):
    """What the inbox knows about earlier uploads of a file.

    With ``once_per``, a file's event ID is derived from its name or content. Each member describes the inbox row that
    is stored under that ID.
    """

    SETTLED = auto()
    """The row never expires, and either has committed something or was adopted."""

    UNKNOWN = auto()
    """There is no row, but an earlier upload may have one."""

    NOTHING_COMMITTED = auto()
    """All attempts have failed, perhaps because the earlier uploads could not be listed."""

    SAME_ID = auto()
    """The row predates ``once_per``. In an unversioned bucket, an upload has the same ID as its content."""

    HALF_ADOPTED = auto()
    """There is a link to an earlier event, but that event's row has not been updated for ``once_per``."""

    @property
    def needs_search(self) -> bool:
        """Whether to search the file's earlier uploads for an event whose ID and inbox row should be reused."""
        return self in {History.UNKNOWN, History.NOTHING_COMMITTED, History.HALF_ADOPTED}


def history_of(file: KnownFile, notified: Envelope) -> History:
    """Return the `History` member that describes what the inbox knows about earlier uploads of a file.

    Args:
        file: The result of looking up ``notified`` in the inbox. If the inbox links the file to an earlier upload,
            ``file.event`` has the ID of that upload.
        notified: The event from the S3 notification. Its ID is derived from the file's name or content.
    """
    is_linked = file.event.message_id != notified.message_id
    if needs_adoption(file):
        return History.HALF_ADOPTED if is_linked else History.SAME_ID
    if is_linked:
        return History.SETTLED
    if file.row is None:
        return History.UNKNOWN
    return History.SETTLED if file.row.state == "COMPLETED" or file.has_committed else History.NOTHING_COMMITTED


def event_to_adopt(history: History, file: KnownFile, found: KnownFile | None) -> KnownFile | None:
    """Return the earlier event whose ID and inbox row should be reused for an uploaded file, or None.

    If ``history.needs_search`` is true, the caller must first search for an earlier upload of the file that has an
    inbox row. ``found`` is that upload, or None if the search found nothing or wasn't needed.
    """
    match history:
        case History.SETTLED:
            return None
        case History.UNKNOWN:
            return found
        case History.NOTHING_COMMITTED:
            return found if found is not None and found.has_committed else None
        case History.SAME_ID:
            return file
        case History.HALF_ADOPTED:  # only the linked event's own upload shows which content its row has
            return found if found is not None and found.event.message_id == file.event.message_id else file
