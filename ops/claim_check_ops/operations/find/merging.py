"""Merges the matches in one consumer's inbox, dead-letter queue, and uploaded files, so that no event is repeated."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from typing import NamedTuple

from claim_check_ops.operations.find.results import FoundEvent


class Advice(NamedTuple):
    note: str
    command: str | None


@dataclass(frozen=True, slots=True)
class Match:
    """An inbox row, a dead letter, or an uploaded file that matches the search.

    Attributes:
        key: Matches with the same key describe the same event. It's usually the key of the event's inbox row.
        covers: The keys of other rows and files that would only repeat this dead letter.
        is_secondary: Whether to leave this dead letter out if another one already shows that its event has failed.
        if_message_is_gone: For a dead-lettered row, what to advise if its message has left the dead-letter queue.
    """

    key: str
    event: FoundEvent
    covers: Collection[str] = ()
    is_secondary: bool = False
    if_message_is_gone: Advice | None = None


def merged(rows: Iterable[Match], dead_letters: Collection[Match], files: Iterable[Match]) -> list[Match]:
    """Return one match for each event. A dead letter takes the place of its row, and a file only adds its address."""
    covered = {key for dead_letter in dead_letters for key in dead_letter.covers}
    by_key = {row.key: row for row in rows if row.key not in covered}
    for dead_letter in dead_letters:
        if not (dead_letter.is_secondary and _is_failure_in_dlq(by_key.get(dead_letter.key))):
            by_key[dead_letter.key] = dead_letter
    for file in files:
        if file.key not in covered:
            listed = by_key.get(file.key, file)
            event = replace(listed.event, file=file.event.file, once_per_name=file.event.once_per_name)
            by_key[file.key] = replace(listed, event=event)
    return list(by_key.values())


def _is_failure_in_dlq(match: Match | None) -> bool:
    return match is not None and match.event.state == "DEAD_LETTERED" and match.event.dlq_message_id is not None
