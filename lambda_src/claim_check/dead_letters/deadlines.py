"""Computes the deadline for redriving a dead-lettered message, for the CLI, the console, and the monitor."""

import math
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Retentions:
    """The seconds that a redriven copy can be ``queued`` and dead-lettered, and after which one is archived."""

    dlq: float
    queued: float
    archive_after: float | None = None
    archive: float | None = None

    def deadline(
        self, *, sent_at: float, archived_at: float | None, expires_at: float, in_s3: bool, now: float
    ) -> float:
        """Return the earlier of `last_chance` and the message's deletion, or infinity if both are unknown."""
        return min(self._deleted_at(sent_at, archived_at, now), self.last_chance(expires_at, in_s3=in_s3))

    def last_chance(self, expires_at: float, *, in_s3: bool) -> float:
        """Return the last time to redrive an event. A payload in S3 must outlast the copy's wait in both queues."""
        return expires_at - self.queued if in_s3 else expires_at

    def _deleted_at(self, sent_at: float, archived_at: float | None, now: float) -> float:
        if archived_at is not None:
            return archived_at + (self.archive or math.inf)
        if self.archive_after is None or self.archive is None:
            return sent_at + self.dlq
        is_archive_behind = now - sent_at > (self.archive_after + self.dlq) / 2
        return sent_at + (self.dlq if is_archive_behind else self.archive_after + self.archive)
