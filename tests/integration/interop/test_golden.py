"""Recorded messages from Java, Python, and other clients are read correctly, and ours match their samples exactly."""

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest

from claim_check.foreign.extended_client import read, unwrapped
from claim_check.messages.delivery import from_lambda
from claim_check.messages.event import Event
from claim_check.metrics import Metric
from claim_check.spec import object_keys
from claim_check.spec.wire_format import FOREIGN_ATTRIBUTES
from tests.support.foreign_world import FOREIGN, FOREIGN_BUCKET, ForeignWorld, identity_of
from tests.support.harness import EVENT_TYPE, TENANT

GOLDEN = sorted((Path(__file__).parent / "golden").glob("*.json"))
CONTENT = b"what the old client put into S3"


def record(path: Path) -> Any:
    return json.loads(path.read_text(encoding="utf-8"))["record"]


@pytest.mark.parametrize("path", GOLDEN, ids=lambda path: path.stem)
def test_the_handler_gets_the_payload_of_each_golden_message(path: Path) -> None:
    """Whoever wrote it, the handler gets the payload."""
    world = ForeignWorld()
    key = "in/orders/" if "prefix" in path.stem else "in/"
    key += "0b6c7f0e-6a1f-4d0e-9a3e-2f1c5d8e7a90"
    world.store(key, CONTENT)
    seen: list[bytes] = []
    consumer = world.consumer(lambda message, _: seen.append(message.read()))
    answer = consumer.handle_lambda({"Records": [record(path)]}, remaining_seconds=60.0)
    assert answer == {"batchItemFailures": []}
    assert seen == [CONTENT]
    assert world.row_of(identity_of(key)).state == "COMPLETED"
    bare = path.stem == "bare-object"
    assert world.telemetry.counts[Metric.FOREIGN_OBJECT if bare else Metric.FOREIGN_POINTER] == 1


def test_the_golden_messages_combine_each_size_attribute_with_each_pointer_class() -> None:
    pairs = set()
    for path in GOLDEN:
        delivery = from_lambda(record(path))
        assert delivery is not None
        body = json.loads(delivery.body)
        if isinstance(body, list):
            pairs |= {(name, body[0]) for name in delivery.attributes if name in FOREIGN_ATTRIBUTES}
    assert len(pairs) == 4


@pytest.mark.parametrize("path", GOLDEN, ids=lambda path: path.stem)
def test_each_golden_message_yields_its_size_and_bucket(path: Path) -> None:
    delivery = from_lambda(record(path))
    assert delivery is not None
    payload: Any = read(unwrapped(delivery), FOREIGN).envelope.payload
    assert (payload.bucket, payload.content_length) == (FOREIGN_BUCKET, len(CONTENT))


# --- Ours -----------------------------------------------------------------------------------------------------------


def test_our_extended_client_pointer_matches_the_expected_bytes() -> None:
    """awslabs/amazon-sqs-python-extended-client-lib#20: which names are written is told, and held."""
    world = ForeignWorld()
    event = Event(
        tenant_id=TENANT, event_type=EVENT_TYPE, message_id="e-1", payload=b"words", content_type="text/plain"
    )
    world.producer().publish(event)
    (one,) = world.queued()
    sha256 = hashlib.sha256(b"words").hexdigest()
    key = object_keys.object_key(tenant_id=TENANT, event_type=EVENT_TYPE, idempotency_key="e-1", sha256=sha256)
    assert one.message.body == (
        '["software.amazon.payloadoffloading.PayloadS3Pointer",'
        f'{{"s3BucketName":"payloads-bucket","s3Key":"{key}","sha256":"{sha256}","contentLength":5,'
        '"contentType":"text/plain","claimCheck":{"v":1,"messageId":"e-1","eventType":"DocumentUploaded",'
        '"eventVersion":1,"publishedAt":"2026-07-06T10:15:30Z","tenantId":"t-1","idempotencyKey":"e-1"}}]'
    )
    mark = one.message.attributes["ExtendedPayloadSize"]
    assert (mark.data_type, mark.value) == ("Number", "5")
