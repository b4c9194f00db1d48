"""Keeps the generated ID of an event whose publish has failed, so that a retry is recognized as a duplicate."""

from collections import deque
from contextlib import suppress

from claim_check.messages.event import KEPT_IDS, Event
from claim_check.messages.file_versions import file_version


def keep_id(event: Event, destination: str, message_id: str) -> None:
    """Keep the generated ID of a failed publish, because its message may have arrived and a retry must match it."""
    if event.message_id is None:
        if not hasattr(event, KEPT_IDS):
            object.__setattr__(event, KEPT_IDS, {})
        getattr(event, KEPT_IDS).setdefault((destination, file_version(event.payload)), deque()).append(message_id)


def take_kept_id(event: Event, destination: str) -> str | None:
    """Remove and return an ID that `keep_id` kept. An event whose file has changed since is a new one, and has none."""
    if kept := getattr(event, KEPT_IDS, None):
        with suppress(KeyError, IndexError):
            message_id: str = kept[destination, file_version(event.payload)].popleft()
            return message_id
    return None
