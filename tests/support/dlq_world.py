"""A pipeline on fakes with dead-lettered messages in its DLQ, and the operator's view of it."""

import itertools
import json
from collections.abc import Callable
from typing import Any, cast

from botocore.exceptions import ClientError

from claim_check.consume.consumer import Consumer
from claim_check.dead_letters.archive import ArchivedMessage
from claim_check.dead_letters.reader import DeadLetterReader
from claim_check.dynamodb.transaction import Transaction
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.messages.delivery import MessageAttribute, OutgoingMessage
from claim_check.messages.payload_kinds import Claim
from claim_check.settings import ConsumerSettings, ForeignMessages
from claim_check.testing.clock import ManualClock
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.sending import OnProgress, Redrive, RedriveOptions
from claim_check_ops.operations.events.selection import Selection
from tests.support.fakes.archive import FakeArchive
from tests.support.fakes.aws_clients import QueueTags
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import BUCKET, CONSUMER, TTL_SECONDS, Fakes, Sent, documents

ARN = "arn:aws:sqs:us-east-1:000000000000:"
DAY = 86_400
SOURCE_SECONDS = 4 * DAY
DLQ_SECONDS = 14 * DAY


class BusyClock(ManualClock):
    """A clock that runs other work during each sleep.

    Attributes:
        meanwhile: The work to run.
    """

    def __init__(self) -> None:
        super().__init__()
        self.meanwhile: Callable[[], object] = lambda: None

    def sleep(self, seconds: float) -> None:
        """Advance the clock, and then run the other work."""
        super().sleep(seconds)
        self.meanwhile()


class DescribedQueues(QueueTags):
    """An SQS client that describes the in-memory queues."""

    def __init__(self, world: Fakes) -> None:
        self.world = world
        self.others: list[str] = []

    def get_queue_url(self, *, QueueName: str) -> dict[str, str]:  # noqa: N803 - boto3's name
        for url in (self.world.queue_url, self.world.dlq_url, *self.others):
            if url.rpartition("/")[2] == QueueName:
                return {"QueueUrl": url}
        raise ClientError({"Error": {"Code": "AWS.SimpleQueueService.NonExistentQueue"}}, "GetQueueUrl")

    def get_queue_attributes(self, *, QueueUrl: str, AttributeNames: list[str]) -> dict[str, dict[str, str]]:  # noqa: N803, ARG002 - boto3's names
        messages, now = self.world.queue.messages(QueueUrl), self.world.clock.now()
        hidden = sum(one.visible_at > now for one in messages)
        attributes = {
            "QueueArn": ARN + QueueUrl.rpartition("/")[2],
            "MessageRetentionPeriod": str(DLQ_SECONDS if QueueUrl == self.world.dlq_url else SOURCE_SECONDS),
            "MaximumMessageSize": str(self.world.queue._queue(QueueUrl).max_message_bytes),
            "ApproximateNumberOfMessages": str(len(messages) - hidden),
            "ApproximateNumberOfMessagesNotVisible": str(hidden),
        }
        if QueueUrl == self.world.queue_url:
            target = {"deadLetterTargetArn": ARN + self.world.dlq_url.rpartition("/")[2]}
            attributes["RedrivePolicy"] = json.dumps(target)
        return {"Attributes": attributes}


def broken(_message: Message, _tx: Transaction) -> None:
    raise RuntimeError


