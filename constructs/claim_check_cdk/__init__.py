"""CDK constructs for the claim-check pattern on Amazon SQS and Amazon S3.

Start with `ClaimCheckPipeline`, which creates everything that one handler needs. The other constructs extend a
pipeline, or work on their own in any stack.

Settings that must agree are computed from each other. For example, a payload must outlive every message that refers to
it: `retention_plan` has that formula, and `queues.retained_for_queues` applies it. Grants come from the construct that
owns the resource. A construct builds, refuses contradictory arguments, and records what it is (`base.records`). At
synthesis, `rules` checks those records against the final templates.
"""

from claim_check_cdk.base.validation import InvalidSettingsError, Mistake
from claim_check_cdk.buckets.buckets import AccessLogBucket
from claim_check_cdk.buckets.buckets import make_bucket as make_bucket  # public, but `__all__` lists only classes
from claim_check_cdk.buckets.extended_client import ExtendedClientBucket, ForeignMessages
from claim_check_cdk.buckets.payload_bucket import PayloadBucket
from claim_check_cdk.extensions.dashboard import PipelineDashboard, ServiceDashboard
from claim_check_cdk.extensions.ledger_table import LedgerTable
from claim_check_cdk.extensions.outbox import Outbox
from claim_check_cdk.extensions.outbox_table import OutboxTable
from claim_check_cdk.extensions.postgres_migration import PostgresMigration
from claim_check_cdk.extensions.reconciler import Reconciler
from claim_check_cdk.extensions.s3_ingest import S3Ingest
from claim_check_cdk.extensions.upload_api import UploadApi
from claim_check_cdk.extensions.webhook_delivery import WebhookDelivery
from claim_check_cdk.functions.claim_check_function import ClaimCheckFunction
from claim_check_cdk.functions.library_layer import LibraryLayer
from claim_check_cdk.functions.python_runtime import PYTHON_RUNTIME as PYTHON_RUNTIME  # public, like `make_bucket`
from claim_check_cdk.functions.sizing import Sizing
from claim_check_cdk.monitoring.alarm_topic import AlarmTopic
from claim_check_cdk.monitoring.pipeline_alarms import PipelineAlarms
from claim_check_cdk.pipeline.claim_check_pipeline import ClaimCheckPipeline
from claim_check_cdk.pipeline.dlq_monitor import ArchiveOptions, DlqMonitor
from claim_check_cdk.pipeline.producer_function import ProducerFunction
from claim_check_cdk.queues.message_queue import FifoOptions, MessageQueue
from claim_check_cdk.queues.retained_for_queues import RetentionTerms
from claim_check_cdk.retention_plan import RetentionPlan
from claim_check_cdk.routes.key_filters import KeyFilter
from claim_check_cdk.rules import pack as _rules
from claim_check_cdk.stores.inbox_table import InboxTable
from claim_check_cdk.stores.postgres_store import PostgresStore
from claim_check_cdk.stores.tables import DomainTable

_rules.turn_on()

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
    "LibraryLayer",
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
