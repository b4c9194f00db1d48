"""Limits of AWS services, and the library's own limits and defaults.

Sizes are in bytes and durations are in seconds, unless a name says otherwise. After you change a default, run
``tests/unit/docs``, which names the pages and docstrings that still state the old value.
"""

from typing import Final

KIB: Final = 1024

MIB: Final = 1024 * KIB

GIB: Final = 1024 * MIB

DAY_SECONDS: Final = 86_400

SQS_MAX_MESSAGE_BYTES: Final = 1 * MIB
"""The maximum size of an SQS message or batch (since 2025-08-04), including attribute names, types, and values."""

SQS_BILLING_CHUNK_BYTES: Final = 64 * KIB
"""SQS bills each 64 KiB of a request's payload, rounded up, as one request."""

SQS_MAX_BATCH_ENTRIES: Final = 10

SQS_MAX_ATTRIBUTES: Final = 10

SQS_LONG_POLL_SECONDS: Final = 20
"""The longest time that a receive request can wait for messages."""

SQS_MAX_VISIBILITY_SECONDS: Final = 12 * 3600
"""The longest total time that a message can stay invisible after it's received."""

SQS_MAX_IN_FLIGHT: Final = 120_000
"""The maximum number of messages that have been received but not deleted, for a standard or FIFO queue."""

SQS_MIN_RETENTION_SECONDS: Final = 60

SQS_MAX_RETENTION_SECONDS: Final = 14 * 86_400

SQS_MAX_RECEIVE_COUNT: Final = 1000
"""The highest ``maxReceiveCount`` that a redrive policy allows."""

S3_MAX_SINGLE_PUT_BYTES: Final = 5 * GIB

S3_MAX_PARTS: Final = 10_000

S3_MIN_PART_BYTES: Final = 5 * MIB
"""The minimum size of each part of a multipart upload, except the last."""

S3_MAX_PART_BYTES: Final = 5 * GIB

S3_MAX_OBJECT_BYTES: Final = S3_MAX_PARTS * S3_MAX_PART_BYTES
"""The maximum size of an S3 object, 48.8 TiB."""

LAMBDA_MAX_REQUEST_BYTES: Final = 6 * MIB
"""The maximum size of the request, and of the response, in a synchronous Lambda invocation."""

LAMBDA_MAX_SECONDS: Final = 30 * 60
"""The maximum timeout of a function (since 2026-11-19), unless it runs on Managed Instances."""

LAMBDA_MAX_BATCH_SIZE: Final = 10_000
"""The most messages from a standard queue in one invocation."""

LAMBDA_MAX_CODE_BYTES: Final = 250 * MIB
"""The maximum unzipped size of a function's code, including its layers."""

LAMBDA_MAX_ENV_BYTES: Final = 4 * KIB
"""The maximum total size of a function's environment variables, counting names and values."""

LAMBDA_NEW_ACCOUNT_MEMORY_MIB: Final = 3008
"""The most memory that a function can have in a new account, until AWS raises the account's quotas."""

LAMBDA_MAX_MEMORY_MIB: Final = 10_240

LAMBDA_MIN_TEMP_MIB: Final = 512

LAMBDA_MAX_TEMP_MIB: Final = 10_240

S3_NOTIFICATIONS_PER_BUCKET: Final = 100
"""The maximum number of entries in a bucket's notification configuration."""

EVENTBRIDGE_PATTERN_CHARACTERS: Final = 2048
"""The default quota for the length of a rule's event pattern."""

EVENTBRIDGE_MAX_WILDCARD_RULES: Final = 30
"""The maximum number of rules with wildcard patterns on one event bus."""

IAM_MAX_ROLE_POLICY_CHARACTERS: Final = 10_240
"""The maximum combined length of a role's inline policies, excluding whitespace."""

IAM_MAX_MANAGED_POLICY_CHARACTERS: Final = 6144

DYNAMODB_MAX_ITEM_BYTES: Final = 400 * KIB
"""The maximum size of an item, counting its attribute names and values in UTF-8."""

TRANSACTION_MAX_ITEMS: Final = 100
"""The maximum number of items in one ``TransactWriteItems`` request. The inbox row always takes one."""