class DlqWorld(Fakes):
    """An in-memory pipeline whose consumer runs while the CLI waits."""

    def __init__(self, *, fifo: bool = False, **fields: Any) -> None:
        """Create the services, and a clock that runs the consumer during each sleep."""
        self.busy = BusyClock()
        super().__init__(fifo=fifo, clock=self.busy, **fields)
        self.described = DescribedQueues(self)
        self.archive: FakeArchive | None = None
        self.retention_seconds = TTL_SECONDS
        self.foreign: ForeignMessages | None = None
        self._ids = itertools.count(1)
        self.queue.create(self.dlq_url, visibility_timeout=30)

    # --- Making dead-lettered messages ------------------------------------------------------------------------------

    def die(self, *sent: Sent, handler: Handler = broken) -> None:
        """Fail every queued message until it's dead-lettered."""
        self.settle(lambda: self.consumer(handler, max_attempts=1))
        dead_lettered = {identity for identity, _ in self.dead_lettered()}
        assert {one.sqs_message_id for one in sent} <= dead_lettered

    def dead(self, count: int = 1, *, groups: int = 1) -> list[Sent]:
        """Fill the DLQ with events whose handler failed. On a FIFO queue, they alternate between the groups."""
        sent = [self.send(group=f"g-{number % groups}" if self.fifo else None) for number in range(count)]
        self.die(*sent)
        self.faults.clear()
        return sent

    def moved_by_sqs(self, sent: Sent) -> None:
        """Move a message of the source queue to the DLQ as SQS does it."""
        (one,) = [one for one in self.queued() if one.sqs_message_id == sent.sqs_message_id]
        self.queue._move(self.queue._queue(self.queue_url), one, self.dlq_url)

    def put_dead(self, body: str, **attributes: str) -> str:
        message = OutgoingMessage(
            body=body,
            attributes={name: MessageAttribute(data_type="String", value=value) for name, value in attributes.items()},
            group_id="g-1" if self.fifo else None,
            deduplication_id=f"put-{next(self._ids)}" if self.fifo else None,
        )
        result = self.queue._send(self.queue._queue(self.dlq_url), message)
        assert result.sqs_message_id is not None
        return result.sqs_message_id

    def lose_payload(self, sent: Sent) -> None:
        claim = sent.envelope.payload
        assert isinstance(claim, Claim)
        self.objects.delete(BUCKET, claim.key)

    def dead_ids(self) -> list[str]:
        """Return the IDs of the messages in the DLQ, including hidden ones."""
        return [one.sqs_message_id for one in self.queue.messages(self.dlq_url)]

    def all_visible(self) -> bool:
        """Whether everything in the DLQ can be received."""
        now = self.clock.now()
        return all(one.visible_at <= now for one in self.queue.messages(self.dlq_url))

    # --- The operator's side ----------------------------------------------------------------------------------------

    def dlq(self, *, parallel: int = 1) -> DeadLetterQueue:
        """The DLQ, as a new process sees it."""
        settings = ConsumerSettings(
            consumer=CONSUMER,
            bucket=BUCKET,
            queue_url=self.queue_url,
            dlq_url=self.dlq_url,
            inbox_table="inbox",
            inbox_ttl_seconds=self.retention_seconds,
            handler="h:h",
            foreign=self.foreign,
        )
        return DeadLetterQueue(
            settings=settings,
            url=self.dlq_url,
            sqs=cast("Any", self.described),
            queue=self.queue,
            inbox=FakeInboxReader(self.table.rows, self.faults),
            objects=self.objects,
            archive=self.archive,
            runtime=self.clock.runtime(new_id=lambda: f"attempt-{next(self._ids)}"),
            parallel=parallel,
        )

    def reader(self) -> DeadLetterReader:
        """Receives messages of the DLQ, as another process does."""
        return DeadLetterReader(self.queue, self.dlq_url, runtime=self.clock.runtime(), parallel=1)

    def archive_all(self) -> FakeArchive:
        """Archive every message in the DLQ, without deleting any."""
        self.archive = FakeArchive(faults=self.faults)
        reader = self.reader()
        while deliveries := reader.take(100):
            for delivery in deliveries:
                self.archive.put(ArchivedMessage.of(delivery, now=self.clock.now()))
        reader.give_back()
        return self.archive

    def redriver(
        self,
        *,
        limit: Limit = Limit(rate=1000.0),  # noqa: B008 - an immutable value
        selection: Selection = Selection(),  # noqa: B008 - an immutable value
        to: str | None = None,
        on_progress: OnProgress = lambda *_: None,
        **options: Any,
    ) -> Redrive:
        """Create a redriver, as a new process would."""
        dlq = self.dlq()
        return Redrive(
            dlq,
            RedrivePlanner(dlq, to=to),
            RedriveOptions(selection=selection, limit=limit, **options),
            run=f"run-{next(self._ids)}",
            on_progress=on_progress,
        )

    def redrive_with(self, handler: Handler = documents, *, max_attempts: int = 5, **redriver: Any) -> Report:
        """Redrive while a consumer with this handler works."""
        self.work_with(handler, max_attempts=max_attempts)
        return self.redriver(**redriver).run()

    def work_with(self, handler: Handler = documents, *, max_attempts: int = 5) -> None:
        """From now on, run the consumer whenever the CLI waits."""
        consumer: Consumer = self.consumer(handler, max_attempts=max_attempts)
        self.busy.meanwhile = lambda: self.deliver(consumer)
