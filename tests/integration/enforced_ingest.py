"""The calls that an ingest's functions must be allowed, and must be denied, with IAM enforced."""

import json
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote_plus

from claim_check.aws.s3 import S3ObjectStore
from claim_check.dynamodb.client import to_dynamodb
from claim_check.ingest.ledger import LedgerRow
from claim_check.ingest.table import DynamoDbLedger
from claim_check.spec.tables import ledger_checkpoint_key
from claim_check_ops.local import EmbeddedAws
from tests.integration.enforced import HIDDEN_SECONDS, CaseFailed, Function, invoke, message_for, received, record_of
from tests.integration.enforced_denials import OUTSIDE, Call, Calls, _every_call_on

STACK: Final = "Ingest"
OBJECT: Final = "incoming/object"
_READS: Final = ("get", "look")


# --- Cases ----------------------------------------------------------------------------------------------------------


def ingest(function: Function, *, with_version: bool = True) -> None:
    """An object is written, and its notification is delivered."""
    key, object_fields = _put_new_object(function)
    if not with_version:
        object_fields.pop("versionId", None)
    row = _deliver_and_read_row(
        function, _notification(function, key, "ObjectCreated:Put", sequencer="01", **object_fields)
    )
    if row is None or row.object is None:
        raise CaseFailed(f"the ledger says {row}")


def ingest_removal(function: Function) -> None:
    """An object is removed, and its notification is delivered."""
    row = _deliver_and_read_row(
        function, _notification(function, f"incoming/{uuid.uuid4().hex}", "ObjectRemoved:Delete", sequencer="01")
    )
    if row is None or row.object is not None:
        raise CaseFailed(f"the ledger says {row}")


