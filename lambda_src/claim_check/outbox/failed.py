"""Operator actions on unsent outbox rows: retry a row, end its backoff, or discard it."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Literal

from claim_check.outbox.rows import OutboxRow, OutboxStore, own_destinations, retry_limit, unknown_state_of
from claim_check.payloads.objects import ObjectStore
from claim_check.runtime import Runtime
from claim_check.settings import RelaySettings
from claim_check.spec.tables import OutboxState

Decided = Literal[
    "retried", "hurried", "discarded", "not failed", "unknown state", "of another outbox", "too old", "payload gone"
]
"""The outcome for one row. The first three values mean success, and the others say why the row wasn't changed."""


class FailedRows:
    """Lets an operator list, retry, or discard the outbox rows that couldn't be sent."""

    def __init__(
        self, store: OutboxStore, objects: ObjectStore, settings: RelaySettings, *, runtime: Runtime = Runtime()
    ) -> None:
        self._store = store
        self._objects = objects
        self._settings = settings
        self._runtime = runtime
        self._destinations = own_destinations(store, settings)

    @property
    def allows_delays(self) -> bool:
        return self._settings.max_delay_seconds > 0

    def rows(self, state: OutboxState = "FAILED") -> Iterator[OutboxRow]:
        return self._store.open_rows(state, self._destinations)

    def row(self, key: str) -> OutboxRow | None:
        return self._store.rows([key]).get(key)

    def is_own(self, row: OutboxRow) -> bool:
        """Return False for the row of another outbox that shares the table."""
        return self._destinations is None or row.destination in self._destinations

    def delayed_rows(self) -> Iterator[OutboxRow]:
        now = self._runtime.now()
        return (row for row in self.rows("PENDING") if row.due_at > now)

    def retry(self, key: str) -> Decided:
        """Make a row due. A failed one gets its attempts back, but not its age. A pending one only ends its backoff.

        A FIFO row keeps its place, or goes last if its group has continued. S3 may raise `AccessDenied`.
        """
        row = self._row(key, "FAILED", "PENDING")
        if not isinstance(row, OutboxRow):
            return row
        now = self._runtime.now()
        if row.state == "PENDING":
            return "hurried" if self._store.end_backoff(key, now=now) else "not failed"
        if now - row.staged_at > retry_limit(self._settings):
            return "too old"
        bucket = row.payload_bucket
        payload = row.payload_key
        if bucket is not None and payload is not None and self._objects.head(bucket=bucket, key=payload) is None:
            return "payload gone"
        pending = replace(row, state="PENDING", attempts=0, due_at=0.0, updated_at=now)
        return "retried" if self._store.replace_failed(pending, self._runtime) else "not failed"

    def discardable(self, key: str) -> OutboxRow | Decided:
        """Return the row that `discard` would discard, or else the reason why it wouldn't."""
        return self._row(key, "FAILED", "SCHEDULED")

    def discard(self, key: str) -> Decided:
        """Discard a failed or scheduled row, so that it's never sent and its FIFO group continues without it."""
        row = self.discardable(key)
        if not isinstance(row, OutboxRow):
            return row
        now = self._runtime.now()
        discarded = replace(
            row, state="DISCARDED", body=None, attributes={}, updated_at=now, ttl=int(now) + self._settings.ttl_seconds
        )
        if row.state == "SCHEDULED":
            return "discarded" if self._store.replace_scheduled(row, discarded) else "not failed"
        return "discarded" if self._store.replace_failed(discarded, self._runtime) else "not failed"

    def _row(self, key: str, *states: OutboxState) -> OutboxRow | Decided:
        """Return this outbox's row if it's in one of ``states``, or else a string that says why it's skipped."""
        row = self.row(key)
        if row is not None and unknown_state_of(row):
            return "unknown state"
        if row is None or row.state not in states:
            return "not failed"
        if not self.is_own(row):
            return "of another outbox"
        return row
