"""CDK constructs for the claim-check pattern on Amazon SQS and Amazon S3.

Start with `ClaimCheckPipeline`, which creates everything that one handler needs. The other constructs add to a
pipeline, or work on their own in any stack. `RetentionPlan` and `Sizing` are plain calculations: how long payloads must
be kept, and how much memory and temporary storage a function needs.
"""

from claim_check_cdk._compat import hooks as _hooks
from claim_check_cdk.dead_letters.dlq_monitor import ArchiveOptions, DlqMonitor
from claim_check_cdk.ingest.filters import KeyFilter
from claim_check_cdk.ingest.ledger_table import LedgerTable
from claim_check_cdk.ingest.s3_ingest import S3Ingest
from claim_check_cdk.monitoring.alarm_topic import AlarmTopic
from claim_check_cdk.monitoring.dashboard import PipelineDashboard, ServiceDashboard
from claim_check_cdk.monitoring.pipeline_alarms import PipelineAlarms
from claim_check_cdk.outbox.outbox import Outbox
from claim_check_cdk.outbox.outbox_table import OutboxTable
from claim_check_cdk.pipeline.claim_check_pipeline import ClaimCheckPipeline
from claim_check_cdk.pipeline.extended_client import ExtendedClientBucket, ForeignMessages
from claim_check_cdk.pipeline.inbox_table import InboxTable
from claim_check_cdk.pipeline.message_queue import FifoOptions, MessageQueue
from claim_check_cdk.pipeline.payload_bucket import PayloadBucket
from claim_check_cdk.pipeline.producer_function import ProducerFunction
from claim_check_cdk.pipeline.retained_for_queues import RetentionTerms
from claim_check_cdk.pipeline.retention_plan import RetentionPlan
from claim_check_cdk.pipeline.sizing import Sizing
from claim_check_cdk.pipeline.upload_api import UploadApi
from claim_check_cdk.pipeline.webhook_delivery import WebhookDelivery
from claim_check_cdk.postgres_migration import PostgresMigration
from claim_check_cdk.reconciler import Reconciler
from claim_check_cdk.shared.buckets import AccessLogBucket
from claim_check_cdk.shared.claim_check_function import ClaimCheckFunction
from claim_check_cdk.shared.postgres_store import PostgresStore
from claim_check_cdk.shared.tables import DomainTable
from claim_check_cdk.shared.validation import InvalidSettingsError, Mistake

__all__ = [
    "AccessLogBucket",
    "AlarmTopic",
    "ArchiveOptions",
    "ClaimCheckFunction",
    "ClaimCheckPipeline",
    "DlqMonitor",
    "DomainTable",
    "ExtendedClientBucket",
    "FifoOptions",
    "ForeignMessages",
    "InboxTable",
    "InvalidSettingsError",
    "KeyFilter",
    "LedgerTable",
    "MessageQueue",
    "Mistake",
    "Outbox",
    "OutboxTable",
    "PayloadBucket",
    "PipelineAlarms",
    "PipelineDashboard",
    "PostgresMigration",
    "PostgresStore",
    "ProducerFunction",
    "Reconciler",
    "RetentionPlan",
    "RetentionTerms",
    "S3Ingest",
    "ServiceDashboard",
    "Sizing",
    "UploadApi",
    "WebhookDelivery",
]

_hooks.install()
