"""Calculates the average requests, write units, and bytes that AWS bills for each message of a workload."""

import math
from typing import Final

from claim_check.dynamodb.message_compression import WRITE_UNIT_BYTES
from claim_check.inbox import KEPT_MESSAGE_BYTES
from claim_check.spec.limits import (
    DEFAULT_MULTIPART_THRESHOLD_BYTES,
    SQS_BILLING_CHUNK_BYTES,
    SQS_MAX_BATCH_ENTRIES,
    part_bytes,
)
from claim_check_ops.plan import assumptions as assumed
lazy from claim_check_ops.plan.workload import Workload

_CALLS_AFTER_RECEIVE: Final = 2
"""For each batch, the consumer shortens the visibility timeout, and Lambda deletes the messages."""

# --- The producer ---------------------------------------------------------------------------------------------------


def puts(work: Workload) -> float:
    size = math.ceil(work.object_bytes)
    if size <= DEFAULT_MULTIPART_THRESHOLD_BYTES:
        return work.in_s3
    return work.in_s3 * (2 + math.ceil(size / part_bytes(size)))


def sends(work: Workload) -> float:
    return _billed_requests(work, work.publish_batch)


# --- A DynamoDB outbox ----------------------------------------------------------------------------------------------


def outbox_row_bytes(work: Workload) -> float:
    """Return the average size of an unsent row."""
    return sum(share * size for share, size in _outbox_rows(work))


def outbox_row_units(work: Workload) -> float:
    """Return the average write units for one write of an unsent row."""
    return sum(share * math.ceil(size / WRITE_UNIT_BYTES) for share, size in _outbox_rows(work))


def _outbox_rows(work: Workload) -> list[tuple[float, float]]:
    """Return the share and the size of the rows that have an inline payload, and of those that have a claim."""
    return [
        (work.inline, assumed.OUTBOX_ROW_BYTES + work.inline_bytes * assumed.JSON_ESCAPING),
        (work.in_s3, assumed.OUTBOX_ROW_BYTES + assumed.OUTBOX_CLAIM_BYTES),
    ]


def delayed_writes(work: Workload) -> float:
    """Return the write units per delayed event, including those for the outbox's index."""
    if work.groups:
        return assumed.DELAYED_FIFO_ROW_WRITES * outbox_row_units(work) + assumed.OUTBOX_GROUP_WRITES
    return assumed.DELAYED_ROW_WRITES * outbox_row_units(work)


# --- Each consumer --------------------------------------------------------------------------------------------------


def gets(work: Workload) -> float:
    """Return the S3 GET requests per message. A function of the default size doesn't read in ranges."""
    return work.in_s3


def queue_requests(work: Workload) -> float:
    in_one_call = min(work.batch, SQS_MAX_BATCH_ENTRIES)
    return _billed_requests(work, in_one_call) + _CALLS_AFTER_RECEIVE / in_one_call


def row_writes(work: Workload) -> float:
    """Return the write units per message for the inbox row alone."""
    further_units = math.ceil(_inline_row_bytes(work) / WRITE_UNIT_BYTES) - 1
    return assumed.ROW_WRITES + work.inline * 2 * further_units  # a transaction counts twice


def writes(work: Workload) -> float:
    """Return the write units per message for the inbox row, its index entry, and the handler's row."""
    index_writes = assumed.INDEX_WRITES if work.rate < assumed.STEADY_RATE else 0
    return row_writes(work) + index_writes + assumed.HANDLER_WRITES


def row_bytes(work: Workload) -> float:
    claim_row = assumed.CLAIM_ROW_BYTES + (assumed.KEPT_ENVELOPE_BYTES if work.keep_messages else 0)
    return work.in_s3 * claim_row + work.inline * _inline_row_bytes(work)


def traces(work: Workload) -> float:
    if not work.tracing:
        return 0
    invocations = work.rate / work.batch
    return (min(1, invocations) + assumed.TRACED_SHARE * max(0, invocations - 1)) / work.rate


def _billed_requests(work: Workload, messages: float) -> float:
    """Return the billed requests per message for a batch of this size. Each 64 KiB of a call counts as one request."""
    return math.ceil(messages * work.message_bytes / SQS_BILLING_CHUNK_BYTES) / messages


def compressed_kept_bytes(work: Workload) -> float | None:
    """Return the compressed size of an inline message's copy, or None if its row already fits one write unit."""
    if assumed.INLINE_ROW_BYTES + _plain_kept_bytes(work) <= WRITE_UNIT_BYTES:
        return None
    return assumed.COMPRESSED_KEPT_BYTES + work.inline_bytes * assumed.COMPRESSED_KEPT_SHARE


def _plain_kept_bytes(work: Workload) -> float:
    message = assumed.KEPT_ENVELOPE_BYTES + work.inline_bytes * assumed.JSON_ESCAPING
    return message if work.keep_messages and message <= KEPT_MESSAGE_BYTES else 0


def _inline_row_bytes(work: Workload) -> float:
    return assumed.INLINE_ROW_BYTES + (compressed_kept_bytes(work) or _plain_kept_bytes(work))
