"""With real adapters, the producer and its entry point make the expected requests and send the right messages."""

import asyncio
import base64
import io
import json
import uuid
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import boto3
import pytest
from fastapi.testclient import TestClient

from claim_check import Claim, Event, Inline, PayloadConflict, Published
from claim_check.aws.session import Clients
from claim_check.aws.wiring import producer
from claim_check.messages import envelope_codec
from claim_check.messages.envelope import Envelope
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check.publish.producer import Producer
from claim_check.runtime import Runtime
from claim_check.settings import ProducerSettings
from claim_check_ops.local import EmbeddedAws
from tests.support.examples import load
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.lambda_runtime import new_entry_point

pytestmark = pytest.mark.integration


@dataclass
class RecordedProducer:
    """A bucket, a queue, a producer, and every request it makes."""

    aws: EmbeddedAws
    bucket: str
    queue_url: str
    producer: Producer
    requests: Counter[str]

    def received(self) -> list[Envelope]:
        found: list[Envelope] = []
        while messages := self.aws.sqs.receive_message(QueueUrl=self.queue_url, MaxNumberOfMessages=10).get("Messages"):
            found += [envelope_codec.decode(message["Body"]) for message in messages]
        return found


@pytest.fixture
def world(embedded_aws: EmbeddedAws, monkeypatch: pytest.MonkeyPatch) -> RecordedProducer:
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    bucket = f"publishing-{uuid.uuid4()}"
    embedded_aws.s3.create_bucket(Bucket=bucket)
    queue_url = embedded_aws.sqs.create_queue(QueueName=bucket)["QueueUrl"]
    clients, requests = Clients(boto3.Session()), Counter[str]()
    for client in (clients.s3, clients.sqs):
        client.meta.events.register("before-send", lambda request, **_: _count(requests, request))
    settings = ProducerSettings(bucket=bucket, queue_url=queue_url, before_send_seconds=3600)
    made = producer(settings, clients=clients, runtime=Runtime(telemetry=RecordedTelemetry()))
    return RecordedProducer(embedded_aws, bucket, queue_url, made, requests)


def _count(requests: Counter[str], request: Any) -> None:
    target = request.headers.get("X-Amz-Target")
    requests[target.decode().rpartition(".")[2] if target else request.method] += 1


def pdf(payload: bytes | Path | io.BytesIO = b"%PDF-1.7", **fields: Any) -> Event:
    return Event(
        tenant_id="t-1", event_type="DocumentUploaded", payload=payload, content_type="application/pdf", **fields
    )


def test_publishing_a_claim_takes_one_put_and_one_send(world: RecordedProducer) -> None:
    result = world.producer.publish(pdf())
    assert world.requests == {"PUT": 1, "SendMessageBatch": 1}
    (found,) = world.received()
    assert found.payload == result.payload
    assert isinstance(found.payload, Claim)
    head = world.aws.s3.head_object(Bucket=world.bucket, Key=found.payload.key)
    assert head["ContentType"] == "application/pdf"
    assert head["Metadata"] == {
        "tenant-id": "t-1",
        "event-id": result.message_id,
        "sha256": result.sha256,
    }


def test_ten_inline_messages_are_published_in_one_request(world: RecordedProducer) -> None:
    results = world.producer.publish_batch(Event.json({"n": n}, tenant_id="t-1", event_type="Noted") for n in range(10))
    assert world.requests == {"SendMessageBatch": 1}
    assert all(isinstance(result, Published) and isinstance(result.payload, Inline) for result in results)
    assert len(world.received()) == 10


def test_large_file_published_by_path_reads_back_with_a_valid_checksum(world: RecordedProducer, tmp_path: Path) -> None:
    path = tmp_path / "large.bin"
    path.write_bytes(bytes(range(256)) * 32 * 1024)
    result = world.producer.publish(pdf(path))
    assert isinstance(result.payload, Claim)
    body = world.aws.s3.get_object(Bucket=world.bucket, Key=result.payload.key)["Body"]
    stream = VerifiedStream(cast("Any", body), content_length=path.stat().st_size, sha256=result.sha256)
    stream.finish()
    assert stream.verified


