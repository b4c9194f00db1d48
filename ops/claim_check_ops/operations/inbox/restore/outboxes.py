"""Decides which of a restored inbox's missing events to leave to the relay of the outbox in front of the consumer.

Repairing the upstream consumer stages its events again. Those with the same ID and content can be sent by either
``inbox rerun --from`` or the relay, because the inbox drops the second copy. Only the relay can send the others, so on
a FIFO queue, the rest of their groups must wait for it. Nothing waits for a delayed event that isn't due yet.
"""

import math
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from claim_check.errors import ReadRefused, Unavailable
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import is_fifo
from claim_check.outbox import wiring
from claim_check.outbox.rows import OutboxRow
from claim_check.settings import ConsumerSettings, ProducerSettings, RelaySettings
from claim_check.spec import tables
from claim_check_ops.discovery.inventory import (
    DeploymentNotFound,
    current_inventory,
    settings_of,
    unreadable,
    why_unreadable,
)
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.inbox.restore.former import ID_REUSED, MissingEvents, changed_rows, was_processed

_RENAMED: Final = "the outbox sends its content under the new ID {}. If that's another event, name this one with --id"
_RENAMED_UNPROCESSED: Final = (
    "it was never processed, but the outbox sends its content under the new ID {}. Fix: delete or skip its old message "
    "instead of redriving it. If you had given up on it, undo the new event's effects"
)
_WAITS: Final = "it must wait for the relay, which sends an earlier event of its FIFO group"
_SENT_BY_RELAY: Final = f"{_WAITS}, and then this one"
_SEND_LATER: Final = (
    f"{_WAITS}. Any later ones in the outbox will overtake it. Fix: start the relay, and then run this command again"
)
_UNCHECKED: Final = (
    "--from: nothing was sent. The outboxes cannot be checked, so an event that one has staged again could be applied "
    "twice."
)

_GENERATED_ID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Route(NamedTuple):
    table: str
    destination: str

    def counterparts(self, rows: Sequence[InboxRow]) -> Iterator[tuple[InboxRow, OutboxRow]]:
        by_key = {self._key_of(row): row for row in rows}
        return ((by_key[key], staged) for key, staged in wiring.outbox_table(self.table).rows([*by_key]).items())

    def new_rows(
        self, known: Sequence[InboxRow], *, since: float, on_progress: Callable[[str], object]
    ) -> Iterator[OutboxRow]:
        """Yield the rows that were staged after a time for events that aren't known, unless they were discarded."""
        known_keys = set(map(self._key_of, known))
        for row in changed_rows(wiring.outbox_table(self.table), "outbox", after=since, on_progress=on_progress):
            is_new = row.staged_at > since and row.key not in known_keys
            if is_new and row.destination == self.destination and row.state != "DISCARDED":
                yield row

    def unsent_rows(self, consumer: str, now: float) -> Iterator[tuple[str, OutboxRow]]:
        """Yield the unsent rows with their inbox keys. A scheduled row that is due appears as pending."""
        for state in ("SCHEDULED", "PENDING", "FAILED"):
            for row in wiring.outbox_table(self.table).open_rows(state, [self.destination]):
                _, tenant_id, id_hash = row.key.rsplit("#", 2)
                key = tables.inbox_key_of_hash(consumer=consumer, tenant_id=tenant_id, id_hash=id_hash)
                yield key, row.released(now) if row.state == "SCHEDULED" and row.due_at <= now else row

    def has_delayed_rows(self) -> bool:
        return any(wiring.outbox_table(self.table).open_rows("SCHEDULED", [self.destination]))

    def _key_of(self, row: InboxRow) -> str:
        _, tenant_id, id_hash = row.key.split("#")
        return tables.outbox_key(destination=self.destination, tenant_id=tenant_id, id_hash=id_hash)


def routes_to(consumer: ConsumerSettings) -> set[Route]:
    inventory = current_inventory()
    inventory.reject_outdated(lambda function: function.mentions(consumer.bucket))
    return {
        Route(relay.table, name)
        for relay in settings_of(RelaySettings, inventory.functions_and_workers())
        for name, destination in relay.destinations.items()
        if _reaches(destination.producer, consumer)
    }


def has_delayed_events(consumer: ConsumerSettings) -> bool:
    """Return whether an outbox holds delayed events for a consumer, as far as the outboxes can be read."""
    try:
        return any(route.has_delayed_rows() for route in routes_to(consumer))
    except DeploymentNotFound, ReadRefused, Unavailable:  # `compare_with_outboxes` reports these where they matter
        return False


def _reject_unreadable_relays() -> None:
    if relays := unreadable(current_inventory().functions, ("claim_check.handlers.outbox",)):
        raise DeploymentNotFound(why_unreadable(*relays))


