"""Chooses which warnings about incomplete coverage ``claim-check find`` prints.

Each `Gap` describes something that the search didn't cover, such as a table that it couldn't read. The text output
shows only the gaps that could affect the answer. The JSON output lists all of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.find.names import is_named
from claim_check_ops.operations.find.results import NOT_RECEIVED

if TYPE_CHECKING:
    from claim_check_ops.operations.find.results import FoundEvent, Gap


def caveats_among(gaps: Sequence[Gap], events: Sequence[FoundEvent], selection: Selection) -> list[Gap]:
    """Return the warnings about what ``find`` didn't search (``gaps``) that are relevant to this search.

    A warning is relevant if it could explain why an event is missing, or why a file hasn't been received. All warnings
    are returned if the search found no events, or if any requested ID has no match.
    """
    matches = [[event for event in events if _has_id(event, identity)] for identity in selection.ids]
    if not events or not all(matches):
        return list(gaps)
    if matches:
        return [gap for gap in gaps if any(_matters_to_id(gap, some) for some in matches)]
    return [gap for gap in gaps if _matters_to_list(gap, selection)]


def _has_id(event: FoundEvent, identity: str) -> bool:
    is_idempotency_key = event.row_key is not None and Selection(ids=[identity]).has_key(event.row_key)
    return identity in event.ids or is_idempotency_key or is_named(event.file, [identity])


def _matters_to_id(gap: Gap, matches: Sequence[FoundEvent]) -> bool:
    """Return whether ``find --id`` should print a warning about a place that wasn't fully searched (``gap``).

    ``matches`` are the events that were found for one requested ID. The warning can matter even though there are
    matches, because the same event may also be in another consumer or outbox.

    If every match is an uploaded file, the search can't have missed a consumer, because ``find`` lists files straight
    from S3. A warning about expired rows is then left out. A warning about queued messages is printed only if the
    consumer hasn't received the file yet.
    """
    here = [event for event in matches if event.place == gap.place]
    could_be_missing = not here and not all(event.file for event in matches)
    if gap.kind == "waiting":
        return could_be_missing or any(event.state == NOT_RECEIVED for event in here)
    if gap.expired_before is not None:
        return could_be_missing and min(event.first_seen_at for event in matches) < gap.expired_before
    return gap.kind not in {"no tenant", "no id"} and gap.hint is None


def _matters_to_list(gap: Gap, selection: Selection) -> bool:
    """Return whether to warn about something that wasn't searched (``gap``), in a search without ``--id``.

    Every warning is shown, with two exceptions:

    - A ``location`` hint says which S3 prefix a tenant's files are loaded from. This hint is shown only with
      ``--tenant``, because the operator may then be looking for a file that the tenant uploaded to the wrong prefix.
    - An ``ingest`` hint says that an `S3Ingest` construct wasn't searched. This hint is never shown.
    """
    if gap.hint == "location":
        return bool(selection.tenants)
    return gap.hint != "ingest"
