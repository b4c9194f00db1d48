"""Picks the gaps in a search that could change its result. Only those gaps are shown, except in JSON output."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from claim_check_ops.find.names import is_named
from claim_check_ops.find.results import NOT_RECEIVED
from claim_check_ops.selection import Selection

if TYPE_CHECKING:
    from claim_check_ops.find.results import FoundEvent, Gap


def caveats_among(gaps: Sequence[Gap], events: Sequence[FoundEvent], selection: Selection) -> list[Gap]:
    """Return the gaps that could hide or explain a match.

    All gaps are returned if the search found no events, or if any requested ID has no match.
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
    """Return whether a gap matters for an ID that already has matches.

    A gap can still matter, because the same event may also be in another consumer or outbox. A dropped file can't be
    missed in that way, because files are listed from their bucket whether or not they were received.
    """
    here = [event for event in matches if event.place == gap.place]
    could_be_missing = not here and not all(event.file for event in matches)
    if gap.kind == "waiting":
        return could_be_missing or any(event.state == NOT_RECEIVED for event in here)
    if gap.expired_before is not None:
        return could_be_missing and min(event.first_seen_at for event in matches) < gap.expired_before
    return gap.kind != "no tenant" and gap.hint is None


def _matters_to_list(gap: Gap, selection: Selection) -> bool:
    """Return whether a gap matters in a search without IDs.

    One kind of gap only says which S3 location a tenant's files are loaded from. That gap matters only in a search by
    tenant, because the tenant's missing file may be in the wrong folder.
    """
    if gap.hint == "location":
        return bool(selection.tenants)
    return gap.hint != "ingest"