TRANSACTION_MAX_BYTES: Final = 4_000_000

DEFAULT_INLINE_LIMIT_BYTES: Final = 64 * KIB
"""A payload can be sent inline if the whole message fits in this size, which SQS bills as one request."""

DEFAULT_RESERVE_BYTES: Final = 512
"""The space reserved in every message for attributes that a tracer adds later."""

USER_ATTRIBUTES_MAX: Final = 5
"""How many message attributes a caller can set. SQS allows 10: we use 2, tracing 2, and the dead-letter reason 1."""

MAX_COMPRESSED_SHARE: Final = 0.9
"""A payload is stored uncompressed unless it shrinks to this fraction of its size, so readers don't waste time."""

DEFAULT_MAX_ATTEMPTS: Final = 5

DEFAULT_RETRY_SECONDS: Final = 15 * 60
"""The default ``retry_for`` of a pipeline or an ingest."""

DEFAULT_TIMEOUT_SECONDS: Final = 3 * 60
"""The default ``timeout`` of a pipeline or an ingest."""

DEFAULT_RETENTION_SECONDS: Final = 4 * DAY_SECONDS
"""How long a standard queue keeps a message by default. A pipeline's FIFO queue keeps it for as long as SQS allows."""

DEFAULT_PAYLOAD_DAYS: Final = 39
"""What the constructs' `RetentionPlan` comes to for a default pipeline's payloads and inbox rows. It sets nothing."""

COLD_ABOVE_BYTES: Final = 2 * MIB
"""Only larger payloads move to Glacier Instant Retrieval, because S3 charges for each move."""

LEAST_COLD_DAYS: Final = 32
"""They move only if this many days remain until they expire, because S3 charges for at least 90 days in that class."""

DEFAULT_MAX_CONCURRENCY: Final = 10
"""The default limit on a consumer's concurrent invocations."""

LOAD_SECONDS: Final = 2 * 3600
"""How long ``tx.load`` must be able to keep resuming a load before its message reaches ``maxReceiveCount``."""

DEFAULT_MAX_PAYLOAD_BYTES: Final = 512 * MIB

DEFAULT_MULTIPART_THRESHOLD_BYTES: Final = 64 * MIB
"""Larger payloads are uploaded in parallel parts, and each part is retried separately."""

DEFAULT_PART_BYTES: Final = 16 * MIB

UPLOAD_GRANT_SECONDS: Final = 900
"""How long a client has to start a direct upload after it's granted."""

UPLOAD_GRANT_MAX_SECONDS: Final = 3600
"""The maximum lifetime of an upload grant. Grants expire with the signing function's credentials.

AWS doesn't document how long those credentials last.
"""

UNCONFIRMED_SECONDS: Final = 7 * 86_400
"""How long a direct upload is kept if it's never confirmed."""

UPLOAD_CONFIRM_MARGIN_SECONDS: Final = 3600
"""A direct upload can't be confirmed this close to the end of its retention, because S3 may be about to delete it.

S3 doesn't check the ``state=unconfirmed`` tag again when it deletes.
"""

UPLOAD_CONFIRM_SECONDS: Final = UNCONFIRMED_SECONDS - UPLOAD_CONFIRM_MARGIN_SECONDS
"""The maximum age of a direct upload at the time it's confirmed."""

DEFAULT_STUCK_SECONDS: Final = 3600
"""By default, an inbox row counts as stuck this long after its lease expires or an attempt fails."""

START_SECONDS: Final = 1
"""The consumer doesn't start on a message if less than this much time remains."""

STOP_SECONDS: Final = 1
"""The time reserved at the end of an invocation to record failures and return a response."""

LEASE_SLACK_SECONDS: Final = 5
"""A lease outlasts its invocation by this much, to allow for clock skew."""

WORKER_RECEIVED_SECONDS: Final = 20
"""The visibility timeout of a message that a worker has just received, until the first heartbeat extends it."""

WORKER_VISIBILITY_SECONDS: Final = 60
"""How long a message stays invisible and leased after its worker (a consumer outside Lambda) crashes."""