def ingest_failing(function: Function) -> None:
    """The handler's table is not there: the failure is counted, and the message hidden for its backoff."""
    key, object_fields = _put_new_object(function)
    body = json.dumps(_notification(function, key, "ObjectCreated:Put", sequencer="01", **object_fields))
    message = received(function, body)
    record = record_of(function, body, message_id=message["MessageId"], receipt_handle=message["ReceiptHandle"])
    try:
        response = invoke(function, {"Records": [record]}, INVENTORY_TABLE="none")
        if not response["batchItemFailures"]:
            raise CaseFailed("the message did not fail")
        left = function.aws.hidden_until(function.queue_url)[message["MessageId"]] - time.time()
        if left > HIDDEN_SECONDS / 2:
            raise CaseFailed(f"it stays hidden for {left:.0f} s")
        rows = function.aws.dynamodb.scan(TableName=function.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"])["Items"]
        if not any(row["sk"]["S"].endswith(message["MessageId"]) or message["MessageId"] in str(row) for row in rows):
            raise CaseFailed("the failure was not counted")
    finally:
        function.aws.sqs.delete_message(QueueUrl=function.queue_url, ReceiptHandle=message["ReceiptHandle"])


def ingest_dead_lettering(function: Function) -> None:
    response = invoke(function, {"Records": [record_of(function, "no notification")]})
    if response["batchItemFailures"]:
        raise CaseFailed("it was not dead-lettered")


def reconcile(function: Function) -> None:
    """An object that had no notification is found, and an event is queued for it."""
    _put_new_object(function)
    key = to_dynamodb(ledger_checkpoint_key(f"{function.variables['CLAIM_CHECK_INGEST_NAME']}#{function.bucket}"))
    function.aws.dynamodb.delete_item(TableName=function.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"], Key=key)
    report = invoke(function, {}, CLAIM_CHECK_INGEST_GRACE_SECONDS="0", CLAIM_CHECK_INGEST_EVERY_SECONDS="0")
    if not report.get("queued"):
        raise CaseFailed(str(report))


def recheck_object(function: Function) -> None:
    """Read an object's ledger row and metadata, as a reconciliation does before it reports a deletion."""
    key, _ = _put_new_object(function)
    ledger = DynamoDbLedger(function.clients.dynamodb, function.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"])
    ledger.read(bucket=function.bucket, key=key)
    source = S3ObjectStore(function.clients.s3)
    if source.head(bucket=function.bucket, key=key) is None:
        raise CaseFailed("it is not seen")


def forward(function: Function) -> None:
    """An event of EventBridge's goes on into the FIFO queue."""
    event = {"id": str(uuid.uuid4()), "detail": {"bucket": {"name": "some"}, "object": {"key": "incoming/some"}}}
    if not invoke(function, event)["sqsMessageId"]:
        raise CaseFailed("it was not sent")


def _put_new_object(function: Function) -> tuple[str, dict[str, Any]]:
    key = f"incoming/{uuid.uuid4().hex}.txt"
    put = function.aws.s3.put_object(Bucket=function.bucket, Key=key, Body=b"content")
    version = put.get("VersionId")
    return key, {"size": 7, "eTag": put["ETag"].strip('"'), **({"versionId": version} if version else {})}


def _notification(function: Function, key: str, name: str, **object_fields: Any) -> dict[str, Any]:
    s3 = {"bucket": {"name": function.bucket}, "object": {"key": quote_plus(key, safe="/"), **object_fields}}
    return {"Records": [{"eventSource": "aws:s3", "eventName": name, "s3": s3}]}


def _deliver_and_read_row(function: Function, event: Mapping[str, Any]) -> LedgerRow | None:
    response = invoke(function, {"Records": [record_of(function, json.dumps(event))]})
    if response["batchItemFailures"]:
        raise CaseFailed("the message failed")
    ledger = DynamoDbLedger(function.aws.dynamodb, function.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"])
    return ledger.read(bucket=function.bucket, key=event["Records"][0]["s3"]["object"]["key"])


CASES: Final = {
    "ingest": ingest,
    "ingest without version": lambda function: ingest(function, with_version=False),
    "ingest a removal": ingest_removal,
    "ingest, failing": ingest_failing,
    "ingest, dead_lettering": ingest_dead_lettering,
    "compare": reconcile,
    "look again": recheck_object,
    "forward": forward,
}


# --- Denials --------------------------------------------------------------------------------------------------------


def put_objects_to_read(aws: EmbeddedAws, functions: Mapping[str, Function]) -> None:
    """Put an object at every place that a call below reads, so that root can read it."""
    for function in functions.values():
        if "CLAIM_CHECK_INGEST_BUCKET" in function.variables:
            for key in (OBJECT, OUTSIDE):
                aws.s3.put_object(Bucket=function.bucket, Key=key, Body=b"")


@dataclass(frozen=True)
class IngestCalls(Calls):
    """Calls of a function of an ingest, on its own resources and on those of the other pipelines.

    Attributes:
        ingester: The ingester of its ingest, which may be itself.
        other_ingester: The ingester of another ingest.
    """

    ingester: Function
    other_ingester: Function

    @property
    def _reads_objects(self) -> bool:
        return self.own.kind in {"ingester", "ingest_reconciliation"}

    def allowed(self) -> dict[str, Call]:
        """What stands beside the denials: the same calls where the function may make them."""
        queue = self.own.queue_url
        calls: dict[str, Call] = {}
        if self._reads_objects:
            objects = self._objects("its objects", self.own.bucket, OBJECT)
            calls |= {name: call for name, call in objects.items() if name.startswith(_READS)}
            bucket = self.own.bucket
            calls["list its objects"] = lambda it: it.s3.list_objects_v2(Bucket=bucket, Prefix="incoming/")
        if self.own.kind == "ingester":
            calls["receive from its queue"] = lambda it: it.sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=0)
        else:
            calls["send to its queue"] = lambda it: it.sqs.send_message(QueueUrl=queue, **message_for(queue, "denied"))
        return calls

    def denied(self) -> dict[str, Call]:
        ingester = self.ingester
        found = {
            **self._foreign_queue("another queue", self.other.queue_url),
            **self._its_queues(),
            **self._objects("another bucket", self.other.bucket, OUTSIDE),
            **self._objects("another ingest's bucket", self.other_ingester.bucket, OBJECT),
            **_every_call_on(
                "another ingest's ledger", self.other_ingester.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"]
            ),
            **_every_call_on("another pipeline's inbox", self.other.variables["CLAIM_CHECK_INBOX_TABLE"]),
            **self._ledger(),
            **self._account(),
        }
        objects = self._objects("its objects", ingester.bucket, OBJECT)
        granted = _READS if self._reads_objects else ()
        found |= {name: call for name, call in objects.items() if not name.startswith(granted)}
        if ingester.variables["CLAIM_CHECK_INGEST_NAME"] == "inventory":
            found |= self._objects("its bucket outside the prefix", ingester.bucket, OUTSIDE)
            bucket = ingester.bucket
            found["list its bucket"] = lambda it: it.s3.list_objects_v2(Bucket=bucket)
        return found

    def _its_queues(self) -> dict[str, Call]:
        """The other direction on its queue; the DLQ takes what the ingester dead-letters, and nothing else."""
        queue, dlq = self.own.queue_url, self.ingester.variables["CLAIM_CHECK_INGEST_DLQ_URL"]
        receives = self.own.kind == "ingester"
        calls = self._foreign_queue("its queue", queue)
        found = {name: call for name, call in calls.items() if name.startswith("send") == receives}
        dlq_calls = self._foreign_queue("its dead-letter queue", dlq)
        return found | {name: call for name, call in dlq_calls.items() if not (receives and name.startswith("send"))}

    def _ledger(self) -> dict[str, Call]:
        calls = _every_call_on("its ledger", self.ingester.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"])
        granted: tuple[str, ...] = ()
        if self.own.kind == "ingester":
            granted = ("get", "put", "update", "write a transaction")
        if self.own.kind == "ingest_reconciliation":
            granted = ("get", "query", "update")
        return {name: call for name, call in calls.items() if not name.startswith(granted)}


def calls_of(functions: Mapping[str, Function], own: Function) -> IngestCalls:
    """The calls of a function of an ingest."""
    ingesters = [one for one in functions.values() if one.kind == "ingester"]
    (ingester,) = (one for one in ingesters if one.queue_url == own.queue_url)
    other_ingester = next(one for one in ingesters if one is not ingester)
    other = next(one for one in functions.values() if one.kind == "consumer")
    return IngestCalls(
        own=own,
        consumer=other,
        other=other,
        siblings=[],
        narrow=False,
        ingester=ingester,
        other_ingester=other_ingester,
    )
