"""Cases of the deployed documents pipeline beyond those of `make run`, which `test_enforced_roles.py` covers."""

import base64
import json
import uuid
from dataclasses import dataclass, replace
from typing import Any

import pytest

from claim_check import Claim, Event, Producer
from claim_check.aws.wiring import producer
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.inbox import inbox_row
from claim_check.errors import ErrorCode
from claim_check.inbox import InboxRow
from claim_check.publish.invocation import MAX_PAYLOAD_BYTES
from claim_check.runtime import Runtime
from claim_check.spec.tables import PARTITION_KEY, inbox_key
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED
from claim_check_examples.documents import UnreadableFile, document_key
from tests.support.demo_code import Deployment
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

TENANT = "tenant-9"


@pytest.fixture(scope="module")
def publisher(documents: Deployment) -> Producer:
    return producer(documents.producer, clients=documents.clients, runtime=Runtime())


@dataclass(frozen=True)
class Pointer:
    body: str
    message_id: str
    claim: Claim


class Staging:
    def __init__(self, documents: Deployment) -> None:
        self._documents = documents
        name = f"staging-{uuid.uuid4().hex}"
        self._queue_url = documents.aws.sqs.create_queue(QueueName=name)["QueueUrl"]
        settings = replace(documents.producer, queue_url=self._queue_url)
        self._producer = producer(settings, clients=documents.clients, runtime=Runtime())

    def stage(self, content: bytes) -> Pointer:
        """Put a payload; its message can be sent by hand."""
        event = Event(tenant_id=TENANT, event_type="Scan", payload=content, content_type="application/octet-stream")
        published = self._producer.publish(event)
        assert isinstance(published.payload, Claim)
        (message,) = self._documents.aws.sqs.receive_message(QueueUrl=self._queue_url)["Messages"]
        self._documents.aws.sqs.delete_message(QueueUrl=self._queue_url, ReceiptHandle=message["ReceiptHandle"])
        return Pointer(message["Body"], published.message_id, published.payload)

    def overwrite(self, pointer: Pointer, content: bytes) -> None:
        claim = pointer.claim
        self._documents.aws.s3.put_object(
            Bucket=claim.bucket, Key=claim.key, Body=content, ContentType=claim.content_type
        )


@pytest.fixture(scope="module")
def staging(documents: Deployment) -> Staging:
    return Staging(documents)


def row_of(documents: Deployment, idempotency_key: str, state: str) -> InboxRow:
    """The inbox row of an identity, once it is in a state."""
    key = inbox_key(consumer=documents.consumer.consumer, tenant_id=TENANT, idempotency_key=idempotency_key)

    def look() -> InboxRow | None:
        answer = documents.aws.dynamodb.get_item(
            TableName=documents.consumer.inbox_table, Key={PARTITION_KEY: {"S": key}}, ConsistentRead=True
        )
        row = inbox_row(from_dynamodb(answer["Item"])) if "Item" in answer else None
        return row if row is not None and row.state == state else None

    return wait_until(look, what=f"the row to be {state}")


def document(documents: Deployment, message_id: str) -> dict[str, Any] | None:
    key = {"pk": {"S": document_key(TENANT, message_id)}}
    return documents.aws.dynamodb.get_item(TableName=documents.table, Key=key).get("Item")


def dead_letter_copy(documents: Deployment, sqs_message_id: str) -> dict[str, Any]:
    """The copy in the DLQ of a message, left hidden."""

    def look() -> dict[str, Any] | None:
        answer = documents.aws.sqs.receive_message(
            QueueUrl=documents.consumer.dlq_url or "",
            MaxNumberOfMessages=10,
            VisibilityTimeout=1,
            MessageAttributeNames=["All"],
        )
        for message in answer.get("Messages", []):
            dead_lettered = message.get("MessageAttributes", {}).get(
                ATTRIBUTE_DEAD_LETTERED
            )  # others may lie there without one
            if dead_lettered and json.loads(dead_lettered["StringValue"])["originalMessageId"] == sqs_message_id:
                return dict(message)
        return None

    return wait_until(look, what="the dead-lettered copy")


def invoke(documents: Deployment, request: dict[str, Any]) -> dict[str, Any]:
    answer = documents.aws.lambda_.invoke(
        FunctionName=documents.producer_function, Payload=json.dumps(request).encode()
    )
    body: dict[str, Any] = json.loads(answer["Payload"].read())
    return body


def test_empty_and_one_byte_payloads_are_processed(documents: Deployment, publisher: Producer) -> None:
    for content in (b"", b"x"):
        published = publisher.publish(
            Event(tenant_id=TENANT, event_type="Note", payload=content, content_type="text/plain")
        )
        row = row_of(documents, published.idempotency_key, "COMPLETED")
        assert row.payload_bytes == len(content)
        item = document(documents, published.message_id)
        assert item is not None
        assert item["size"]["N"] == str(len(content))


