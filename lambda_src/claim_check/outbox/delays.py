"""Checks the ``deliver_at`` of an event that is being staged, and turns its row into a scheduled one."""

import math
import re
import threading
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final

from claim_check.errors import InvalidEvent
from claim_check.messages.event import Event, check_time
from claim_check.outbox.rows import OutboxRow
from claim_check.spec import tables

_MICROSECONDS: Final = 1_000_000

_LOOP_COUNTER: Final = re.compile(";Lineage=[^;]*")
"""The part of a trace header with which Lambda stops a chain of about 16 invocations, such as a recurring reminder."""


class Delays:
    """One outbox's rules for delayed events. It's safe to share between threads."""

    _fix_for_long_delay = (
        "pass a longer max_delay to the Outbox construct, which then keeps payloads for that much longer, and deploy"
    )

    def __init__(self, max_seconds: float = 0, consumers: Mapping[str, Collection[str]] | None = None) -> None:
        """``consumers`` has the names of the consumers that receive each destination's events."""
        self._max_seconds = max_seconds
        self._consumers = consumers or {}
        self._last_staged = 0
        self._lock = threading.Lock()

    def due_at(self, deliver_at: datetime, now: float) -> float:
        """Return when an event is due, in epoch seconds, or raise `InvalidEvent`.

        A past time becomes now, or the row would count as late, and might be too old to send.
        """
        _check_is_time(deliver_at)
        due_at = deliver_at.timestamp()
        if due_at - now > self._max_seconds:
            raise InvalidEvent(
                "deliver_at",
                f"is {math.ceil(due_at - now)} s from now",
                limit=f"up to the outbox's max_delay = {self._max_seconds:.0f} s from now",
                fix=self._fix_for_long_delay,
            )
        return max(due_at, now)

    def check_key(self, event: Event, destination: str, handled_key: str) -> None:
        """Raise `InvalidEvent` if an event would come back to the inbox row ``handled_key``, which is being handled."""
        identity = event.idempotency_key or event.message_id
        if identity is None:
            return
        for consumer in self._consumers.get(destination, ()):
            if tables.inbox_key(consumer=consumer, tenant_id=event.tenant_id, idempotency_key=identity) == handled_key:
                field = "idempotency_key" if event.idempotency_key else "message_id"
                raise InvalidEvent(
                    field,
                    f"is that of the message being handled, so {consumer} would take the delayed event for a repeat",
                    limit=f"any other key, because the destination {destination} leads to this handler",
                    fix=f'give the delayed event its own, such as {field}=f"due-{{message.idempotency_key}}"',
                )

    def scheduled(self, row: OutboxRow, due_at: float) -> OutboxRow:
        """Return a row as a scheduled one. Staging times order rows that are due together, so no two are equal."""
        row = replace(row, trace_header=row.trace_header and _LOOP_COUNTER.sub("", row.trace_header))
        with self._lock:
            self._last_staged = max(self._last_staged + 1, round(row.staged_at * _MICROSECONDS))
            return replace(row, state="SCHEDULED", due_at=due_at, staged_at=self._last_staged / _MICROSECONDS)


def _check_is_time(deliver_at: object) -> None:
    if isinstance(deliver_at, timedelta | int | float):
        raise InvalidEvent(
            "deliver_at",
            f"of type {type(deliver_at).__name__}",
            limit="a datetime with a time zone",
            fix="pass the time to send the event, such as datetime.now(UTC) + timedelta(minutes=10)",
        )
    check_time("deliver_at", deliver_at)
