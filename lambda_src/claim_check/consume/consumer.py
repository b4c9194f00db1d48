"""The consumer's entry point: runs a batch of messages, and tells Lambda which ones failed.

Start at `Consumer.handle_lambda`. Each message ends in an `Outcome`. If that is ``acknowledged``, the message can be
deleted. Otherwise, it's listed as failed, and SQS redelivers it after the outcome's ``hide_seconds``. Lambda deletes
only after the function returns, so a crash brings back even committed messages, and the inbox drops them as duplicates.

A `Batch` takes each message to the processor, and collects the outcomes. A *runner* decides which threads do that, and
what happens when time runs out:

- By default (``one_message``), a `Watcher` runs the batch on the calling thread, as a plain Lambda function would.
- With a ``concurrency``, a `GroupPool` runs it on several threads.

Powertools' batch processor isn't used: it runs a whole batch in sequence or in parallel, and lengthens cold starts.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from claim_check.consume.batch import Batch, Group
from claim_check.consume.outcomes import MessageProcessor, Outcome, Reading
from claim_check.consume.visibility import Visibility
from claim_check.consume.watcher import Watcher
from claim_check.errors import InvalidEnvelope, MalformedBatch, PermanentError
from claim_check.messages.delivery import Delivery, MessageQueue, VisibilityChange, from_lambda, is_fifo
from claim_check.metrics import Metric
from claim_check.runtime import Runtime
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.telemetry.gathered_metrics import emitted_at_end
lazy from claim_check.consume.group_pool import GroupPool


class Consumer:
    """Processes batches of SQS messages. `lambda_handler` and the CLI's worker create one for you.

    To create one yourself, call `claim_check.aws.wiring.consumer`.

    Attributes:
        processor: Processes each individual message.
        queue_url: The URL of the queue that the messages come from.
        fifo: Whether that queue is a FIFO queue.
    """

    def __init__(
        self,
        processor: MessageProcessor[Any],
        queue: MessageQueue,
        *,
        queue_url: str,
        concurrency: int,
        visibility_seconds: int = 0,
        runtime: Runtime = Runtime(),
    ) -> None:
        """Assemble a consumer. ``visibility_seconds`` is the queue's visibility timeout, or 0 if it's unknown."""
        self.processor: MessageProcessor[Any] = processor
        self.queue_url: str = queue_url
        self.fifo: bool = is_fifo(queue_url)
        self._runtime = runtime
        self._visibility = Visibility(queue, queue_url, queue_seconds=visibility_seconds)
        self._runner: Watcher | GroupPool
        if processor.takes_one_message:
            self._runner = Watcher(self._visibility)
        else:
            self._runner = GroupPool(self._visibility, concurrency, runtime)

    def handle_lambda(self, event: Any, *, remaining_seconds: float) -> dict[str, list[dict[str, str]]]:
        """Process a Lambda event from an SQS event source mapping that has ``ReportBatchItemFailures`` enabled.

        Args:
            event: The event that Lambda passed to the function.
            remaining_seconds: The time left before the invocation times out.

        Returns:
            The partial batch response, which lists the messages to redeliver.

        Raises:
            MalformedBatch: The event isn't a batch of SQS records, or a record has no message ID. Nothing was
                processed.
        """
        deliveries, non_sqs_records = _records(event)
        outcomes = self.handle(deliveries, remaining_seconds=remaining_seconds)
        failed = [
            delivery.sqs_message_id
            for delivery, outcome in zip(deliveries, outcomes, strict=True)
            if not outcome.acknowledged
        ]
        return {"batchItemFailures": [{"itemIdentifier": name} for name in dict.fromkeys([*failed, *non_sqs_records])]}

    def handle(self, deliveries: Sequence[Delivery], *, remaining_seconds: float) -> list[Outcome]:
        """Process messages that you've already received. This changes their visibility but never deletes them.

        Args:
            deliveries: The messages received from the queue.
            remaining_seconds: The time available to process them.

        Returns:
            An outcome for each message, in the same order.
        """
        batch = self._new_batch(deliveries, remaining_seconds)
        with emitted_at_end():  # buffers the metrics of any events that the handlers publish
            self._runner.run(batch)
        return batch.finish()

    def read(self, delivery: Delivery) -> Reading[Any]:
        """Decode a received message and record its metrics. A decoding error fails only that message."""
        telemetry = self._runtime.telemetry
        if delivery.sent_at:
            telemetry.count(Metric.MESSAGE_AGE, max(0.0, self._runtime.now() - delivery.sent_at))
        telemetry.count(Metric.REDRIVEN if delivery.sent_back else Metric.NEW)
        try:
            return self.processor.read(delivery)
        except PermanentError as error:
            problem = error
        except Exception as error:  # noqa: BLE001 - a bug in the library must not affect the other messages
            name = type(error).__qualname__
            telemetry.log("error", "unexpected failure", errorType=name, sqsMessageId=delivery.sqs_message_id)
            problem = InvalidEnvelope(f"body: cannot be decoded ({name})")
        return Reading(delivery, identity=f"#{delivery.sqs_message_id}", content=None, error=problem)

    def ordering_group(self, reading: Reading[Any]) -> str:
        """Return the name of a message's ordering group. Messages in the same group run one at a time."""
        return (reading.delivery.group_id or "") if self.fifo else reading.identity

    def _new_batch(self, deliveries: Sequence[Delivery], seconds: float) -> Batch:
        """Decode the messages, and sort them into their ordering groups."""
        began = self._runtime.monotonic()
        groups: dict[str, Group] = {}
        for index, delivery in enumerate(deliveries):
            reading = self.read(delivery)
            groups.setdefault(self.ordering_group(reading), []).append((index, reading))
        return Batch(
            deliveries,
            list(groups.values()),
            began=began,
            seconds=seconds,
            fifo=self.fifo,
            processor=self.processor,
            visibility=self._visibility,
            runtime=self._runtime,
        )


def give_back(event: Any, queue: MessageQueue, queue_url: str) -> None:
    """Redeliver an event's messages after a backoff, not the full visibility timeout, if the consumer can't start."""
    deliveries, _ = _records(event)
    seconds = DEFAULT_BACKOFF.delay(max((delivery.receive_count for delivery in deliveries), default=1), fraction=1)
    queue.change_visibility(queue_url, [VisibilityChange(delivery.receipt_handle, seconds) for delivery in deliveries])


def _records(event: Any) -> tuple[list[Delivery], list[str]]:
    """Return an event's SQS messages, and the IDs of any non-SQS records, which are always reported as failed.

    A record without an ID can't be reported: leaving it out would delete it, and an empty ID would fail the whole batch
    after the work was done.
    """
    records = event.get("Records") if isinstance(event, Mapping) else None
    if not isinstance(records, list):
        raise MalformedBatch(
            "the event has no list of Records: invoke this function through an SQS event source mapping"
        )
    deliveries = []
    non_sqs_records = []
    for index, record in enumerate(records):
        delivery = from_lambda(record)
        if delivery is not None:
            deliveries.append(delivery)
            continue
        match record:
            case {"messageId": str(message_id)} if message_id:
                non_sqs_records.append(message_id)
            case _:
                raise MalformedBatch(
                    f"record {index} has no messageId, so its failure could not be reported; nothing was processed"
                )
    if records and not deliveries:
        raise MalformedBatch(
            "no record has eventSource aws:sqs: invoke this function through an SQS event source mapping"
        )
    return deliveries, non_sqs_records
