"""Maps deprecated import names to their current locations. All paths are relative to ``claim_check``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple


class Target(NamedTuple):
    """The object that a deprecated name refers to.

    Attributes:
        path: The object's location, as ``module:name``.
        advice: The replacement to recommend, if it isn't the object itself.
    """

    path: str
    advice: str | None = None


def _moved(module: str, names: str) -> dict[str, Target]:
    return {name: Target(f"{module}:{name}") for name in names.split()}


def _shims(module: str, names: str, advice: str) -> dict[str, Target]:
    return {name: Target(f"_compat.{module}:{name}", advice) for name in names.split()}


def _factory(name: str) -> Target:
    return Target(f"_compat.factories:{name}", f"claim_check.aws.wiring.{name}")


def _factories(names: str) -> dict[str, Target]:
    return {name: _factory(name) for name in names.split()}


_REFUSALS: Final = {
    **_shims(
        "errors",
        "EmptyField InvalidDomainRef InvalidEventVersion InvalidName InvalidText MessageTooLarge NaiveTimestamp "
        "ReservedAttribute TooManyAttributes UnknownField",
        "claim_check.InvalidEvent and its field",
    ),
    **_shims(
        "errors",
        "ForeignTenant NotUploaded UploadExpired UploadMismatch UploadTampered",
        "claim_check.UploadRefused and its status",
    ),
}

_EXPECTING: Final = {"expecting": Target("consume.calling:expecting", "claim_check.expecting")}

_INGEST_SETTINGS: Final = "claim_check.settings.IngestSettings"

_RECONCILIATION: Final = "claim_check.aws.wiring.payload_reconciliation"

_REPORT: Final = "claim_check.reconciliation.Report"

_LEDGER_RECONCILIATION: Final = _shims("reports", "ReconciliationReport", _REPORT)

OF_0_1: Final[Mapping[str, Mapping[str, Target]]] = {
    "": {
        **_REFUSALS,
        **_moved(
            "errors",
            "CommitFailed HandlerCrashed HandlerFailed InvalidEnvelope InvalidNotification LostLease MalformedBatch "
            "OutboxFull PayloadTooLarge ReceiveRefused Stale UnsupportedContentType UnsupportedVersion "
            "UntrustedReference UnverifiedPayload WorkerStopped",
        ),
    },
    "adapters": {},
    "adapters.clock": {"SystemClock": Target("runtime:Runtime")},
    "adapters.inbox_reader": {"DynamoDbInboxReader": Target("aws.inbox_table:DynamoDbInbox")},
    "adapters.ingest_objects": {"S3ObjectSource": Target("aws.s3:S3ObjectStore")},
    "adapters.ledger": _moved("aws.ledger_table", "DynamoDbLedger"),
    "adapters.listing": {"S3Listing": Target("aws.s3:S3ObjectStore")},
    "adapters.outbox": {
        **_moved("aws.outbox_table", "DynamoDbOutbox"),
        **_shims("ports", "DynamoDbTransactions", "claim_check.aws.outbox_table.DynamoDbOutbox alone"),
    },
    "adapters.powertools": _moved("aws.powertools", "PowertoolsTelemetry"),
    "adapters.reconciled_outbox": {"DynamoDbOutboxRows": Target("aws.outbox_table:DynamoDbOutbox")},
    "adapters.reconciliation": _shims("ports", "DynamoDbCheckpoints S3Payloads", _RECONCILIATION),
    "adapters.s3": _moved("aws.s3", "S3ObjectStore"),
    "adapters.session": _moved("aws.session", "Clients shared"),
    "adapters.sqs": _moved("aws.sqs", "SqsQueue"),
    "archive_settings": _moved("settings", "DeadLetterSettings"),
    "aws": {**_factories("consumer producer upload_api worker"), "load_handler": Target("aws.wiring:load")},
    "aws_archive": _factories("dead_letter_job"),
    "aws_ingest": {"ingester": _factory("ingester"), "reconciliation": _factory("ledger_reconciliation")},
    "aws_outbox": _factories("outbox"),
    "aws_reconciliation": {"reconciliation": _factory("payload_reconciliation")},
    "consumer": _moved("consume.batch", "Consumer"),
    "contract": {
        **_shims("values", "Setting", "the method variable() of the classes in claim_check.settings"),
        **_shims("metrics", "Metric", "claim_check.metrics.Metric"),
        **_moved("errors", "ErrorCode"),
        **_moved("limits", "KIB MIB GIB DAY_SECONDS"),
        **_moved("metrics", "METRIC_DIMENSION METRIC_NAMESPACE dead_letter_metric"),
        **_moved("retry", "Backoff"),
        **_moved("settings", "InlineMode PayloadAccess SequencerPad WireFormat"),
        # Copies of the 0.1 queue, bucket, and table constructs import these names.
        **_moved(
            "limits",
            "DEFAULT_MAX_ATTEMPTS FUNCTION_BASE_MEMORY_MIB LAMBDA_MAX_MEMORY_MIB LAMBDA_MAX_TEMP_MIB "
            "LAMBDA_MIN_TEMP_MIB SQS_MAX_BATCH_ENTRIES SQS_MAX_MESSAGE_BYTES SQS_MAX_QUEUE_NAME_LENGTH "
            "SQS_MAX_RETENTION_SECONDS SQS_MAX_VISIBILITY_SECONDS STREAM_BYTES_PER_RECORD UNCONFIRMED_SECONDS",
        ),
        **_moved("object_keys", "PAYLOAD_PREFIX TAG_STATE TAG_UNCONFIRMED is_name tenant_prefix"),
        **_moved("retry", "DEFAULT_OUTAGE_SECONDS receive_count_for"),
        **dict.fromkeys(("INBOX_OPEN_INDEX", "OUTBOX_OPEN_INDEX"), Target("tables:OPEN_INDEX")),
        **_shims("contract", "InboxAttribute LedgerAttribute OutboxAttribute", "the names in claim_check.tables"),
        **_shims("contract", "SQS_MIN_RETENTION_SECONDS", "the number 60"),
        **_shims("contract", "producer_service uploads_service", "the attribute service of the construct"),
    },
    "deadline": _moved("runtime", "Deadline"),
    "errors": {**_REFUSALS, "InvalidLetter": Target("errors:InvalidArchivedMessage")},
    "expectation": _EXPECTING,
    "ingest": {**_moved("ingest.reconciliation", "LedgerReconciliation"), **_LEDGER_RECONCILIATION},
    "ingest.applying": _shims("values", "IngestRules", _INGEST_SETTINGS),
    "ingest.changes": _moved("ingest.events", "ObjectChange ObjectKey"),
    "ingest.reconciliation": _LEDGER_RECONCILIATION,
    "ingest.settings": _moved("settings", "IngestSettings KeyFilter LedgerSettings ReconciliationSettings"),
    "message": _moved("consume.message", "Message"),
    "outbox.settings": _moved("settings", "Destination OutboxSettings RelaySettings"),
    "parking": _shims("values", "ParkingLot", _INGEST_SETTINGS),
    "payload_store": _moved("payloads.store", "PayloadStore"),
    "permits": _shims("values", "PayloadBudget Permits", _INGEST_SETTINGS),
    "ports": {
        **_moved("telemetry", "Level Telemetry"),
        **_moved("messages.delivery", "MessageAttribute OutgoingMessage"),
    },
    "processor": _moved("consume.processor", "Handler Processor"),
    "producer": _moved("publish.producer", "Producer Published Unpublished"),
    "reconciliation": {
        **_shims("reports", "Outcome", _REPORT),
        "Reconciliation": Target("reconciliation.payloads:PayloadReconciliation"),
        "Sample": Target("reconciliation.payloads:Finding"),
        **_shims("reports", "Tally", "Report.counts"),
    },
    "reconciliation.judging": _shims("values", "Times", _RECONCILIATION),
    "reconciliation.ports": _shims("ports", "Checkpoint", _RECONCILIATION),
    "reconciliation.runs": _shims("values", "InboxSource OutboxSource Plan", _RECONCILIATION),
    "reconciliation.settings": _moved("settings", "ReconcilerSettings"),
    "retries": _moved("retry", "Retry"),
    "settings": _shims("values", "Environment", "the variables themselves"),
    "transaction": _moved("dynamodb.transaction", "Condition Table Transaction"),
    "verified_stream": _moved("payloads.verified_stream", "VerifiedStream"),
    "worker": _moved("worker.loop", "Worker"),
}

OF_0_2: Final[Mapping[str, Mapping[str, Target]]] = {
    "aws.session": _moved("aws.direct_client", "DirectClient"),
    "consume.batch": _moved("consume.permits", "Permits"),
    "consume.message": {**_moved("consume.calling", "ExpectedClaim HandlerCanceled synchronous"), **_EXPECTING},
    "consume.transaction": {
        **_moved("dynamodb.transaction", "Action Attributes Condition INBOX_ROW_BYTES Table TableWrite Transaction"),
        **_moved("consume.commit", "CommitUnavailable TransactionConflict"),
        **_moved("dynamodb.items", "item_size value_size"),
    },
    "ingest.events": _moved("ingest.notifications", "Parsed TEST_EVENT parse synthetic"),
    "outbox.claims": {
        **_moved("outbox.leases", "OutboxItemStore"),
        "GroupClaim": Target("outbox.leases:GroupLease"),
        "ItemClaims": Target("outbox.leases:ItemLeases"),
    },
    "outbox.rows": {"Claims": Target("outbox.rows:Leases")},
    "runtime": {
        **_moved("telemetry.spans", "span trace_context trace_error"),
        **_moved(
            "telemetry",
            "ALLOWED_FIELDS LARGEST_OF_BATCH Level MAX_FIELD_LENGTH SMALLEST_OF_BATCH allowed combine unit_of",
        ),
    },
    "sql.outbox": {"PostgresClaims": Target("sql.outbox:PostgresLeases")},
    "testing": _moved("testing.results", "Committed"),
}

MOVED_MODULES: Final = {
    "consume.lenient_rows": "_compat.lenient_rows",
    "delivery": "messages.delivery",
    "envelope": "messages.envelope",
    "event": "messages.event",
    "extended_client": "foreign.extended_client",
    "gathered_metrics": "telemetry.gathered_metrics",
    "json_encoding": "messages.json_encoding",
    "parallel": "publish.parallel",
    "sending": "publish.sending",
    "spans": "telemetry.spans",
    "tracing": "telemetry.tracing",
    "values": "messages.values",
}
"""Top-level modules of release 0.3 and their new paths. Both paths give one module, so patches and pickles work."""

SPLIT_MODULES: Final = {
    "sql.handler_connection": _moved("sql.joined_connection", "JoinedConnection"),
    "messages.envelope": {
        **_moved("errors", "InvalidEnvelope UnsupportedVersion UntrustedReference"),
        **_moved(
            "wire_format",
            "COMPRESSED_ENVELOPE_VERSION Compression ENVELOPE_VERSION FOR_ALL_ENDPOINTS GZIP OrdinaryDomainRef",
        ),
        **_moved("messages.json_fields", "INTEGER_MAX NOT_XML TEXT_MAX_LENGTH dump format_time parse_time"),
        **_moved(
            "messages.payload_kinds",
            "BinaryInline Claim ComparedClaim Inline Payload PinnedClaim QuotedClaim UNCOMPRESSED_LENGTH "
            "UnverifiedClaim UnverifiedInline compression_of inline_of is_compressed_reference required_etag",
        ),
        **_moved(
            "messages.envelope_codec",
            "QUOTED_SHA256 decode encode from_document header is_pinned_reference payload_document to_document "
            "unknown_fields",
        ),
    },
}
"""The names that left a module when it was split. Like a moved module, they work without a warning."""

ENTRY_POINTS: Final = {
    "handlers.archive": "dead_letters",
    "handlers.consumer": "consumer",
    "handlers.ingest": "ingester",
    "handlers.ingest_forwarder": "ingest_forwarder",
    "handlers.ingest_reconciliation": "ingest_reconciliation",
    "handlers.outbox_relay": "outbox_relay",
    "handlers.outbox_sweep": "outbox_sweep",
    "handlers.producer": "producer",
    "handlers.reconciler": "reconciler",
    "handlers.uploads": "uploads",
}
"""Maps each 0.1 module that had a ``handler`` function to its current name in `claim_check.handlers`."""
