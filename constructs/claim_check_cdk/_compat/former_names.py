"""Lists the modules, names, members, and alarm IDs that earlier releases had.

The dotted paths in this module are relative to ``claim_check_cdk``.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

# --- Modules and their names ----------------------------------------------------------------------------------------

_CLASSES: Final = "_compat.shims.classes"
_COPIES: Final = "_compat.shims.copied_constructs"
_THROUGHPUT: Final = "_compat.shims.fifo_throughput"

MOVED_NAMES: Final[Mapping[str, Mapping[str, str]]] = {
    "": {_CLASSES: "DlqArchive DlqSampler ImportedPayloadBucket"},
    "outbox": {"outbox.outbox": "Outbox RELAY_HANDLER SWEEP_HANDLER"},
    "pipeline.payload_bucket": {_COPIES: "readable_days"},
    "pipeline.queue_consumer": {
        "pipeline.consumer_checks": (
            "check_attempts check_batch check_filters check_function check_given_queue check_handler"
        ),
    },
    "pipeline.retained_for_queues": {
        "pipeline.retained_table": "RetainedTable",
        "shared.tokens": "lazy_number lazy_text",
    },
    "pipeline.retention_plan": {"shared.durations": "DAY EVENTBRIDGE_DELIVERY_SECONDS HOUR MINUTE format_seconds"},
    "shared.validation": {"shared.tokens": "at_synth known known_bytes known_seconds"},
}
"""Names that moved out of modules that still exist, as ``{old module: {new module: space-separated names}}``."""

FORMER_MODULES: Final[Mapping[str, Mapping[str, str]]] = {
    "access_log_bucket": {"shared.buckets": "AccessLogBucket"},
    "access_logs": {"shared.buckets": "log_access"},
    "acknowledgements": {"shared.acknowledgements": "acknowledge_objects", _COPIES: "acknowledge"},
    "alarm_codes": {},
    "alarm_rules": {"monitoring.alarm_set": "PERIOD_SECONDS RUNBOOK RUNBOOK_CONTEXT runbook"},
    "alarm_topic": {"monitoring.alarm_topic": "AlarmTopic"},
    "bundling": {"shared.bundling": "Bundle BundlingError Machine RUNTIME_PACKAGE bundle package_folder"},
    "claim_check_function": {
        "shared.claim_check_function": "BUILD_DIR_CONTEXT CONSUMER_HANDLER ClaimCheckFunction LOCAL_CONTEXT"
    },
    "claim_check_pipeline": {"pipeline.claim_check_pipeline": "ClaimCheckPipeline"},
    "dlq_archive": {_CLASSES: "DlqArchive"},
    "dlq_sampler": {_CLASSES: "DlqSampler", "dead_letters.dlq_monitor": "DEAD_LETTERS_HANDLER"},
    "domain_table": {"shared.tables": "DomainTable"},
    "event_rule": {"shared.event_rule": "EVENTS_SERVICE EventRule let_rules_encrypt"},
    "extended_client": {"pipeline.extended_client": "ExtendedClientBucket ForeignMessages"},
    "fifo_throughput": {
        _THROUGHPUT: (
            "CALLS_PER_SECOND Ceiling FifoThroughput HEADING HIGH_THROUGHPUT_MESSAGES "
            "HIGH_THROUGHPUT_MESSAGES_ELSEWHERE STANDARD_FIFO_MESSAGES backlog groups_for"
        )
    },
    "handler_tables": {"shared.tables": "TableAction grant_table"},
    "imported_payload_bucket": {_CLASSES: "ImportedPayloadBucket"},
    "inbox_table": {"pipeline.inbox_table": "InboxTable"},
    "ingest_alarms": {},
    "ingest_bucket": {},
    "ingest_filters": {"ingest.filters": "ALL_KEYS KeyFilter check_filters encoded key_patterns overlapping"},
    "ingest_reconciler": {},
    "ingest_route": {},
    "ingest_settings": {},
    "ingest_source": {"ingest.notifications": "DETAIL_TYPES EVENTS event_pattern"},
    "kept_table": {_COPIES: "add_open_index grant_actions make_table text"},
    "ledger_table": {"ingest.ledger_table": "LedgerTable"},
    "message_queue": {"pipeline.message_queue": "FifoOptions MessageQueue PoisonPolicy VISIBILITY_FACTOR"},
    "outbox_table": {"outbox.outbox_table": "OutboxTable"},
    "payload_bucket": {"pipeline.payload_bucket": "PayloadBucket REQUEST_METRICS_ID"},
    "payload_holder": {"pipeline.payload_bucket": "check_names payload_prefixes", _COPIES: "PayloadHolder"},
    "payload_lifecycle": {_COPIES: "check_rules shorter_than"},
    "pipeline_alarms": {"monitoring.pipeline_alarms": "PipelineAlarms"},
    "pipeline_dashboard": {"monitoring.dashboard": "PipelineDashboard"},
    "pipeline_parts": {
        "pipeline.parts": "PipelineBucket PipelineInbox PipelineQueue",
        _COPIES: "IngestLedger WritableTable",
    },
    "pipeline_settings": {},
    "pointer_life": {
        "pipeline.retained_for_queues": "PlannedQueue RetentionTerms retention_of",
        "shared.tokens": "lazy_number lazy_text",
        _COPIES: "KeepsForPointers",
    },
    "producer_function": {"pipeline.producer_function": "PRODUCER_HANDLER ProducerFunction PublishesTo"},
    "retention": {
        "pipeline.retention_plan": "ARCHIVE_ROUNDING_SECONDS RetentionPlan Term longest",
        "shared.durations": "DAY EVENTBRIDGE_DELIVERY_SECONDS HOUR MINUTE format_seconds",
        _COPIES: "SNS_DELIVERY_SECONDS",
    },
    "s3_ingest": {"ingest.s3_ingest": "INGEST_HANDLER S3Ingest"},
    "service_access": {"shared.service_access": "AWS_MANAGED_SQS_KEY let_service_encrypt let_service_send"},
    "service_dashboard": {"monitoring.dashboard": "ServiceDashboard"},
    "sizing": {"pipeline.sizing": "COMFORTABLE_MEMORY_MIB Sizing"},
    "upload_api": {"pipeline.upload_api": "PATHS UPLOADS_HANDLER UploadApi"},
    "validation": {
        "shared.validation": "InvalidSettingsError Mistake describe validate_at_synth",
        "shared.tokens": "known known_bytes known_seconds",
        _COPIES: "Mistakes",
    },
}
"""The 0.1 modules that no longer exist, in the same format as `MOVED_NAMES`.