def _reaches(producer: ProducerSettings, consumer: ConsumerSettings) -> bool:
    if producer.queue_url.startswith("arn:"):  # a topic's subscribers share its publisher's bucket
        return producer.bucket == consumer.bucket
    return producer.queue_url == consumer.queue_url


class UnstagedEvents(NamedTuple):
    """The events that the live outbox doesn't have as the former inbox recorded them, by their inbox keys.

    The restore undid the transactions that staged them. Either an upstream handler stages them again, or they no longer
    happened. An event that was published directly has no outbox row either, and nothing tells it from those.

    Attributes:
        renamed: The new ID of each event whose content has been staged again without an ID.
        changed: The events whose IDs have been staged again with other content.
        absent: The others.
    """

    renamed: dict[str, str]
    changed: set[str]
    absent: set[str]


class OutboxComparison(NamedTuple):
    """The result of comparing the missing events with the outboxes.

    Attributes:
        missing: The missing events, with those that depend on the relay moved to ``left_out``.
        read_error: Why the outboxes couldn't be read in full, which is allowed only if the events are named.
        failed_count: How many of the consumer's outbox rows have failed, or 0 if no event depends on the relay.
    """

    missing: MissingEvents
    read_error: Exception | None = None
    failed_count: int = 0


def compare_with_outboxes(
    missing: MissingEvents, dlq: DeadLetterQueue, *, is_named: bool, on_progress: Callable[[str], object]
) -> OutboxComparison:
    if not (missing.rows or missing.left_out or missing.other_records):
        return OutboxComparison(missing)
    fifo = is_fifo(dlq.settings.queue_url)
    sought = [*missing.rows, *_unprocessed(missing)]
    unstaged = UnstagedEvents({}, set(), set())
    unsent: dict[str, OutboxRow] = {}
    try:
        routes = routes_to(dlq.settings)
        unstaged = _find_unstaged(sought, missing.undone, routes, fifo=fifo, is_named=is_named, on_progress=on_progress)
        unsent = _still_to_send(routes, dlq, missing, set(unstaged.renamed.values()))
        _reject_unreadable_relays()  # last, so that named events are still compared with the other outboxes
    except (DeploymentNotFound, ReadRefused, Unavailable) as error:
        if not is_named:  # A named event is sent even if an outbox has staged its content again.
            raise type(error)(f"{_UNCHECKED} {error}") from None
        return _decide(missing, unstaged, unsent, fifo=fifo)._replace(read_error=error)
    return _decide(missing, unstaged, unsent, fifo=fifo)


def _decide(
    missing: MissingEvents, unstaged: UnstagedEvents, unsent: Mapping[str, OutboxRow], *, fifo: bool
) -> OutboxComparison:
    reasons = _restaged_differently(unstaged)
    due = {key: row for key, row in unsent.items() if row.state != "SCHEDULED"}
    held_back = _waiting_for_relay(missing, set(reasons), due) if fifo else set()
    to_send_later = held_back - due.keys()
    reasons |= {key: _SEND_LATER if key in to_send_later else _SENT_BY_RELAY for key in held_back}
    to_send = [row for row in missing.rows if row.key not in reasons]
    left_to_relay = [row for row in missing.rows if row.key in reasons]

    renamed = {unstaged.renamed[row.key]: row for row in left_to_relay if row.key in unstaged.renamed}
    waiting = [row for row in left_to_relay if row.key in held_back or row.key in unsent]
    waiting += [renamed[row.message_id] for row in unsent.values() if row.message_id in renamed]

    failed_count = sum(row.state == "FAILED" for row in unsent.values()) if left_to_relay else 0
    may_be_lost = any(row.key in unstaged.changed or row.key in to_send_later for row in left_to_relay)
    may_be_revived = any(row.key in unstaged.renamed for row, _ in missing.left_out)
    decided = replace(
        missing,
        rows=to_send,
        left_out=_already_left_out(missing, unstaged.renamed) + [(row, reasons[row.key]) for row in left_to_relay],
        # Without its record, the relay would revive an event that the filters exclude.
        records=missing.records + [row for row in missing.other_records if row.key in unsent],
        unstaged=[row for row in to_send if row.key in unstaged.absent],
        waiting=waiting,
        renamed=renamed,
        risks_loss_or_repeat=missing.risks_loss_or_repeat or may_be_lost or may_be_revived or failed_count > 0,
    )
    return OutboxComparison(decided, failed_count=failed_count)


def _unprocessed(missing: MissingEvents) -> list[InboxRow]:
    return [row for row, _ in missing.left_out if not was_processed(row) and not row.version_error]


