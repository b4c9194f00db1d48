"""Stops an event from being sent with the content that its file or buffer was given for another event.

Each event notes what its file holds when it's created. `claim_check.messages.file_versions` compares those notes.
"""

from collections.abc import Iterable

from claim_check.messages.event import Event, note_file, seen_file
from claim_check.serialization.refusals import WrongContent, refuse_event


def file_has_changed(event: Event) -> bool:
    """Return whether an event's file is known to have been modified since the event was created."""
    seen = seen_file(event)
    return seen is not None and seen.has_changed()


def require_own_content(event: Event) -> None:
    """Raise `InvalidEvent` if an event's file or buffer has changed, and a later event has it too."""
    seen = seen_file(event)
    if seen is not None and seen.was_reused():
        error = WrongContent(
            "payload",
            "its file or buffer was overwritten for another event",
            limit="content that stays unchanged until the event is published or staged",
            fix="give each event its own file, pass the content as bytes, or publish or stage each event before you "
            "write the next one's content. If the events are meant to share one content, write and flush it before you "
            "create them",
        )
        refuse_event(error)


def hold_events[Item](events: Iterable[Item]) -> list[Item]:
    """List events to use later. A generator may write an event's file at any time until it yields the event."""
    if isinstance(events, list | tuple):
        return list(events)
    held = []
    for event in events:
        if isinstance(event, Event) and (seen := seen_file(event)) is not None and not seen.was_reused():
            note_file(event, is_yielded=True)
        held.append(event)
    return held
