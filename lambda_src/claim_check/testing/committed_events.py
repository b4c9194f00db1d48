"""Finds the events that an `InMemoryOutbox` has committed, on either store, without reading the earlier ones again.

An application can commit on a connection of its own, so only the store knows which staged events were committed.
"""

from collections import deque
from collections.abc import Iterable

from claim_check.outbox.rows import OutboxRow, StagingStore


class CommittedEvents:
    """Returns each committed event once, in the order in which the events were staged."""

    def __init__(self, store: StagingStore) -> None:
        self._store = store
        self._staged: deque[str] = deque()
        self._not_found: dict[str, None] = {}
        """The keys of events that were rolled back, or whose transaction is still open."""
        self._returned: set[tuple[str, str]] = set()

    def expect(self, key: str) -> None:
        """Note that an event is being staged. Any thread can call this."""
        self._staged.append(key)

    def new(self) -> list[OutboxRow]:
        """Return the committed events among those that were staged since the last call."""
        keys = list(self._staged)
        rows = self._store.rows(keys)
        for key in keys:
            self._staged.popleft()
            if key in rows:
                self._not_found.pop(key, None)
            else:
                self._not_found[key] = None
        return self._once(rows[key] for key in keys if key in rows)

    def since_last_delivery(self, rows_of_runs: Iterable[OutboxRow]) -> list[OutboxRow]:
        """Also look for events whose transaction was open, and add those that were committed outside the store."""
        self._staged.extendleft(reversed(self._not_found))
        order = {key: number for number, key in enumerate(self._staged)}
        rows = [*self.new(), *self._once(rows_of_runs)]
        for row in rows:
            self._not_found.pop(row.key, None)
        return sorted(rows, key=lambda row: order.get(row.key, 0))

    def _once(self, rows: Iterable[OutboxRow]) -> list[OutboxRow]:
        """Skip repeats. Separate runs can commit one ID with different content, which a consumer then reports."""
        new = {(row.key, row.fingerprint): row for row in rows if (row.key, row.fingerprint) not in self._returned}
        self._returned.update(new)
        return list(new.values())