Names used only by constructs with functions, alarms, or dashboards are left out on purpose. A copy of such a construct
would have the permissions and metric names from 0.1, which don't work with the current functions.
"""

COPY_AGAIN: Final = "use the constructs of claim_check_cdk, or copy the construct again from this version"

REPLACEMENTS: Final = {
    "DlqArchive": "use DlqMonitor(archive=ArchiveOptions(…)) with the same id, which keeps all resources",
    "DlqSampler": "use DlqMonitor; that replaces its log group and its queue of undelivered runs",
    "ImportedPayloadBucket": "use PayloadBucket(bucket=…)",
    _COPIES: COPY_AGAIN,
    _THROUGHPUT: "compute min(limit of the queue, groups / seconds for one message) yourself",
}
"""The advice to show when a shim is imported, keyed by the shim's name or else by its module."""

# --- Members --------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Member:
    """A deprecated attribute or method. If it has neither ``attribute`` nor ``shim``, it was removed.

    Attributes:
        advice: What to use instead, for the warning.
        attribute: The current attribute that has the same value.
        shim: The name of a function in ``shims.members``. That function takes the instance and returns the member.
    """

    advice: str
    attribute: str | None = None
    shim: str | None = None


def _renamed(attribute: str) -> Member:
    return Member(f"use .{attribute}", attribute=attribute)


_SUM: Final = "remove it: the retention of the queue and that of its DLQ are always added"

MEMBERS: Final[Mapping[str, Mapping[str, Member]]] = {
    "ingest.filters:KeyFilter": {"matches": Member("compare the key with .prefix and .suffix", shim="matches")},
    "ingest.s3_ingest:S3Ingest": {
        "route": Member("use .forwarder and .undelivered", shim="route"),
        "source_bucket": Member("use .bucket", shim="source_bucket"),
    },
    "monitoring.dashboard:ServiceDashboard": {"body": Member("use .dashboard.dashboard_body", shim="body")},
    "outbox.outbox:Outbox": {"alarm_set": Member("use .alarms and .service", shim="AlarmSetOfOutbox")},
    "pipeline.extended_client:ForeignMessages": {
        "environment": Member("use ConsumerSettings.to_environment(foreign=….settings())", shim="environment")
    },
    "pipeline.message_queue:MessageQueue": {
        "metric_dead_letters": Member(
            "use .dead_letter_queue.metric_approximate_number_of_messages_visible()", shim="metric_dead_letters"
        ),
        "metric_in_flight": Member(
            "use .queue.metric_approximate_number_of_messages_not_visible()", shim="metric_in_flight"
        ),
        "metric_oldest_message_age": Member(
            "use .queue.metric_approximate_age_of_oldest_message()", shim="metric_oldest_message_age"
        ),
        "metric_visible": Member("use .queue.metric_approximate_number_of_messages_visible()", shim="metric_visible"),
    },
    "pipeline.retained_for_queues:RetentionTerms": {"dead_letters_by_receive_count_only": Member(_SUM, shim="never")},
    "pipeline.retention_plan:RetentionPlan": {
        "life": _renamed("pass_seconds"),
        "lives": _renamed("passes"),
        "one_clock": Member(_SUM, shim="never"),
    },
    "reconciler:Reconciler": {
        "reconciler": Member("use .function", shim="function_construct"),
        "rule": _renamed("schedule"),
    },
    "shared.bundling:Bundle": {
        "compiled_with": Member("use .has_byte_code"),
        "platform": Member("use the architecture of the function, for which the asset is built"),
    },
    "shared.event_rule:ScheduledFunction": {"rule": _renamed("schedule")},
    "shared.validation:Mistake": {"way_out": _renamed("fix")},
}
"""The deprecated members, keyed by the class that had them."""

ALARM_IDS: Final[Mapping[str, str]] = {
    "ArchiveSilent": "ArchiveNotRunning",
    "DeadLetterLife": "DeadLetterRetention",
    "OutboxParked": "OutboxFailed",
    "OutboxUndelivered": "UndeliveredRuns",
    "PayloadLife": "PayloadRetention",
    "ReconcilerFailures": "ReconcilerUndeliveredRuns",
}
