"""Two pipelines that share their inbox, bucket and dead-letter queue, and in PostgreSQL their outbox."""

import json
import uuid

from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings, RelaySettings
from claim_check.spec.object_keys import id_hash
from claim_check_ops.shell.aws import get_queue
from tests.support import deployed
from tests.support.tables import create_table

PIPELINES = ("orders", "orders-eu")
TTL_SECONDS = 60 * 86_400


class SharedPipelines:
    """Both pipelines' resources and settings. Each outbox publishes to its own queue in ``destinations``."""

    def __init__(self, aws, url):
        """Create both pipelines. Their tables are in DynamoDB unless you pass a database URL."""
        self.aws = aws
        self.clients = Clients(aws.session)
        self.bucket = f"shared-{uuid.uuid4().hex[:12]}"
        aws.s3.create_bucket(Bucket=self.bucket)
        self.dlq = self._create_queue("dlq")
        self.table = url or create_table(self.clients)
        self.outboxes = {name: url or create_table(self.clients) for name in PIPELINES}
        policy = json.dumps({"deadLetterTargetArn": get_queue(aws.sqs, self.dlq).arn, "maxReceiveCount": 999})
        self.queues = {name: self._create_queue(name, RedrivePolicy=policy) for name in PIPELINES}
        self.destinations = {name: self._create_queue(f"after-{name}") for name in PIPELINES}

    def _create_queue(self, name, **attributes):
        return self.aws.sqs.create_queue(QueueName=f"{self.bucket}-{name}", Attributes=attributes)["QueueUrl"]

    def _publishing(self, queue_url):
        return ProducerSettings(bucket=self.bucket, queue_url=queue_url, before_send_seconds=3600, inline="never")

    def producer(self, pipeline):
        """Return a pipeline's producer, which stores all payloads in S3."""
        return wiring.producer(self._publishing(self.queues[pipeline]), clients=self.clients, runtime=Runtime())

    def variables(self, pipeline):
        consumer = {"dlq_url": self.dlq, "inbox_table": self.table, "inbox_ttl_seconds": TTL_SECONDS}
        destination = {"producer": vars(self._publishing(self.destinations[pipeline]))}
        relay = {"table": self.outboxes[pipeline], "destinations": {pipeline: destination}}
        return {
            **ProducerSettings.to_environment(**vars(self._publishing(self.queues[pipeline]))),
            **ConsumerSettings.to_environment(consumer=pipeline, **consumer),
            **RelaySettings.to_environment(name=pipeline, ttl_seconds=TTL_SECONDS, **relay),
        }

    def receive(self, url, *, release=False):
        """All visible messages of a queue. They stay hidden unless they are released."""
        options = {"MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"]}
        messages = []
        while batch := self.aws.sqs.receive_message(QueueUrl=url, VisibilityTimeout=600, **options).get("Messages"):
            messages += batch
        if release:
            deployed.release(self.aws, url, messages)
        return messages

    def dead_lettered(self):
        """Pipeline, tenant and id of each message in the dead-letter queue, and the message."""
        found = []
        for message in self.receive(self.dlq, release=True):
            source = json.loads(message["MessageAttributes"]["deadLettered"]["StringValue"])["sourceQueue"]
            found.append(((source.removeprefix(f"{self.bucket}-"), *identity_of(message)), message))
        return found


def identity_of(message):
    """Return the tenant and the ID of the event in an SQS message."""
    body = json.loads(message["Body"])
    return body["tenantId"], body["messageId"]


def row_key(pipeline, tenant, event):
    """Key of an event in the inbox or the outbox."""
    return f"{pipeline}#{tenant}#{id_hash(event)}"
