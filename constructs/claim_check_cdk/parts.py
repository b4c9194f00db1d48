"""Protocols for a pipeline's bucket, queue, and inbox.

You can replace any of these parts with your own construct, if the construct implements the matching protocol.
"""

from collections.abc import Collection
from typing import Protocol, runtime_checkable

from aws_cdk import Duration
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs

from claim_check_cdk.queues.retained_for_queues import PlannedQueue, RetentionTerms
from claim_check_cdk.retention_plan import RetentionPlan
from claim_check_cdk.stores.postgres_store import PostgresStore


@runtime_checkable
class PipelineBucket(Protocol):
    """A payload bucket that a pipeline can use, such as `PayloadBucket`."""

    @property
    def bucket(self) -> s3.IBucket:
        """The underlying S3 bucket."""

    @property
    def versioned(self) -> bool:
        """Whether the bucket keeps object versions."""

    def retain_for(self, queue: PlannedQueue, *, terms: RetentionTerms | None = None) -> None:
        """Keep payloads for as long as a message in this queue could refer to them."""

    def grant_put(
        self,
        grantee: iam.IGrantable,
        *,
        event_types: Collection[str] | None = None,
        tenants: Collection[str] | None = None,
    ) -> iam.Grant:
        """Grant permission to write payloads."""

    def grant_upload(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to presign direct uploads for clients, and to confirm those uploads."""

    def grant_read(
        self,
        grantee: iam.IGrantable,
        *,
        event_types: Collection[str] | None = None,
        tenants: Collection[str] | None = None,
    ) -> iam.Grant:
        """Grant permission to read payloads."""


@runtime_checkable
class PipelineQueue(Protocol):
    """The interface that a pipeline needs from its queue and that queue's DLQ. `MessageQueue` implements it."""

    @property
    def queue(self) -> sqs.IQueue:
        """The source queue."""

    @property
    def dead_letter_queue(self) -> sqs.IQueue | None:
        """The dead-letter queue, or None if there isn't one."""

    @property
    def visibility_timeout(self) -> Duration:
        """How long a received message is hidden."""

    @property
    def max_message_bytes(self) -> int:
        """The largest message that the queue accepts, in bytes."""

    @property
    def max_receive_count(self) -> int:
        """The number of receives after which SQS moves a message to the DLQ."""

    def retention_plan(self, terms: RetentionTerms | None = None) -> RetentionPlan:
        """Return how long a payload must be kept if its message goes through this queue."""

    def count_archive(self, keep: Duration) -> None:
        """Extend payload retention, because a dead-lettered message can spend up to ``keep`` in an archive."""

    def grant_publish(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to send messages to the queue."""

    def grant_consume(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to receive and delete messages, and to send them to the DLQ."""


@runtime_checkable
class PipelineInbox(Protocol):
    """An inbox that a pipeline can use, such as `InboxTable`."""

    @property
    def table(self) -> dynamodb.ITable | PostgresStore:
        """The DynamoDB table or PostgreSQL database where the inbox records the processing state of each event."""

    @property
    def ttl_text(self) -> str:
        """How long a row is kept, in seconds, as a string for an environment variable."""

    def retain_for(self, queue: PlannedQueue, *, terms: RetentionTerms | None = None) -> None:
        """Keep each event's row for as long as this queue could deliver the event again."""

    def grant_consumer(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant a consumer permission to write inbox rows."""
