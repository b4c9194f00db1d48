"""Computes the deadline for redriving a dead-lettered message, for the CLI, the console, and the monitor."""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Retentions:
    """How long the queues and the archive keep a message, in seconds.

    Attributes:
        queued: How long a redriven copy can stay in its queue, and then in the dead-letter queue.
        archive_after: The age at which a message moves to the archive, if there is one.
    """

    dlq: float
    queued: float
    archive_after: float | None = None
    archive: float | None = None

    def deadline(
        self, *, sent_at: float, archived_at: float | None, expires_at: float, in_s3: bool, now: float
    ) -> float:
        """Return the deadline for redriving a message, in seconds since the epoch.

        The deadline is the earlier of two times, or infinite if neither is known:

        - When the dead-letter queue or the archive deletes the message.
        - When the event is too close to expiring to be redriven. See `last_chance`.
        """
        return min(self._deleted_at(sent_at, archived_at, now), self.last_chance(expires_at, in_s3=in_s3))

    def last_chance(self, expires_at: float, *, in_s3: bool) -> float:
        """Return the last time to redrive an event that expires at ``expires_at``.

        If the payload isn't in S3, the result is ``expires_at``. A payload in S3 must still exist while the redriven
        message waits in its queue, and then in the dead-letter queue. So in that case, the longest possible wait
        (``self.queued``) is subtracted from ``expires_at``.
        """
        return expires_at - self.queued if in_s3 else expires_at

    def _deleted_at(self, sent_at: float, archived_at: float | None, now: float) -> float:
        if archived_at is not None:
            return archived_at + (self.archive or math.inf)
        if self.archive_after is None or self.archive is None:
            return sent_at + self.dlq
        is_archive_behind = now - sent_at > (self.archive_after + self.dlq) / 2
        return sent_at + (self.dlq if is_archive_behind else self.archive_after + self.archive)
