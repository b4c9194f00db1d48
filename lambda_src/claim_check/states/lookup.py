"""Maps an event's ID to the idempotency keys that its inbox row could have."""

from __future__ import annotations

from claim_check.uploads.grants import IDENTITY_PREFIX


def idempotency_keys(event_id: str) -> tuple[str, str]:
    """Return the two default idempotency keys that an event could have.

    The first key applies if a producer published the event, and the second if the event is a direct upload.
    """
    return event_id, f"{IDENTITY_PREFIX}{event_id}"
