"""Infers a drop location's history from the inbox rows of its files."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import TYPE_CHECKING

from claim_check.inbox.rows import NEVER

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow


class LocationRows:
    """What the inbox shows about the history of one drop location (an S3 prefix that is watched for uploads).

    The values are calculated from the inbox rows for the files under that prefix. Times are in epoch seconds.

    Attributes:
        first_seen_at: When the oldest row was first written, or None if there are no rows.
        shortest_retention: The shortest retention that a row was given, in seconds.
        current_retention_since: When a row was first given the current retention, or infinity if no row has that
            retention.
    """

    def __init__(self, rows: Iterable[InboxRow], *, retention: float) -> None:
        """Work out when the first of ``rows`` was written, and whether the inbox's retention has changed since.

        A completed row shows the retention that applied when the row was last updated: its TTL minus its update time.

        Args:
            rows: The inbox rows for the files under one watched S3 prefix.
            retention: How long the inbox currently keeps a row, in seconds.
        """
        self.first_seen_at: float | None = None
        self.shortest_retention = retention
        self.current_retention_since = math.inf
        for row in rows:
            self.first_seen_at = min(filter(None, (self.first_seen_at, row.first_seen_at)), default=None)
            if row.state != "COMPLETED" or row.ttl == NEVER:  # commands change the TTL of unfinished rows
                continue
            given = row.ttl - row.updated_at
            if math.isclose(given, retention, abs_tol=1):  # TTLs are rounded to whole seconds
                self.current_retention_since = min(self.current_retention_since, row.updated_at)
            else:
                self.shortest_retention = min(self.shortest_retention, given)
