"""The small 0.1 classes that only held constructor arguments, and the 0.1 environment variable names."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from claim_check.limits import DAY_SECONDS
from claim_check.messages.delivery import MessageQueue
from claim_check.object_keys import PAYLOAD_PREFIX
from claim_check.settings import PayloadAccess, SequencerPad


class Environment(dict[str, str]):
    """Environment variables by name, which code for release 0.1 passes to ``ForeignMessages.from_environment``."""


@dataclass(frozen=True, kw_only=True)
class IngestRules:
    """The ``rules`` argument of a 0.1 ingester."""

    bucket: str
    tombstone_seconds: int
    pad: SequencerPad
    max_object_bytes: int
    access: PayloadAccess = "stream"


@dataclass(frozen=True)
class ParkingLot:
    """The ``parking`` argument of a 0.1 ingester, which names its dead-letter queue."""

    queue: MessageQueue
    dlq_url: str


@dataclass(frozen=True, kw_only=True)
class PayloadBudget:
    """Memory and disk limits for payloads. Code for release 0.1 passes an instance to the `Permits` constructor."""

    access: PayloadAccess
    memory_bytes: int
    temp_bytes: int
    expansion: float = 1.0


@dataclass(frozen=True)
class Permits:
    """Holds the limits on how much memory and disk space an ingester can use for payloads.

    Code written for release 0.1 passes an instance to an ingester, as the ``permits`` argument.
    """

    budget: PayloadBudget


@dataclass(frozen=True, kw_only=True)
class Times:
    """The age thresholds in a `Plan`, in seconds. Only ``grace`` still has an effect."""

    grace: int
    before_send: int
    unconfirmed: int


@dataclass(frozen=True, kw_only=True)
class Plan:
    """The settings of a payload reconciliation in release 0.1, such as which bucket to check and how often.

    Code for that release passes a `Plan` as the reconciliation's first argument.
    """

    name: str
    bucket: str
    times: Times
    prefix: str = PAYLOAD_PREFIX
    delete: bool = False
    rate: float = 10
    looks: int = 10_000
    every_seconds: int = DAY_SECONDS


@dataclass(frozen=True)
class InboxSource:
    """An inbox reader and its consumer names. Code for release 0.1 passes these to a reconciliation as ``inboxes``."""

    reader: object
    consumers: tuple[str, ...]


@dataclass(frozen=True)
class OutboxSource:
    """An outbox table and its destinations. Code for release 0.1 passes these to a reconciliation as ``outboxes``."""

    table: object
    destinations: tuple[str, ...]


class Setting:
    """The environment variable names of release 0.1, which the settings classes still read."""

    BUCKET: Final = "CLAIM_CHECK_BUCKET"
    QUEUE_URL: Final = "CLAIM_CHECK_QUEUE_URL"
    DLQ_URL: Final = "CLAIM_CHECK_DLQ_URL"
    INBOX_TABLE: Final = "CLAIM_CHECK_INBOX_TABLE"
    CONSUMER: Final = "CLAIM_CHECK_CONSUMER"
    HANDLER: Final = "CLAIM_CHECK_HANDLER"
    INBOX_TTL: Final = "CLAIM_CHECK_INBOX_TTL_SECONDS"
    BEFORE_SEND: Final = "CLAIM_CHECK_BEFORE_SEND_SECONDS"
    INLINE: Final = "CLAIM_CHECK_INLINE"
    INLINE_LIMIT: Final = "CLAIM_CHECK_INLINE_LIMIT_BYTES"
    MAX_MESSAGE: Final = "CLAIM_CHECK_MAX_MESSAGE_BYTES"
    MAX_PAYLOAD: Final = "CLAIM_CHECK_MAX_PAYLOAD_BYTES"
    MULTIPART_THRESHOLD: Final = "CLAIM_CHECK_MULTIPART_THRESHOLD_BYTES"
    WIRE_FORMAT: Final = "CLAIM_CHECK_WIRE_FORMAT"
    FAIR_QUEUES: Final = "CLAIM_CHECK_FAIR_QUEUES"
    CONTENT_TYPES: Final = "CLAIM_CHECK_CONTENT_TYPES"
    EVENT_TYPES: Final = "CLAIM_CHECK_EVENT_TYPES"
    FOREIGN_TENANT: Final = "CLAIM_CHECK_FOREIGN_TENANT"
    FOREIGN_EVENT_TYPE: Final = "CLAIM_CHECK_FOREIGN_EVENT_TYPE"
    FOREIGN_BUCKETS: Final = "CLAIM_CHECK_FOREIGN_BUCKETS"
    FOREIGN_CONTENT_TYPE: Final = "CLAIM_CHECK_FOREIGN_CONTENT_TYPE"
    FOREIGN_PLAIN_BODIES: Final = "CLAIM_CHECK_FOREIGN_PLAIN_BODIES"
    ALLOW_UNVERIFIED: Final = "CLAIM_CHECK_ALLOW_UNVERIFIED"
    UPLOAD_GRANT: Final = "CLAIM_CHECK_UPLOAD_GRANT_SECONDS"
    UPLOAD_CONFIRM: Final = "CLAIM_CHECK_UPLOAD_CONFIRM_SECONDS"
    UPLOAD_TENANT_CLAIM: Final = "CLAIM_CHECK_UPLOAD_TENANT_CLAIM"
    PAYLOAD_ACCESS: Final = "CLAIM_CHECK_PAYLOAD_ACCESS"
    MEMORY_BUDGET: Final = "CLAIM_CHECK_MEMORY_BUDGET_BYTES"
    TEMP_BUDGET: Final = "CLAIM_CHECK_TEMP_BUDGET_BYTES"
    EXPANSION: Final = "CLAIM_CHECK_EXPANSION"
    CONCURRENCY: Final = "CLAIM_CHECK_CONCURRENCY"
    MAX_ATTEMPTS: Final = "CLAIM_CHECK_MAX_ATTEMPTS"
    VISIBILITY: Final = "CLAIM_CHECK_VISIBILITY_SECONDS"
    TRACING: Final = "CLAIM_CHECK_TRACING"
    RECONCILER: Final = "CLAIM_CHECK_RECONCILER"
    RECONCILER_TABLE: Final = "CLAIM_CHECK_RECONCILER_TABLE"
    RECONCILER_INBOXES: Final = "CLAIM_CHECK_RECONCILER_INBOXES"
    RECONCILER_OUTBOXES: Final = "CLAIM_CHECK_RECONCILER_OUTBOXES"
    RECONCILER_PREFIX: Final = "CLAIM_CHECK_RECONCILER_PREFIX"
    RECONCILER_GRACE: Final = "CLAIM_CHECK_RECONCILER_GRACE_SECONDS"
    RECONCILER_UNCONFIRMED: Final = "CLAIM_CHECK_RECONCILER_UNCONFIRMED_SECONDS"
    RECONCILER_DELETE: Final = "CLAIM_CHECK_RECONCILER_DELETE"
    RECONCILER_RATE: Final = "CLAIM_CHECK_RECONCILER_RATE"
    RECONCILER_LOOKS: Final = "CLAIM_CHECK_RECONCILER_LOOKS"
    RECONCILER_EVERY: Final = "CLAIM_CHECK_RECONCILER_EVERY_SECONDS"
    OUTBOX: Final = "CLAIM_CHECK_OUTBOX"
    OUTBOX_TABLE: Final = "CLAIM_CHECK_OUTBOX_TABLE"
    OUTBOX_TTL: Final = "CLAIM_CHECK_OUTBOX_TTL_SECONDS"
    OUTBOX_BEFORE_SEND: Final = "CLAIM_CHECK_OUTBOX_BEFORE_SEND_SECONDS"
    OUTBOX_ATTEMPTS: Final = "CLAIM_CHECK_OUTBOX_ATTEMPTS"
    OUTBOX_DESTINATION: Final = "CLAIM_CHECK_OUTBOX_DESTINATION_"
    PIPELINE: Final = "CLAIM_CHECK_PIPELINE"
    ARCHIVE_BUCKET: Final = "CLAIM_CHECK_ARCHIVE_BUCKET"
    ARCHIVE_AFTER: Final = "CLAIM_CHECK_ARCHIVE_AFTER_SECONDS"
    STUCK_AFTER: Final = "CLAIM_CHECK_STUCK_AFTER_SECONDS"
    INGEST: Final = "CLAIM_CHECK_INGEST"
    INGEST_BUCKET: Final = "CLAIM_CHECK_INGEST_BUCKET"
    INGEST_QUEUE_URL: Final = "CLAIM_CHECK_INGEST_QUEUE_URL"
    INGEST_PUT: Final = "CLAIM_CHECK_INGEST_PUT"
    INGEST_DELETE: Final = "CLAIM_CHECK_INGEST_DELETE"
    INGEST_FILTERS: Final = "CLAIM_CHECK_INGEST_FILTERS"
    LEDGER_TABLE: Final = "CLAIM_CHECK_LEDGER_TABLE"
    LEDGER_TTL: Final = "CLAIM_CHECK_LEDGER_TTL_SECONDS"
    LEDGER_PAD: Final = "CLAIM_CHECK_LEDGER_PAD"
    INGEST_GRACE: Final = "CLAIM_CHECK_INGEST_GRACE_SECONDS"
    INGEST_RECONCILE_RATE: Final = "CLAIM_CHECK_INGEST_RECONCILE_RATE"
    INGEST_RECONCILE_EVERY: Final = "CLAIM_CHECK_INGEST_RECONCILE_EVERY_SECONDS"
