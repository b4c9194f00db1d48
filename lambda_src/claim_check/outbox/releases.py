"""Decides when a sweep releases the next portion of scheduled rows.

A released row is as old as its due time, so it's sent ahead of newer rows. Releasing all that are due would make
ordinary events wait for a whole burst, and releasing them only when the relay is idle would let a busy outbox starve
them. So while both kinds are waiting, each gets half of the sends.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final

from claim_check.outbox.rows import PORTION, Leases, OutboxRow, Run

_LOOK_SECONDS: Final = 1.0
"""How often a relay that keeps running looks for rows that have fallen due."""


class Releases:
    """One relay's pace of releases. It outlasts a run, because in PostgreSQL every commit can start one."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._looked_at = -math.inf
        self._has_more = False
        self._leased_since = 0

    def look_now(self) -> None:
        self._looked_at = -math.inf
        self._has_more = False

    def next_rows(self, leases: Leases, run: Run) -> Sequence[OutboxRow]:
        """Lease the next rows to send, after releasing scheduled rows if it's their turn."""
        if run.keys is not None:  # the stream's relay isn't allowed to query the table
            return leases.next()
        if self._is_turn():
            self._release(leases)
        while not (rows := leases.next()) and self._has_more and run.has_time():
            self._release(leases)
        self._leased_since += len(rows)
        return rows

    def _is_turn(self) -> bool:
        if self._has_more:
            return self._leased_since >= 2 * PORTION
        return self._monotonic() >= self._looked_at + _LOOK_SECONDS

    def _release(self, leases: Leases) -> None:
        self._has_more = leases.release_scheduled()
        self._looked_at = self._monotonic()
        self._leased_since = 0