WORKER_GRACE_SECONDS: Final = 5.0
"""The default time for running handlers to finish at shutdown. The whole shutdown must fit in Docker's 10 seconds."""


def part_bytes(content_length: int, *, at_least: int = DEFAULT_PART_BYTES) -> int:
    """Return ``at_least``, or the smallest whole number of MiB that keeps an upload within 10,000 parts."""
    if content_length <= at_least * S3_MAX_PARTS:
        return at_least
    return -(-content_length // (S3_MAX_PARTS * MIB)) * MIB


OUTBOX_GROUP_MAX_PENDING: Final = 2000
"""The maximum number of unsent rows in a FIFO group. This many keys of maximum length fit in one DynamoDB item."""

OUTBOX_MAX_INLINE_BYTES: Final = 256 * KIB
"""The largest message that an outbox row can hold with its payload inline. DynamoDB limits items to 400 KB."""

DEFAULT_OUTBOX_SECONDS: Final = 86_400
"""The maximum age of an outbox row at the time it's sent. Older rows are marked as failed."""

DEFAULT_OUTBOX_ATTEMPTS: Final = 10
"""How many times the destination can reject a message before its outbox row is marked as failed."""

LEDGER_TTL_SECONDS: Final = 45 * DAY_SECONDS
"""The default retention of a tombstone. It covers two queues' maximum retention, a redrive, and a margin."""

INGEST_GRACE_SECONDS: Final = 900
"""Reconciliation skips objects newer than this, because their notifications may not have arrived yet."""

INGEST_RECONCILE_RATE: Final = 200
"""How many synthetic S3 events a reconciliation queues per second."""

RECONCILE_GRACE_SECONDS: Final = 3 * DAY_SECONDS
"""By default, reconciliation skips payloads newer than this. It covers a weekend, and 3 times the longest send."""

RECONCILE_TICK_SECONDS: Final = 1800
"""How often the reconciliation function is invoked, to start a run that's due or continue an unfinished one."""

STREAM_BYTES_PER_RECORD: Final = 4 * MIB
"""The memory needed to stream one payload, regardless of its size."""

MAX_READ_AHEAD_BYTES: Final = 112 * MIB
"""The most memory used to download ranges of a large payload in parallel. SHA-256 couldn't keep up with more."""

SMALL_PAYLOAD_BYTES: Final = 1 * MIB
"""Payloads up to this size stay in memory. They need no temporary file, and normally don't wait for other messages."""

SMALL_PAYLOAD_MEMORY_BYTES: Final = 64 * MIB
"""A small payload counts toward the memory budget only if what's parsed from it may need more than this."""

MAX_ROW_CHARACTERS: Final = 1 * MIB
"""The longest row that ``rows()`` accepts, including line breaks. Without it, a one-line file could fill memory."""

MAX_NUMBER_DIGITS: Final = 4300
"""The most digits that a JSON number for pydantic may need without an exponent. Python limits integers likewise."""

GZIP_ROWS_BYTES: Final = DEFAULT_MAX_PAYLOAD_BYTES
"""``rows()`` accepts any gzip file that decompresses to this size or less."""

GZIP_ROWS_RATIO: Final = 100
"""Above `GZIP_ROWS_BYTES`, a gzip file can decompress to at most this multiple of its compressed size."""

DEFAULT_MEMORY_MIB: Final = 512
"""The default memory size of a consumer function."""

FUNCTION_BASE_MEMORY_MIB: Final = 192
"""The memory that the interpreter, the AWS clients, and the library use before any payload is read."""

MAX_RETRY_DELAY_SECONDS: Final = SQS_MAX_VISIBILITY_SECONDS - 3600
"""The longest retry delay that a handler can request. It leaves an hour, as SQS's limit counts from the receive."""

WEBHOOK_DELAYS: Final = (0, 0, 0, 10, 10, 1, 2, 3, 4, 6, 10, 15, 24, 38, 60, *[60] * 35)
"""The delay in seconds before each webhook retry. This matches SNS: 51 attempts over 38 minutes."""

WEBHOOK_RETRY_AFTER_SECONDS: Final = 1800
"""The longest delay that a webhook endpoint can request with ``Retry-After``."""
