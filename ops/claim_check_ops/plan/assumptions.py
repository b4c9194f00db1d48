"""The constants behind the estimates of ``claim-check plan``.

Two tests keep them accurate: `tests/integration/test_plan.py` counts the library's actual requests, and
`tests/infrastructure/pipeline/test_plan_assumptions.py` compares the pipeline defaults with a synthesized template.
"""

import json
from pathlib import Path
from typing import Any, Final

from claim_check.spec.limits import (
    DAY_SECONDS,
    DEFAULT_MEMORY_MIB,
    DEFAULT_RETENTION_SECONDS,
    SQS_MAX_RETENTION_SECONDS,
)

# --- AWS ------------------------------------------------------------------------------------------------------------

AWS: Final[dict[str, Any]] = json.loads(Path(__file__).with_name("prices_and_quotas.json").read_text(encoding="utf-8"))

MONTH_SECONDS: Final = 730 * 3600

EXPIRY_DELAY_DAYS: Final = 0.5
"""The average extra storage time, because S3 rounds an object's expiration up to the next midnight."""

BILLED_COLD_DAYS: Final = 90
"""The least time for which S3 bills an object in Glacier Instant Retrieval."""

ITEM_OVERHEAD_BYTES: Final = 100
"""The overhead that DynamoDB adds to each item's size when it bills storage."""

TRACED_SHARE: Final = 0.05
"""The fraction of invocations that X-Ray samples, in addition to the first one in each second."""

PLATFORM_LOG_BYTES: Final = 550
"""The size of Lambda's own JSON log lines for each invocation. It's an estimate, since the emulator has none."""

IDLE_RECEIVES_PER_SECOND: Final = 5 / 20
"""The rate at which Lambda polls an empty queue, with five concurrent long polls of 20 seconds each."""

MAX_BATCHING_SECONDS: Final = 300
"""The longest that Lambda can wait for a batch to fill."""

# --- Defaults of a pipeline -----------------------------------------------------------------------------------------

MOST_CONCURRENCY: Final = 1000
"""The highest allowed ``max_concurrency``. Going higher requires provisioned pollers."""

ALARM_METRICS: Final = 20
"""The number of metrics that a pipeline's alarms watch."""

TOPIC_RETENTION_DAYS: Final = 113
"""The default retention if SNS delivers the messages. It's longer, because SNS retries for weeks."""

FIFO_EXTRA_QUEUE_DAYS: Final = (SQS_MAX_RETENTION_SECONDS - DEFAULT_RETENTION_SECONDS) // DAY_SECONDS
"""How much longer a FIFO queue keeps its messages by default than a standard queue."""

PASSES: Final = 2
"""How often a message can pass through its queue by default: once, and again after a redrive."""

SHORT_RETENTION_DAYS: Final = 7
"""The retention with one day in the queue, three days in the dead-letter queue, and no redrive rounds."""

SHORT_TOPIC_RETENTION_DAYS: Final = 44
"""The equivalent of `SHORT_RETENTION_DAYS` if SNS delivers the messages."""

COLD_AFTER_DAYS: Final = 6
"""The age at which large payloads move to Glacier Instant Retrieval by default."""

TOPIC_COLD_AFTER_DAYS: Final = 43
"""The equivalent of `COLD_AFTER_DAYS` if SNS delivers the messages."""

# --- What the library does ------------------------------------------------------------------------------------------

_CPU_SHARE: Final = DEFAULT_MEMORY_MIB / 1769
"""The fraction of a vCPU that the function gets. Lambda allocates one full vCPU at 1,769 MiB."""

CPU_SECONDS: Final = 0.004 / _CPU_SHARE
"""The library's CPU time for each message, scaled from the 4 ms that `make bench` measures on a full vCPU."""

DECOMPRESSED_BYTES_PER_SECOND: Final = 300e6 * _CPU_SHARE
"""The speed of decompressing and hashing JSON, scaled from 300 MB per second on a full vCPU."""

ROW_WRITES: Final = 1 + 2
"""The write units for an inbox row of up to 1 KiB: one to take the lease, and two for the transactional commit."""

INDEX_WRITES: Final = 2
"""The write units to add and then remove a row's entry in the index of unfinished rows."""

STEADY_RATE: Final = 1
"""The messages per second from which functions are assumed to stay warm, so that first attempts skip the index."""

HANDLER_WRITES: Final = 2
"""The write units for the one row that the handler writes in the inbox's transaction."""

PUBLISH_LOG_BYTES: Final = 100
"""The average size of a producer's logs and metrics for each message."""

INVOCATION_LOG_BYTES: Final = 390
"""The size of the log line that holds a batch's metrics."""

CLAIM_LOG_BYTES: Final = 190
"""The extra size of that metrics line if the batch has payloads in S3."""

CUSTOM_METRICS: Final = 9
"""The number of custom metrics that the producer and consumer emit when nothing fails."""

DELAYED_ROW_WRITES: Final = 3 + 3 + 2
"""The write units for each KiB of a delayed event's outbox row, which is staged, released, and sent."""

DELAYED_FIFO_ROW_WRITES: Final = 3 + 4 + 3
"""The same for a FIFO queue, where the release and the send are transactions with the group's item."""

OUTBOX_GROUP_WRITES: Final = 2 + 1 + 2 + 1
"""The write units for a FIFO group's item, which gains the row, is leased, loses the row, and is released."""

SWEEP_SECONDS: Final = 60

# --- Sizes of messages and rows, with UUIDs as ids ------------------------------------------------------------------

SMALL_PAYLOAD_BYTES: Final = 1000
"""The assumed size of inline payloads when the average payload is too large to be inline."""

JSON_ESCAPING: Final = 1.15
"""The factor by which JSON grows when it's embedded in a message, where its quotes are escaped."""

INLINE_MESSAGE_BYTES: Final = 430
"""The size of an inline message and its attributes, excluding the payload."""

CLAIM_MESSAGE_BYTES: Final = 700

INLINE_ROW_BYTES: Final = 490
"""The size of a completed inbox row, excluding its copy of the message."""

CLAIM_ROW_BYTES: Final = 680

KEPT_ENVELOPE_BYTES: Final = 170
"""The size of the message copy in an inbox row, excluding any inline payload."""

COMPRESSED_KEPT_BYTES: Final = 220
COMPRESSED_KEPT_SHARE: Final = 0.275
"""A compressed message copy takes `COMPRESSED_KEPT_BYTES` plus this fraction of its inline payload's size."""

OUTBOX_ROW_BYTES: Final = 900
"""The size of an unsent outbox row, excluding its inline payload or its claim."""

OUTBOX_CLAIM_BYTES: Final = 500

SENT_OUTBOX_ROW_BYTES: Final = 550

JSON_COMPRESSION_RATIO: Final = 5
"""The factor by which gzip shrinks a large JSON document."""
