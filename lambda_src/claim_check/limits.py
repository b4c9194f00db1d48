"""Limits of AWS services, and the library's own limits and defaults.

Sizes are bytes and times are seconds, unless a name says otherwise.
"""

from __future__ import annotations

from typing import Final

KIB: Final = 1024

MIB: Final = 1024 * KIB

GIB: Final = 1024 * MIB

DAY_SECONDS: Final = 86_400

SQS_MAX_MESSAGE_BYTES: Final = 1 * MIB
"""Largest message and largest batch of SQS (since 2025-08-04): body plus attribute names, types and values."""

SQS_BILLING_CHUNK_BYTES: Final = 64 * KIB
"""SQS bills every started 64 KiB of an action's payload."""

SQS_MAX_BATCH_ENTRIES: Final = 10

SQS_MAX_ATTRIBUTES: Final = 10

SQS_LONG_POLL_SECONDS: Final = 20
"""Longest that a receive waits for messages."""

SQS_MAX_VISIBILITY_SECONDS: Final = 12 * 3600
"""Longest time a message may be hidden, counted in total from its receive."""

SQS_MAX_IN_FLIGHT: Final = 120_000
"""Received and not yet deleted messages of a queue, standard or FIFO."""

SQS_MAX_RETENTION_SECONDS: Final = 14 * 86_400

SQS_MAX_QUEUE_NAME_LENGTH: Final = 80

SQS_MAX_RECEIVE_COUNT: Final = 1000
"""Highest maxReceiveCount of a redrive policy."""

S3_MAX_SINGLE_PUT_BYTES: Final = 5 * GIB

S3_MAX_PARTS: Final = 10_000

S3_MIN_PART_BYTES: Final = 5 * MIB
"""Smallest part of a multipart upload, but for its last one."""

S3_MAX_PART_BYTES: Final = 5 * GIB

S3_MAX_OBJECT_BYTES: Final = S3_MAX_PARTS * S3_MAX_PART_BYTES
"""Largest object of S3, 48.8 TiB: what so many parts of that size hold."""

LAMBDA_MAX_REQUEST_BYTES: Final = 6 * MIB
"""Largest synchronous invocation request and response of Lambda."""

LAMBDA_MAX_CODE_BYTES: Final = 250 * MIB
"""Unzipped size of a function's code, with its layers."""

LAMBDA_MAX_ENV_BYTES: Final = 4 * KIB
"""Names and values of all environment variables of a function."""

LAMBDA_NEW_ACCOUNT_MEMORY_MIB: Final = 3008
"""Most memory of a function in a new account, until AWS raises its quotas."""

LAMBDA_MAX_MEMORY_MIB: Final = 10_240

LAMBDA_MIN_TEMP_MIB: Final = 512

LAMBDA_MAX_TEMP_MIB: Final = 10_240

S3_NOTIFICATIONS_PER_BUCKET: Final = 100
"""Entries in the notification configuration of a bucket."""

EVENTBRIDGE_PATTERN_CHARACTERS: Final = 2048
"""Default quota for the size of a rule's event pattern."""

EVENTBRIDGE_MAX_WILDCARD_RULES: Final = 30
"""Rules on one event bus whose patterns have wildcards."""

IAM_MAX_ROLE_POLICY_CHARACTERS: Final = 10_240
"""All inline policies of a role, without white space."""

IAM_MAX_MANAGED_POLICY_CHARACTERS: Final = 6144

DYNAMODB_MAX_ITEM_BYTES: Final = 400 * KIB
"""Largest item: UTF-8 bytes of its names and values."""

TRANSACTION_MAX_ITEMS: Final = 100
"""Items in one TransactWriteItems; one of them is always the inbox row."""

TRANSACTION_MAX_BYTES: Final = 4_000_000

DEFAULT_INLINE_LIMIT_BYTES: Final = SQS_BILLING_CHUNK_BYTES
"""A whole message up to this size travels inline when it may: one SQS billing chunk."""

DEFAULT_RESERVE_BYTES: Final = 512
"""Room left in every message for the attributes that a tracer adds after us."""

USER_ATTRIBUTES_MAX: Final = 5
"""Message attributes a caller may set: ten of SQS, less two of ours, two of a trace, and the reason in a DLQ."""

MAX_COMPRESSED_SHARE: Final = 0.9
"""A payload that keeps more of its size is stored as it is: it is not worth the time of its readers."""

DEFAULT_MAX_ATTEMPTS: Final = 5

DEFAULT_MAX_PAYLOAD_BYTES: Final = 512 * MIB

DEFAULT_MULTIPART_THRESHOLD_BYTES: Final = 64 * MIB
"""Payloads above this size are uploaded in parts, side by side; what fails is repeated by the part."""

DEFAULT_PART_BYTES: Final = 16 * MIB

UPLOAD_GRANT_SECONDS: Final = 900
"""How long after its grant a direct upload may begin."""