def test_permanent_error_is_dead_lettered_with_its_own_code(documents: Deployment, publisher: Producer) -> None:
    event = Event(tenant_id=TENANT, event_type="Export", payload=b"a,b\n\xff\xfe,1\n", content_type="text/csv")
    published = publisher.publish(event)
    row = row_of(documents, published.idempotency_key, "DEAD_LETTERED")
    assert (row.last_code, row.attempts_spent) == (UnreadableFile.code, 1)
    assert document(documents, published.message_id) is None


def test_a_dead_lettered_copy_is_redriven_and_takes_effect_once(documents: Deployment, staging: Staging) -> None:
    pointer = staging.stage(b"the right bytes")
    staging.overwrite(pointer, b"the wrong bytes")
    sent = documents.aws.sqs.send_message(QueueUrl=documents.consumer.queue_url, MessageBody=pointer.body)
    copy = dead_letter_copy(documents, sent["MessageId"])
    reason = json.loads(copy["MessageAttributes"][ATTRIBUTE_DEAD_LETTERED]["StringValue"])
    assert reason["errorCode"] == ErrorCode.CHECKSUM_MISMATCH
    assert copy["Body"] == pointer.body
    assert document(documents, pointer.message_id) is None

    row_of(documents, pointer.message_id, "DEAD_LETTERED")
    staging.overwrite(pointer, b"the right bytes")
    for _ in range(2):  # a redrive that crashed before its delete sends twice
        documents.aws.sqs.send_message(QueueUrl=documents.consumer.queue_url, MessageBody=copy["Body"])
        settle(documents.aws, documents.consumer.queue_url)
    row = row_of(documents, pointer.message_id, "COMPLETED")
    assert row.attempts == 1  # a new life counts from the start
    assert document(documents, pointer.message_id) is not None


def test_unparsable_message_is_dead_lettered_with_its_body_unchanged(documents: Deployment) -> None:
    attributes = {f"a{number}": {"DataType": "String", "StringValue": "x"} for number in range(10)}
    body = "\u00e9\U0001f600 {not json"
    sent = documents.aws.sqs.send_message(
        QueueUrl=documents.consumer.queue_url,
        MessageBody=body,
        MessageAttributes=attributes,  # type: ignore[arg-type]
    )
    copy = dead_letter_copy(documents, sent["MessageId"])
    reason = json.loads(copy["MessageAttributes"].pop(ATTRIBUTE_DEAD_LETTERED)["StringValue"])
    assert copy["Body"] == body
    assert reason["errorCode"] == ErrorCode.INVALID_ENVELOPE
    assert reason["droppedAttributes"] == ["a9"]
    assert sorted(copy["MessageAttributes"]) == [f"a{number}" for number in range(9)]


@pytest.mark.parametrize(
    "change,words",
    [
        ({"tenantId": "no/slash"}, ("tenant_id", "no/slash")),
        (
            {"payloadBase64": base64.b64encode(bytes(MAX_PAYLOAD_BYTES + 1)).decode()},
            ("claim_check.Producer", str(MAX_PAYLOAD_BYTES)),
        ),
    ],
    ids=["tenant outside the alphabet", "payload above what Lambda takes"],
)
def test_producer_function_explains_an_invalid_request(
    documents: Deployment, change: dict[str, str], words: tuple[str, ...]
) -> None:
    answer = invoke(documents, {"tenantId": TENANT, "eventType": "Note", "payloadBase64": "eA=="} | change)
    assert all(word in answer["errorMessage"] for word in words)


def test_logs_contain_no_payloads_or_idempotency_keys(documents: Deployment, publisher: Producer) -> None:
    canary = f"canary-{uuid.uuid4().hex}"
    request = {"tenantId": TENANT, "eventType": "Note", "payloadText": canary, "idempotencyKey": f"{canary}-key"}
    answer = invoke(documents, request)
    row = row_of(documents, answer["idempotencyKey"], "COMPLETED")
    bad = Event(tenant_id=TENANT, event_type="Note", payload=f"{canary}\xff".encode("latin-1"), content_type="text/csv")
    dead_lettered = row_of(documents, publisher.publish(bad).idempotency_key, "DEAD_LETTERED")

    secrets = [canary]
    for one in (row, dead_lettered):
        assert one.payload_bucket is not None
        assert one.payload_key is not None
        stored = documents.aws.s3.get_object(Bucket=one.payload_bucket, Key=one.payload_key)["Body"].read()
        assert canary.encode() in stored  # the canary is where it must be …
        secrets.append(one.payload_key)

    def logged() -> list[str]:
        lines = documents.aws.lambda_logs(documents.consumer_function)
        return lines if any(f'"{dead_lettered.message_id}"' in line and '"level"' in line for line in lines) else []

    lines = wait_until(logged, what="the consumer's error line")
    lines += documents.aws.lambda_logs(documents.producer_function)
    assert [line for line in lines for secret in secrets if secret in line] == []  # … and nowhere else
    (error_line,) = [
        json.loads(line) for line in lines if f'"{dead_lettered.message_id}"' in line and '"level"' in line
    ]
    fields = {"queue", "messageId", "tenantId", "payloadBucket", "payloadKeyHash", "payloadSizeBytes", "errorCode"}
    assert fields <= error_line.keys()
