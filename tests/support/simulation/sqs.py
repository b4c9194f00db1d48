"""SQS on the test's clock. The methods of `Sqs` that take a request are its API calls."""

import json
import re
import uuid
from dataclasses import dataclass
from itertools import count, takewhile

from botocore.exceptions import ClientError

from tests.support.simulation.clock import DAY, MINUTE

_DEDUPLICATION_SECONDS = 5 * MINUTE


@dataclass(eq=False, kw_only=True)
class Message:
    """A message. It was first sent at ``sent_at``, and came to its current queue at ``arrived_at``."""

    id: str
    body: str
    attributes: dict
    system: dict
    sent_at: float
    arrived_at: float
    visible_at: float
    receives: int = 0

    @property
    def receipt_handle(self):
        """The receipt handle from the latest receive."""
        return f"{self.id}/{self.receives}"

    def to_api(self):
        counters = {"SentTimestamp": str(int(self.sent_at * 1000)), "ApproximateReceiveCount": str(self.receives)}
        return {
            "MessageId": self.id,
            "ReceiptHandle": self.receipt_handle,
            "Body": self.body,
            "MessageAttributes": self.attributes,
            "Attributes": self.system | counters,
        }


class Queue:
    """A queue.

    Attributes:
        properties: Its properties in the template.
        activity: When a message was ``sent``, ``received``, or ``deleted``, or a receive was ``empty``.
    """

    def __init__(self, sqs, *, name, url, arn):
        self.name = name
        self.url = url
        self.arn = arn
        self.fifo = name.endswith(".fifo")
        self.properties = {}
        self.activity = []
        self.tags = {}
        self.created_at = sqs.now()
        self._sqs = sqs
        self._now = sqs.now
        self._messages = []
        self._by_deduplication_id = {}
        self._sequence = count(10**19)

    @property
    def retention(self):
        """The retention period, in seconds."""
        return self.properties.get("MessageRetentionPeriod", 4 * DAY)

    @property
    def messages(self):
        """The messages that haven't expired."""
        oldest = self._now() - self.retention
        self._messages = [message for message in self._messages if self._retained_since(message) > oldest]
        return list(self._messages)

    def _retained_since(self, message):
        """A move restarts a message's retention only on a FIFO queue."""
        return message.arrived_at if self.fifo else message.sent_at

    def visible(self):
        """The messages that wait, including those in a blocked FIFO group."""
        now = self._now()
        return [message for message in self.messages if message.visible_at <= now]

    def in_flight(self):
        now = self._now()
        return [message for message in self.messages if message.visible_at > now and message.receives]

    def receivable(self):
        """The messages that a receive can return. Each FIFO group in turn yields those before its first hidden one."""
        if not self.fifo:
            return self.visible()
        now = self._now()
        groups = {}
        for message in self.messages:
            groups.setdefault(message.system["MessageGroupId"], []).append(message)
        return [message for group in groups.values() for message in takewhile(lambda one: one.visible_at <= now, group)]

    def send(self, entry):
        """Add a message, given as for ``SendMessage``, and return its ID."""
        now = self._now()
        self.activity.append((now, "sent"))
        message = Message(
            id=str(uuid.uuid4()),
            body=entry["MessageBody"],
            attributes=entry.get("MessageAttributes", {}),
            system={name: entry[name] for name in ("MessageGroupId", "MessageDeduplicationId") if name in entry},
            sent_at=now,
            arrived_at=now,
            visible_at=now + entry.get("DelaySeconds", 0),
        )
        if self.fifo:
            deduplication_id = entry.get("MessageDeduplicationId", message.body)
            earlier = self._by_deduplication_id.get(deduplication_id)
            if earlier and now - earlier.sent_at < _DEDUPLICATION_SECONDS:
                return earlier.id
            self._by_deduplication_id[deduplication_id] = message
            message.system["SequenceNumber"] = str(next(self._sequence))
        self._messages.append(message)
        return message.id

    def receive(self, limit, visibility_seconds=None):
        """Hide and return messages. Those that were received too often move to the dead-letter queue."""
        now = self._now()
        if visibility_seconds is None:
            visibility_seconds = self.properties.get("VisibilityTimeout", 30)
        policy = self.properties.get("RedrivePolicy")
        received = []
        for message in self.receivable():
            if len(received) == limit:
                break
            if policy and message.receives >= policy["maxReceiveCount"]:
                self._move(message, self._sqs.queue(policy["deadLetterTargetArn"]))
                continue
            message.receives += 1
            message.visible_at = now + visibility_seconds
            message.system.setdefault("ApproximateFirstReceiveTimestamp", str(int(now * 1000)))
            received.append(message)
        self.activity += [(now, "received")] * len(received) or [(now, "empty")]
        return received

    def delete(self, receipt_handle):
        """An outdated handle deletes nothing."""
        self.activity.append((self._now(), "deleted"))
        self._messages = [message for message in self._messages if message.receipt_handle != receipt_handle]

    def hide(self, receipt_handle, seconds):
        for message in self._messages:
            if message.receipt_handle == receipt_handle:
                message.visible_at = self._now() + seconds

    def purge(self):
        self._messages = []

    def _move(self, message, dlq):
        """Move a message to the dead-letter queue. It keeps its ``SentTimestamp``."""
        self._messages.remove(message)
        message.arrived_at = self._now()
        message.system["DeadLetterQueueSourceArn"] = self.arn
        if self.fifo:
            message.system["MessageDeduplicationId"] = message.id
        dlq._messages.append(message)