UPLOAD_GRANT_MAX_SECONDS: Final = 3600
"""Longest grant. It ends with the credentials of the function that signed it; AWS does not say how long they last."""

UNCONFIRMED_SECONDS: Final = 7 * 86_400
"""Retention of a direct upload that was never confirmed."""

UPLOAD_CONFIRM_MARGIN_SECONDS: Final = 3600
"""No direct upload is confirmed in this last part of its retention, since S3 may delete it at any time then."""

UPLOAD_CONFIRM_SECONDS: Final = UNCONFIRMED_SECONDS - UPLOAD_CONFIRM_MARGIN_SECONDS
"""How old a direct upload may be when it is confirmed."""

DEFAULT_STUCK_SECONDS: Final = 3600
"""How long ago a lease ended, or an attempt failed, for the inbox's row to count as stuck by default."""

START_SECONDS: Final = 1
"""A message is not started with less time left than this."""

STOP_SECONDS: Final = 1
"""Time kept at the end of an invocation for recording failures and answering."""

LEASE_SLACK_SECONDS: Final = 5
"""A lease outlives the invocation that took it by this much, so that clocks may differ a little."""

WORKER_RECEIVED_SECONDS: Final = 20
"""How long a worker's receive hides a message, until its first heartbeat."""

WORKER_VISIBILITY_SECONDS: Final = 60
"""How long a message stays hidden, and its lease lasts, after its worker outside Lambda crashed."""

WORKER_GRACE_SECONDS: Final = 5.0
"""How long running handlers may continue after a stop by default, so that the whole stop fits into Docker's 10 s."""


def part_bytes(content_length: int, *, at_least: int = DEFAULT_PART_BYTES) -> int:
    """Size of the parts of a multipart upload, bytes; where S3's 10,000 parts would not suffice, more, in whole MiB."""
    if content_length <= at_least * S3_MAX_PARTS:
        return at_least
    return -(-content_length // (S3_MAX_PARTS * MIB)) * MIB


OUTBOX_GROUP_MAX_PENDING: Final = 2000
"""Unsent rows of one FIFO group: their names fit into one DynamoDB item, the longest ones too."""

OUTBOX_MAX_INLINE_BYTES: Final = 256 * KIB
"""Largest message that an outbox row holds with its payload inside: an item of DynamoDB has up to 400 KB."""

DEFAULT_OUTBOX_SECONDS: Final = 86_400
"""How old a row may be when it is sent; an older one is marked as failed."""

DEFAULT_OUTBOX_ATTEMPTS: Final = 10
"""Rejections by the destination after which a row is marked as failed."""

LEDGER_TTL_SECONDS: Final = 45 * DAY_SECONDS
"""Retention of a tombstone where none is computed: two queues' longest retention, a redrive, and a margin."""

INGEST_GRACE_SECONDS: Final = 900
"""A reconciliation skips younger objects: their notifications may not have arrived yet."""

INGEST_RECONCILE_RATE: Final = 200
"""Synthetic events that a reconciliation queues, a second."""

RECONCILE_GRACE_SECONDS: Final = 3 * DAY_SECONDS
"""A reconciliation skips younger payloads by default: a weekend, and three times what sending can take."""

RECONCILE_TICK_SECONDS: Final = 1800
"""How often the function is invoked to start a run that is due, or to continue one."""

STREAM_BYTES_PER_RECORD: Final = 4 * MIB
"""Memory that one streamed payload needs, whatever its size."""

MAX_READ_AHEAD_BYTES: Final = 112 * MIB
"""Most memory for the ranges of a large payload that are downloaded in parallel: more would be faster than SHA-256."""

SMALL_PAYLOAD_BYTES: Final = 1 * MIB
"""A payload up to this size stays in memory: it needs no temporary file, and never waits for other messages."""

MAX_ROW_CHARACTERS: Final = 1 * MIB
"""Longest row of ``rows()``, with its line ends. Without a limit, a file without line ends would be held in memory."""

GZIP_ROWS_BYTES: Final = DEFAULT_MAX_PAYLOAD_BYTES
"""``rows()`` decompresses any gzip file up to this size."""

GZIP_ROWS_RATIO: Final = 100
"""Beyond that size, a gzip file may expand to this multiple of its own size."""

DEFAULT_MEMORY_MIB: Final = 512
"""Memory of a consumer for which none is set."""

FUNCTION_BASE_MEMORY_MIB: Final = 192
"""Memory of the interpreter, the AWS clients and the library before any payload."""

WEBHOOK_DELAYS: Final = (0, 0, 0, 10, 10, 1, 2, 3, 4, 6, 10, 15, 24, 38, 60, *[60] * 35)
"""Seconds before the second and each later attempt at an HTTPS endpoint, as SNS has them: 51 attempts in 38 minutes."""

WEBHOOK_RETRY_AFTER_SECONDS: Final = 1800
"""Longest time until the next attempt that an HTTPS endpoint can ask for."""