def test_republishing_an_event_reuses_the_stored_payload(world: RecordedProducer) -> None:
    made = pdf(message_id="m-1")
    first, second = world.producer.publish(made), world.producer.publish(made)
    assert first.payload == second.payload
    assert world.requests == {"PUT": 2, "HEAD": 1, "SendMessageBatch": 2}


def test_different_content_at_the_events_key_raises_payload_conflict(world: RecordedProducer) -> None:
    made = pdf(message_id="m-1")
    claim = world.producer.publish(made).payload
    assert isinstance(claim, Claim)
    world.aws.s3.put_object(Bucket=world.bucket, Key=claim.key, Body=b"tampered")
    with pytest.raises(PayloadConflict):
        world.producer.publish(made)


@dataclass
class Context:
    aws_request_id: str = "request-1"


@pytest.fixture
def configured(world: RecordedProducer, monkeypatch: pytest.MonkeyPatch) -> RecordedProducer:
    monkeypatch.setenv("CLAIM_CHECK_BUCKET", world.bucket)
    monkeypatch.setenv("CLAIM_CHECK_QUEUE_URL", world.queue_url)
    monkeypatch.setenv("CLAIM_CHECK_BEFORE_SEND_SECONDS", "3600")
    monkeypatch.setattr("claim_check.publish.wiring.shared", lambda: Clients(boto3.Session()))
    return world


def test_producer_function_publishes_and_returns_the_result(
    configured: RecordedProducer, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("POWERTOOLS_METRICS_DISABLED", "false")  # this process isn't Lambda
    base = {"tenantId": "t-1", "eventType": "DocumentUploaded"}
    context = cast("Any", Context())
    function = new_entry_point("producer")
    inline = function(base | {"payload": {"a": 1}}, context)
    claim = function(base | {"payloadBase64": base64.b64encode(b"%PDF").decode()}, context)
    json.dumps([inline, claim])
    assert (inline["delivery"], claim["delivery"], claim["contentLength"]) == ("inline", "claim", 4)
    assert (inline["messageId"], claim["messageId"]) == ("request-1", "request-1")
    payloads = [found.payload for found in configured.received()]
    hashes = {payload.sha256 for payload in payloads if isinstance(payload, Inline | Claim)}
    assert hashes == {inline["sha256"], claim["sha256"]}
    emitted = [json.loads(line) for line in capsys.readouterr().out.splitlines() if '"_aws"' in line]
    assert [document["Published"] for document in emitted] == [[1.0], [1.0]]


def test_fastapi_endpoint_publishes_an_upload(world: RecordedProducer, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = ProducerSettings.to_environment(bucket=world.bucket, queue_url=world.queue_url, before_send_seconds=3600)
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    content = b"%PDF" * 500_000  # Starlette keeps more than 1 MiB in a temporary file
    with TestClient(load("publishing/endpoint.py").app) as client:
        answer = client.put("/documents/7/versions/2", files={"file": ("contract.pdf", content)})
    (received,) = world.received()
    claim = received.payload
    assert (answer.status_code, answer.json()) == (202, {"sha256": claim.sha256})
    assert (received.message_id, claim.content_type) == ("7-v2", "application/pdf")
    assert world.aws.s3.get_object(Bucket=claim.bucket, Key=claim.key)["Body"].read() == content


def test_canceling_an_async_upload_leaves_no_object_or_message(world: RecordedProducer) -> None:
    file = io.BytesIO(b"%PDF" * 500_000)

    async def main() -> None:
        loop = asyncio.get_running_loop()

        async def cancel() -> None:
            publishing.cancel()

        def on_progress(step: str, *_: int) -> None:
            if step == "upload":
                asyncio.run_coroutine_threadsafe(cancel(), loop).result()

        publishing = asyncio.create_task(world.producer.publish_async(pdf(file), on_progress=on_progress))
        await publishing

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert (file.tell(), world.received()) == (0, [])
    assert "Contents" not in world.aws.s3.list_objects_v2(Bucket=world.bucket)