def _restaged_differently(unstaged: UnstagedEvents) -> dict[str, str]:
    renamed = {key: _RENAMED.format(new_id) for key, new_id in unstaged.renamed.items()}
    return renamed | dict.fromkeys(unstaged.changed, ID_REUSED)


def _still_to_send(
    routes: Collection[Route], dlq: DeadLetterQueue, missing: MissingEvents, new_ids: Collection[str]
) -> dict[str, OutboxRow]:
    """Return the unsent rows by inbox key. Of the many that may not be due yet, keep only the missing events' rows."""
    keys = {row.key for row in (*missing.rows, *missing.other_records)}
    unsent = {
        key: row
        for route in routes
        for key, row in route.unsent_rows(dlq.settings.consumer, dlq.runtime.now())
        if row.state != "SCHEDULED" or key in keys or row.message_id in new_ids
    }
    received = dlq.inbox.rows([*unsent]) if unsent else {}
    return {key: row for key, row in unsent.items() if key not in received or not received[key].is_completed}


def _already_left_out(missing: MissingEvents, new_ids: Mapping[str, str]) -> list[tuple[InboxRow, str]]:
    """Return ``left_out``, with a new reason for each event that the outbox sends under a new ID."""
    return [
        (row, _RENAMED_UNPROCESSED.format(new_ids[row.key]) if row.key in new_ids else reason)
        for row, reason in missing.left_out
    ]


def _waiting_for_relay(missing: MissingEvents, restaged: Collection[str], unsent: Mapping[str, OutboxRow]) -> set[str]:
    to_send = {row.key for row in missing.rows if row.key not in restaged and row.kept_message.is_readable}
    first_staged_at: dict[str | None, float] = {}
    for key, staged in unsent.items():
        if key not in to_send:
            first_staged_at[staged.group_id] = min(staged.staged_at, first_staged_at.get(staged.group_id, math.inf))
    waiting_groups = set()
    held_back = set()
    for row in missing.rows:
        if row.group_id not in first_staged_at:
            continue
        if row.key in unsent:
            is_later = unsent[row.key].staged_at >= first_staged_at[row.group_id]
        else:  # an earlier event that isn't selected may be the one that the relay sends
            is_later = missing.first_excluded.get(row.group_id, row).updated_at < row.updated_at
        if is_later or row.key in restaged:
            waiting_groups.add(row.group_id)
        if row.group_id in waiting_groups and row.key in to_send:
            held_back.add(row.key)
    return held_back


def _find_unstaged(
    missing: Sequence[InboxRow],
    known: Sequence[InboxRow],
    routes: Collection[Route],
    *,
    fifo: bool,
    is_named: bool,
    on_progress: Callable[[str], object],
) -> UnstagedEvents:
    """Look for the ``missing`` events in the outboxes that send to a consumer.

    ``known`` has the former inbox's rows of all events that the restore has undone, whose IDs therefore aren't new.
    If the operator has named the events, they're known to be events of their own, so only a reused ID matters.
    """
    unstaged = UnstagedEvents({}, set(), set())
    if not (missing and routes):
        return unstaged
    known = [*known, *missing]
    last_used_at = max(row.updated_at for row in known)
    if not is_named:
        unstaged.absent.update(row.key for row in missing)
    for route in routes:
        for row, staged in route.counterparts(missing):
            if staged.state == "DISCARDED":
                continue
            unstaged.absent.discard(row.key)
            if staged.staged_at > last_used_at and staged.fingerprint != row.event_fingerprint:
                unstaged.changed.add(row.key)
    without_id = [row for row in missing if row.key in unstaged.absent and _has_generated_id(row)]
    if without_id:
        new_rows = [
            row for route in routes for row in route.new_rows(known, since=last_used_at, on_progress=on_progress)
        ]
        unstaged.renamed.update(_new_ids(without_id, new_rows, fifo=fifo))
        unstaged.absent.difference_update(unstaged.renamed)
    return unstaged


def _new_ids(rows: Sequence[InboxRow], new_rows: Sequence[OutboxRow], *, fifo: bool) -> Iterator[tuple[str, str]]:
    """Pair the keys of inbox rows with the IDs of outbox rows that have the same content, using each only once."""
    ids = defaultdict[tuple[str | None, ...], list[str]](list)
    for new in sorted(filter(_has_generated_id, new_rows), key=lambda new: new.staged_at, reverse=True):
        ids[new.tenant_id, new.fingerprint, new.group_id if fifo else None].append(new.message_id)
    for row in rows:
        if matching := ids[row.tenant_id, row.event_fingerprint, row.group_id if fifo else None]:
            yield row.key, matching.pop()


def _has_generated_id(row: InboxRow | OutboxRow) -> bool:
    return _GENERATED_ID.fullmatch(row.message_id or "") is not None
