"""The names of the library's CloudWatch metrics."""

from collections.abc import Mapping
from typing import Final

from claim_check.errors import ERROR_CODES, ErrorCode

METRIC_NAMESPACE: Final = "ClaimCheck"

METRIC_DIMENSION: Final = "service"
"""The only dimension of every metric. Its value is `claim_check.settings.TelemetrySettings.service`.

With one dimension, alarms, dashboards, and functions have just one string to agree on.
"""


class Metric:
    """The metrics that the library emits for alarms and dashboards. Errors are counted under their error codes."""

    PUBLISHED: Final = "Published"
    PUBLISHED_CLAIMS: Final = "PublishedClaims"
    PUBLISHED_BYTES: Final = "PublishedBytes"
    PUBLISH_FAILED: Final = "PublishFailed"
    """The number of valid events that failed to publish, or whose outcome is unknown."""

    UPLOADS_GRANTED: Final = "UploadsGranted"
    UPLOADS_CONFIRMED: Final = "UploadsConfirmed"
    UPLOADS_REFUSED: Final = "UploadsRefused"
    NEW: Final = "New"
    """The number of received messages that have never been redriven from a DLQ."""

    PROCESSED: Final = "Processed"
    DUPLICATE: Final = "Duplicate"
    DEFERRED: Final = "Deferred"
    RETRIED: Final = "Retried"
    DEAD_LETTERED: Final = "DeadLettered"
    REDRIVEN: Final = "Redriven"
    LOST_LEASE: Final = "LostLease"
    GROUP_BLOCKED: Final = "GroupBlocked"
    """Counted when a failing message blocks its FIFO group, because dead-lettering it would break the order."""

    BRIEF_FAILURES: Final = "BriefFailures"
    """The number of outages and failed commits that a retry may soon resolve. See `consume.brief_failures`."""

    LASTING_UNAVAILABLE: Final = "LastingUnavailable"
    LASTING_COMMIT_FAILED: Final = "LastingCommitFailed"

    FAILING: Final = "Failing"
    """The number of lasting failures, denied requests, and failures of a message that has long been retried."""

    TAMPERING: Final = "Tampering"
    """The number of deliveries that failed with one of the `TAMPERING_CODES`."""

    SELF_TRIGGERED: Final = "SelfTriggered"
    """The number of processed messages whose handler published to its own queue."""

    FOREIGN_POINTER: Final = "ForeignPointer"
    FOREIGN_OBJECT: Final = "ForeignObjectPointer"
    FOREIGN_INLINE: Final = "ForeignInline"
    UNVERIFIED: Final = "Unverified"
    """The number of messages that were processed without a checksum from the producer to verify the payload against."""

    PAYLOAD_BYTES: Final = "PayloadBytes"
    FETCH_MILLISECONDS: Final = "FetchMilliseconds"
    MESSAGE_AGE: Final = "MessageAgeSeconds"
    """A message's age each time it's received. SQS's own age metric omits messages received three or more times."""

    FAILING_FOR: Final = "FailingForSeconds"
    """The time since a message first failed. It's emitted at each failure, if ``retry_for`` is set."""

    PAYLOAD_RETENTION_LEFT: Final = "PayloadRetentionLeftDays"
    """The time until a fetched payload expires. If that's less than the DLQ's retention, a redrive may be too late."""

    DEAD_LETTERS: Final = "DeadLetters"
    """The number of messages in the DLQ at the last check, even if zero. `dead_letter_metric` counts them by reason."""

    OLDEST_DEAD_LETTER: Final = "OldestDeadLetterSeconds"
    """The age of the oldest message left in the dead-letter queue, or zero if there is none."""

    DEAD_LETTER_RETENTION_LEFT: Final = "DeadLetterRetentionLeftDays"
    """The shortest time until a dead-lettered message's payload or inbox row expires."""

    STUCK_WORK: Final = "StuckWork"
    """The number of inbox rows whose lease expired, or whose last attempt failed, long ago. They block FIFO groups."""

    ARCHIVED_MESSAGES: Final = "ArchivedMessages"
    ARCHIVE_FAILED: Final = "ArchiveFailed"
    """The number of messages that couldn't be archived, or couldn't be deleted from the DLQ afterward."""

    INGESTED_PUTS: Final = "IngestedPuts"
    INGESTED_DELETES: Final = "IngestedDeletes"
    INGEST_STALE: Final = "IngestStale"
    """The number of S3 events that are older than the last change that the ledger recorded for their object."""

    INGEST_SUPERSEDED: Final = "IngestSuperseded"
    """The number of S3 events whose object has since been replaced. The newer object has its own event."""

    INGEST_IGNORED: Final = "IngestIgnored"
    """The number of S3 test events, and of recognized events that don't change an object's content."""

    INGEST_UNKNOWN: Final = "IngestUnknownEvents"
    """The number of S3 events of an unknown type. They're acknowledged, and reconciliation finds any changes."""

    INGEST_UNDECIDED: Final = "IngestUndecidedSequencers"
    """The number of S3 events whose sequencer couldn't be compared, so the ingester read the bucket instead."""

    INGEST_CONFLICTS: Final = "IngestConflicts"
    """The number of S3 events that were evaluated again because another ingester wrote the ledger row first."""

    INGEST_LISTED: Final = "IngestListedObjects"
    INGEST_DIFFERENCES: Final = "IngestDifferences"
    """The number of objects that reconciliation found to be unrecorded, changed, or deleted, even if zero."""

    RECONCILED_OBJECTS: Final = "ReconciledObjects"
    """The number of payloads that the last finished reconciliation saw. The next six metrics describe the same run."""

    RECONCILED_OPEN: Final = "ReconciledOpen"
    RECONCILED_COMPLETED: Final = "ReconciledCompleted"
    RECONCILED_UNKNOWN: Final = "ReconciledUnknown"
    RECONCILED_FOREIGN: Final = "ReconciledForeign"
    RECONCILED_DELETED: Final = "ReconciledDeleted"
    RECONCILED_DELETED_BYTES: Final = "ReconciledDeletedBytes"
    DEAD_POINTERS: Final = "DeadPointers"
    """The number of unfinished inbox and outbox rows whose payload no longer exists, in the last finished run."""

    UNKNOWN_SHARE: Final = "UnknownSharePercent"
    """The percentage of payloads past the grace period that no row refers to, in the last finished run."""

    UNKNOWN_GROWTH: Final = "UnknownGrowthPercent"
    """The increase in `UNKNOWN_SHARE` since the previous run, in percentage points."""

    RECONCILIATION_AGE: Final = "ReconciliationAgeSeconds"
    """The time since a reconciliation last finished. Each invocation emits it, so a gap means the job isn't running."""

    OUTBOX_LAG: Final = "OutboxLagSeconds"
    """The age of the oldest unsent outbox row, even if zero. The relay also emits each row's age when it's sent."""

    OUTBOX_FAILED: Final = "OutboxFailedRows"
    """The number of outbox rows that need an operator's attention, as of the last sweep, even if zero."""

    OUTBOX_SWEPT: Final = "OutboxSwept"
    """The number of outbox rows that the scheduled sweep sent, rather than the stream relay."""


LASTING_METRICS: Final[Mapping[str, str]] = {
    ErrorCode.COMMIT_FAILED: Metric.LASTING_COMMIT_FAILED,
    ErrorCode.UNAVAILABLE: Metric.LASTING_UNAVAILABLE,
}
"""For each error code that a retry usually resolves, the metric that counts only the failures that aren't brief."""

TAMPERING_CODES: Final = frozenset(
    {ErrorCode.CHECKSUM_MISMATCH, ErrorCode.CLAIM_MISMATCH, ErrorCode.UNTRUSTED_REFERENCE}
)
"""The error codes that can mean that someone has changed a payload or forged a message."""

OTHER_REASON: Final = "Other"
"""The reason under which a dead-lettered message is counted if it has none of this library's error codes."""


def dead_letter_metric(code: str) -> str:
    """Return the name of the metric that counts dead-lettered messages with this error code."""
    if code in ERROR_CODES:
        return f"{Metric.DEAD_LETTERS}{code}"
    return f"{Metric.DEAD_LETTERS}{OTHER_REASON}"
