"""The calls that the DLQ monitor must be allowed, and must be denied, with IAM enforced."""

import time
from collections.abc import Mapping
from typing import Final

from claim_check.aws.sqs import SqsQueue
from claim_check.dead_letters.archive import ArchivedMessage
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.messages.delivery import Delivery
from claim_check.spec.object_keys import ARCHIVE_PREFIX, PAYLOAD_PREFIX
from claim_check.spec.tables import OPEN_INDEX
from tests.integration.enforced import CaseFailed, Function, invoke, message_for
from tests.integration.enforced_denials import OUTSIDE, Call, Calls, _every_call_on, key_of

MESSAGE: Final = f"{ARCHIVE_PREFIX}a-queue/message.json"
_GRANTED: Final = ("get", "look", "put")


# --- Cases ----------------------------------------------------------------------------------------------------------


def sample(function: Function) -> None:
    """A dead-lettered message that is not due: seen, and receivable again."""
    identity = _bury(function)
    if invoke(function, {})["seen"] < 1:
        raise CaseFailed("nothing was seen")
    if function.aws.hidden_until(function.queue_url).get(identity, 0) > time.time():
        raise CaseFailed("it stays hidden")


def archive(function: Function) -> None:
    """A dead-lettered message that is due: stored, and gone from the DLQ."""
    _archived(function, _bury(function))


def archive_again(function: Function) -> None:
    identity = _bury(function)
    delivery = _received(function, identity)
    _archive(function).put(ArchivedMessage.of(delivery, now=time.time()))
    _archived(function, identity)


def count_stuck_work(function: Function) -> None:
    if invoke(function, {})["stuck"] is None:
        raise CaseFailed("the inbox was not looked at")


def _bury(function: Function) -> str:
    url = function.queue_url
    sent: str = function.aws.sqs.send_message(QueueUrl=url, **message_for(url, "dead"))["MessageId"]
    return sent


def _received(function: Function, identity: str) -> Delivery:
    """A message as it is in the DLQ, and can be received by others at once."""
    for _ in range(20):
        found = SqsQueue(function.aws.sqs).receive_batch(
            function.queue_url, count=10, wait_seconds=1, visibility_seconds=0, attempt_id=None
        )
        for one in found:
            if one.sqs_message_id == identity:
                return one
    raise CaseFailed("the message cannot be received")


def _archived(function: Function, identity: str) -> None:
    time.sleep(1)
    report = invoke(function, {}, CLAIM_CHECK_ARCHIVE_AFTER_SECONDS="1")
    if report["failed"] or not report["archived"]:
        raise CaseFailed(str(report))
    if identity not in {one.id for one in _archive(function).messages(function.queue_url.rpartition("/")[2])}:
        raise CaseFailed("it is not stored")


def _archive(function: Function) -> S3DeadLetterArchive:
    return S3DeadLetterArchive(function.aws.s3, function.bucket)


# --- Denials --------------------------------------------------------------------------------------------------------


class ArchiveCalls(Calls):
    """The monitor's calls to the DLQ and the archive."""

    def allowed(self) -> dict[str, Call]:
        """What stands beside the denials: the same calls where the function may make them."""
        dlq, table = self.own.queue_url, self.own.variables["CLAIM_CHECK_INBOX_TABLE"]
        archive = self._objects("its archive", self.own.bucket, MESSAGE)
        return {
            "receive from its DLQ": lambda it: it.sqs.receive_message(
                QueueUrl=dlq, WaitTimeSeconds=0, VisibilityTimeout=0
            ),
            "delete from its DLQ": lambda it: it.sqs.delete_message(QueueUrl=dlq, ReceiptHandle="none"),
            "list its archive": lambda it: it.s3.list_objects_v2(Bucket=self.own.bucket, Prefix=ARCHIVE_PREFIX),
            "query the open rows": lambda it: it.dynamodb.query(
                TableName=table,
                IndexName=OPEN_INDEX,
                KeyConditionExpression="openShard = :shard",
                ExpressionAttributeValues={":shard": {"S": "none"}},
            ),
            **{name: call for name, call in archive.items() if name.startswith(_GRANTED)},
        }

    def denied(self) -> dict[str, Call]:
        return {
            **self._foreign_queue("its consumer's queue", self.consumer.queue_url),
            **self._foreign_queue("another queue", self.other.queue_url),
            **self._dlq(),
            **self._objects(
                "its consumer's payloads", self.consumer.bucket, key_of(event_type=self.consumer.event_type)
            ),
            **self._objects("another bucket", self.other.bucket, key_of(event_type=self.other.event_type)),
            **self._objects("the archive outside the prefix", self.own.bucket, OUTSIDE),
            **self._own_archive(),
            **self._no_lists(),
            **_every_call_on("the inbox", self.own.variables["CLAIM_CHECK_INBOX_TABLE"]),
            **self._account(),
        }

    def _dlq(self) -> dict[str, Call]:
        dlq = self.own.queue_url
        calls = self._foreign_queue("its DLQ", dlq)
        return {name: call for name, call in calls.items() if name.startswith(("send", "look"))} | {
            "purge its DLQ": lambda it: it.sqs.purge_queue(QueueUrl=dlq),
            "set attributes of its DLQ": lambda it: it.sqs.set_queue_attributes(QueueUrl=dlq, Attributes={}),
        }

    def _own_archive(self) -> Mapping[str, Call]:
        calls = self._objects("its archive", self.own.bucket, MESSAGE)
        return {name: call for name, call in calls.items() if not name.startswith(_GRANTED)}

    def _no_lists(self) -> dict[str, Call]:
        own, payloads = self.own.bucket, self.consumer.bucket
        return {
            "list the archive": lambda it: it.s3.list_objects_v2(Bucket=own),
            "list versions of archived messages": lambda it: it.s3.list_object_versions(
                Bucket=own, Prefix=ARCHIVE_PREFIX
            ),
            "list the payloads": lambda it: it.s3.list_objects_v2(Bucket=payloads, Prefix=PAYLOAD_PREFIX),
            "list the buckets": lambda it: it.s3.list_buckets(),
            "read the archive's policy": lambda it: it.s3.get_bucket_policy(Bucket=own),
        }
