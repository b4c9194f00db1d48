"""Models a pipeline's workload, and how long its function takes to process it."""

from dataclasses import dataclass

from claim_check.spec.limits import (
    COLD_ABOVE_BYTES,
    DAY_SECONDS,
    DEFAULT_INLINE_LIMIT_BYTES,
    DEFAULT_MAX_CONCURRENCY,
    DEFAULT_PAYLOAD_DAYS,
    DEFAULT_RESERVE_BYTES,
    LEAST_COLD_DAYS,
)
from claim_check_ops.plan import assumptions as assumed


def inline_message_bytes(payload: float) -> float:
    return assumed.INLINE_MESSAGE_BYTES + payload * assumed.JSON_ESCAPING


def fits_inline(payload: float) -> bool:
    return inline_message_bytes(payload) + DEFAULT_RESERVE_BYTES <= DEFAULT_INLINE_LIMIT_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The inputs of an estimate.

    ``publish_batch`` is per publish call. With ``full_batches``, Lambda waits for one. ``delay`` is how many seconds
    each event waits in a DynamoDB outbox, or 0 if there's no outbox.
    """

    rate: float
    payload: float
    inline: float
    consumers: int
    seconds: float
    concurrent_records: int
    groups: int | None
    retention_days: int
    batch_size: int
    compression_ratio: float = 1
    keep_messages: bool = True
    tracing: bool = True
    publish_batch: int = 1
    full_batches: bool = False
    delay: float = 0
    cold_storage: bool = True

    @property
    def outbox_days(self) -> int:
        """The days that an outbox adds to the retention: its ``max_delay``, and one for its own ``before_send``."""
        return 1 + int(self.delay // DAY_SECONDS) if self.delay else 0

    @property
    def fifo_days(self) -> int:
        """The days that a FIFO queue adds to each of a message's passes through it."""
        return assumed.FIFO_EXTRA_QUEUE_DAYS if self.groups else 0

    @property
    def default_retention_days(self) -> int:
        days = DEFAULT_PAYLOAD_DAYS if self.consumers == 1 else assumed.TOPIC_RETENTION_DAYS
        return days + assumed.PASSES * self.fifo_days + self.outbox_days

    @property
    def cold_after_days(self) -> int | None:
        """The age at which payloads move to Glacier Instant Retrieval, or None if they stay in S3 Standard."""
        usual = assumed.COLD_AFTER_DAYS if self.consumers == 1 else assumed.TOPIC_COLD_AFTER_DAYS
        day = usual + self.fifo_days + self.outbox_days
        is_large = self.in_s3 and self.object_bytes > COLD_ABOVE_BYTES
        return day if self.cold_storage and is_large and self.retention_days - day >= LEAST_COLD_DAYS else None

    @property
    def in_s3(self) -> float:
        return 1 - self.inline

    @property
    def inline_bytes(self) -> float:
        """The assumed size of an inline payload: the average payload size, or 1 kB if that is too large to inline."""
        return self.payload if fits_inline(self.payload) else assumed.SMALL_PAYLOAD_BYTES

    @property
    def object_bytes(self) -> float:
        return self.payload / self.compression_ratio

    @property
    def message_bytes(self) -> float:
        return self.inline * inline_message_bytes(self.inline_bytes) + self.in_s3 * assumed.CLAIM_MESSAGE_BYTES

    @property
    def batch(self) -> float:
        """The average batch size, from the messages that arrive while all invocations are busy, or Lambda waits."""
        seconds = assumed.MAX_BATCHING_SECONDS if self.full_batches else self.invocation_seconds(1)
        return min(self.batch_size, max(1, self.rate * seconds / DEFAULT_MAX_CONCURRENCY))

    @property
    def download_seconds(self) -> float:
        """The average time to download a message's payload, using the function's full bandwidth."""
        bytes_per_second: float = assumed.AWS["quotas"]["Mbit/s of a Lambda function"] * 1e6 / 8
        return self.in_s3 * self.object_bytes / bytes_per_second

    @property
    def cpu_seconds(self) -> float:
        """The library's CPU time for each message, including decompression."""
        decompressed = self.in_s3 * self.payload if self.compression_ratio > 1 else 0
        return assumed.CPU_SECONDS + decompressed / assumed.DECOMPRESSED_BYTES_PER_SECOND

    def side_by_side(self, messages: float) -> float:
        """Return how many messages an invocation processes concurrently, given its batch size."""
        return min(messages, self.concurrent_records, self.groups or messages)

    def invocation_seconds(self, messages: float) -> float:
        """Return how long an invocation takes for a batch of this size. Its messages share the network and CPU."""
        handling = self.seconds * messages / self.side_by_side(messages)
        return max(handling, messages * self.download_seconds, messages * self.cpu_seconds)