class Sqs:
    def __init__(self, clock):
        self.now = clock.now
        self.queues = {}
        self.during_long_poll = lambda: None

    def deploy(self, stack):
        """Create or update the queues of a stack."""
        for logical_id, properties in stack.of_type("AWS::SQS::Queue").items():
            queue = Queue(self, name=stack.name(logical_id), url=stack.ref(logical_id), arn=stack.arn(logical_id))
            self.queues.setdefault(queue.name, queue).properties = properties

    def queue(self, address):
        """A queue by its name, URL, or ARN."""
        name = re.split("[:/]", address)[-1]
        if name not in self.queues:
            raise ClientError({"Error": {"Code": "AWS.SimpleQueueService.NonExistentQueue"}}, "GetQueueUrl")
        return self.queues[name]

    def list_queues(self, _):
        return {"QueueUrls": [queue.url for queue in self.queues.values()]}

    def get_queue_url(self, request):
        return {"QueueUrl": self.queue(request["QueueName"]).url}

    def get_queue_attributes(self, request):
        queue = self.queue(request["QueueUrl"])
        values = queue.properties | {
            "CreatedTimestamp": int(queue.created_at),
            "MessageRetentionPeriod": queue.retention,
            "ApproximateNumberOfMessages": len(queue.visible()),
            "ApproximateNumberOfMessagesNotVisible": len(queue.in_flight()),
        }
        return {"Attributes": {name: json.dumps(value) for name, value in values.items()} | {"QueueArn": queue.arn}}

    def list_queue_tags(self, request):
        return {"Tags": dict(self.queue(request["QueueUrl"]).tags)}

    def tag_queue(self, request):
        self.queue(request["QueueUrl"]).tags.update(request["Tags"])

    def untag_queue(self, request):
        for key in request["TagKeys"]:
            self.queue(request["QueueUrl"]).tags.pop(key, None)

    def send_message(self, request):
        return {"MessageId": self.queue(request["QueueUrl"]).send(request)}

    def send_message_batch(self, request):
        queue = self.queue(request["QueueUrl"])
        return {"Successful": [{"Id": entry["Id"], "MessageId": queue.send(entry)} for entry in request["Entries"]]}

    def receive_message(self, request):
        queue = self.queue(request["QueueUrl"])
        if request.get("WaitTimeSeconds") and not queue.receivable():
            self.during_long_poll()
        received = queue.receive(request.get("MaxNumberOfMessages", 1), request.get("VisibilityTimeout"))
        return {"Messages": [message.to_api() for message in received]}

    def delete_message_batch(self, request):
        for entry in request["Entries"]:
            self.queue(request["QueueUrl"]).delete(entry["ReceiptHandle"])
        return {"Successful": request["Entries"]}

    def change_message_visibility_batch(self, request):
        for entry in request["Entries"]:
            self.queue(request["QueueUrl"]).hide(entry["ReceiptHandle"], entry["VisibilityTimeout"])
        return {"Successful": request["Entries"]}
