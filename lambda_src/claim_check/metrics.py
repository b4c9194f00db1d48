"""Names of the metrics."""

from __future__ import annotations

from typing import Final

from claim_check.errors import ERROR_CODES

METRIC_NAMESPACE: Final = "ClaimCheck"

METRIC_DIMENSION: Final = "service"
"""The one dimension of every metric: `claim_check.settings.TelemetrySettings.service`."""


class Metric:
    """Names of the metrics the runtime emits; alarms and dashboards use no other. Errors are counted by their code."""

    PUBLISHED: Final = "Published"
    PUBLISHED_CLAIMS: Final = "PublishedClaims"
    PUBLISHED_BYTES: Final = "PublishedBytes"
    PUBLISH_FAILED: Final = "PublishFailed"
    """Valid events that were not published, or for which this is unknown."""

    UPLOADS_GRANTED: Final = "UploadsGranted"
    UPLOADS_CONFIRMED: Final = "UploadsConfirmed"
    UPLOADS_REFUSED: Final = "UploadsRefused"
    NEW: Final = "New"
    """Received, and never redriven from a DLQ."""

    PROCESSED: Final = "Processed"
    DUPLICATE: Final = "Duplicate"
    DEFERRED: Final = "Deferred"
    RETRIED: Final = "Retried"
    DEAD_LETTERED: Final = "DeadLettered"
    REDRIVEN: Final = "Redriven"
    LOST_LEASE: Final = "LostLease"
    GROUP_BLOCKED: Final = "GroupBlocked"
    """A message that cannot succeed blocks its group, because dead-lettering would break the order."""

    SELF_TRIGGERED: Final = "SelfTriggered"
    """Processed by a handler that published to its own queue."""

    FOREIGN_POINTER: Final = "ForeignPointer"
    FOREIGN_OBJECT: Final = "ForeignObjectPointer"
    FOREIGN_INLINE: Final = "ForeignInline"
    UNVERIFIED: Final = "Unverified"
    """Processed without a hash from the producer to compare the payload with."""

    PAYLOAD_BYTES: Final = "PayloadBytes"
    FETCH_MILLISECONDS: Final = "FetchMilliseconds"
    MESSAGE_AGE: Final = "MessageAgeSeconds"
    """Now less SentTimestamp at each receive: SQS's own age metric omits what was received three times or more."""

    FAILING_FOR: Final = "FailingForSeconds"
    """With ``retry_for``: the time since a message's first failure, at each of its failures."""

    PAYLOAD_RETENTION_LEFT: Final = "PayloadRetentionLeftDays"
    """Until the fetched payload expires; less than the DLQ's retention is too little for a copy sent there now."""

    DEAD_LETTERS: Final = "DeadLetters"
    """Messages in the dead-letter queue, as of the last run; zero is emitted, too. By reason: `dead_letter_metric`."""

    OLDEST_DEAD_LETTER: Final = "OldestDeadLetterSeconds"
    """Age of the oldest message that stays in the dead-letter queue; zero if there is none."""

    DEAD_LETTER_RETENTION_LEFT: Final = "DeadLetterRetentionLeftDays"
    """Shortest time until the payload and the inbox row of a message in the dead-letter queue expire."""

    STUCK_WORK: Final = "StuckWork"
    """Inbox rows whose lease ended, or whose last attempt failed, long ago. On FIFO, their group is blocked."""

    ARCHIVED_MESSAGES: Final = "ArchivedMessages"
    ARCHIVE_FAILED: Final = "ArchiveFailed"
    """Messages due for the archive that could not be stored, or not be deleted from the dead-letter queue."""

    INGESTED_PUTS: Final = "IngestedPuts"
    INGESTED_DELETES: Final = "IngestedDeletes"
    INGEST_STALE: Final = "IngestStale"
    """Older than what the ledger says was applied."""

    INGEST_SUPERSEDED: Final = "IngestSuperseded"
    """The bucket has a newer object by now, which has an event of its own."""

    INGEST_IGNORED: Final = "IngestIgnored"
    """Known events that change no object's content, and test events."""

    INGEST_UNKNOWN: Final = "IngestUnknownEvents"
    """Events of an unknown kind. They are acknowledged; a reconciliation finds the changes."""

    INGEST_UNDECIDED: Final = "IngestUndecidedSequencers"
    """Events without a comparable sequencer: the bucket itself was read."""

    INGEST_CONFLICTS: Final = "IngestConflicts"
    """Events that were judged again, because another ingester wrote the row first."""

    INGEST_LISTED: Final = "IngestListedObjects"
    INGEST_DIFFERENCES: Final = "IngestDifferences"
    """Objects that a reconciliation found missing, changed or gone; zero is emitted, too."""

    RECONCILED_OBJECTS: Final = "ReconciledObjects"
    """Payloads that the last finished run of a reconciliation saw; as are the six that follow."""

    RECONCILED_OPEN: Final = "ReconciledOpen"
    RECONCILED_COMPLETED: Final = "ReconciledCompleted"
    RECONCILED_UNKNOWN: Final = "ReconciledUnknown"
    RECONCILED_FOREIGN: Final = "ReconciledForeign"
    RECONCILED_DELETED: Final = "ReconciledDeleted"
    RECONCILED_DELETED_BYTES: Final = "ReconciledDeletedBytes"
    DEAD_POINTERS: Final = "DeadPointers"
    """Open inbox and outbox rows whose object is gone, in the last finished run."""

    UNKNOWN_SHARE: Final = "UnknownSharePercent"
    """Payloads past the grace period that no row points at, in the last finished run."""

    UNKNOWN_GROWTH: Final = "UnknownGrowthPercent"
    """By how many percentage points that share grew since the run before."""

    RECONCILIATION_AGE: Final = "ReconciliationAgeSeconds"
    """Time since the last finished run. It is emitted at every invocation, so missing data means that nothing runs."""

    OUTBOX_LAG: Final = "OutboxLagSeconds"
    """Age of the oldest outbox row that is not sent, and of each row when it was; zero is emitted, too."""

    OUTBOX_FAILED: Final = "OutboxFailedRows"
    """Outbox rows that need an operator, as of the last sweep; zero is emitted, too."""

    OUTBOX_SWEPT: Final = "OutboxSwept"
    """Rows that were sent by the sweep, not by the stream."""


OTHER_REASON: Final = "Other"
"""Counts dead-lettered messages whose reason is not an error code of this library, or that have none."""


def dead_letter_metric(code: str) -> str:
    """Metric that counts the messages in a dead-letter queue with this reason."""
    if code in ERROR_CODES:
        return f"{Metric.DEAD_LETTERS}{code}"
    return f"{Metric.DEAD_LETTERS}{OTHER_REASON}"
