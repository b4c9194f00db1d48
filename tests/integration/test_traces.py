"""Trace and correlation IDs travel from the producer through SQS to the consumer's log.

The emulator drops system attributes in SendMessageBatch, so the test intercepts the message and sends it with
SendMessage. tests/unit/telemetry/test_traces.py covers dead-lettering and redrives.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock

import pytest

from claim_check import Event, Message, PermanentError, Transaction
from claim_check.aws.session import Clients
from claim_check.aws.sqs import SqsQueue
from claim_check.aws.wiring import consumer, producer
from claim_check.dead_letters.messages import redriven_copy
from claim_check.handler.signatures import Handler
from claim_check.messages.delivery import Delivery
from claim_check.outbox.wiring import outbox, relay
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, Destination, ProducerSettings, RelaySettings
from claim_check.spec.object_keys import id_hash
from claim_check.spec.tables import outbox_key
from claim_check_examples.documents import UnreadableFile
from claim_check_ops.local import EmbeddedAws
from tests.support.demo_code import Deployment
from tests.support.unlocked_packages import EXCLUDE_NEWER
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.recorded_spans import Spans

pytestmark = pytest.mark.integration


def error_line(documents: Deployment, message_id: str) -> dict[str, Any] | None:
    """What the consumer logged of an event's failure."""
    lines = documents.aws.lambda_logs(documents.consumer_function)
    found = [json.loads(line) for line in lines if f'"{message_id}"' in line and '"errorCode"' in line]
    return found[0] if found else None


def sent_entry(documents: Deployment, event: Event, trace_header: str) -> dict[str, Any]:
    """The entry of SendMessageBatch by which a producer sends an event; the call itself is not made."""
    clients, entries = Clients(documents.aws.session), list[dict[str, Any]]()

    def take(params: dict[str, Any], **_: Any) -> tuple[Any, dict[str, Any]]:
        call = json.loads(params["body"])
        entries.extend(call["Entries"])
        answer = {
            "Successful": [{"Id": one["Id"], "MessageId": "m", "MD5OfMessageBody": ""} for one in call["Entries"]]
        }
        return type("Answer", (), {"status_code": 200})(), {**answer, "Failed": []}

    clients.sqs.meta.events.register("before-call.sqs.SendMessageBatch", take)  # type: ignore[arg-type]  # an answer ends the call
    publisher = producer(documents.producer, clients=clients, runtime=Runtime())
    publisher.publish(event, trace_header=trace_header)
    (entry,) = entries
    return entry


def test_trace_and_correlation_ids_reach_the_consumer_log(documents: Deployment) -> None:
    trace_id = f"1-{uuid.uuid4().hex[:8]}-{uuid.uuid4().hex[:24]}"
    header = f"Root={trace_id};Parent=53995c3f42cd8ad8;Sampled=1"
    message_id, correlation_id = f"traced-{uuid.uuid4().hex}", f"correlated-{uuid.uuid4().hex}"
    unreadable = Event(
        tenant_id="tenant-9",
        event_type="Export",
        payload=b"a,b\n\xff\xfe,1\n",
        content_type="text/csv",
        message_id=message_id,
        correlation_id=correlation_id,
    )
    entry = sent_entry(documents, unreadable, header)
    assert entry["MessageSystemAttributes"] == {"AWSTraceHeader": {"DataType": "String", "StringValue": header}}

    entry.pop("Id")
    documents.aws.sqs.send_message(QueueUrl=documents.consumer.queue_url, **entry)
    line = wait_until(lambda: error_line(documents, message_id), what="the consumer's line")
    assert (line["traceId"], line["correlationId"]) == (trace_id, correlation_id)
    assert line["errorCode"] == UnreadableFile.code
    logs = "\n".join(documents.aws.lambda_logs(documents.consumer_function))
    assert "documents.UnreadableFile: payload: line" in logs  # the whole traceback, on the emulator only


@pytest.fixture(scope="module")
def sqs_instrumentation(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """It's installed apart, because it pins an older OpenTelemetry."""
    folder = tmp_path_factory.mktemp("instrumentation")
    install = [sys.executable, "-m", "uv", "pip", "install", *EXCLUDE_NEWER, "--python", sys.executable, "--no-deps"]
    subprocess.run([*install, "--target", folder, "opentelemetry-instrumentation-boto3sqs>=0.66b0"], check=True)
    return folder


@pytest.fixture
def instrumented(spans: Spans, sqs_instrumentation: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Spans]:
    """What is recorded beside OpenTelemetry's own instrumentation of SQS, which replaces the context of messages."""
    monkeypatch.syspath_prepend(sqs_instrumentation)
    from opentelemetry.instrumentation.boto3sqs import Boto3SQSInstrumentor

    instrumentor = Boto3SQSInstrumentor()
    instrumentor.instrument()
    yield spans
    instrumentor.uninstrument()


class TracedPipeline:
    """The resources of a pipeline and of an outbox, without functions."""

    def __init__(self, aws: EmbeddedAws) -> None:
        self.name = f"traced-{uuid.uuid4().hex}"
        self.clients = Clients(aws.session)
        self.queue = SqsQueue(self.clients.sqs)
        self.clients.s3.create_bucket(Bucket=self.name)
        source, dead = (self.clients.sqs.create_queue(QueueName=f"{self.name}{end}")["QueueUrl"] for end in ("", "-d"))
        inbox = f"{self.name}-inbox"
        for table in (self.name, inbox):
            self.clients.dynamodb.create_table(
                TableName=table,
                KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
                BillingMode="PAY_PER_REQUEST",
            )
        self.producer = ProducerSettings(bucket=self.name, queue_url=source, before_send_seconds=3600)
        self.consumer = ConsumerSettings(
            consumer=self.name,
            bucket=self.name,
            queue_url=source,
            dlq_url=dead,
            inbox_table=inbox,
            inbox_ttl_seconds=3600,
            handler="",
        )

    def publish(self, event: Event) -> None:
        producer(self.producer, clients=self.clients, runtime=Runtime()).publish(event)

    def stage_and_relay(self, event: Event) -> None:
        settings = RelaySettings(
            name=self.name,
            table=self.name,
            destinations={"traced": Destination(producer=self.producer)},
            ttl_seconds=3600,
        )
        with span_of_a_caller():
            messages = outbox(settings, clients=self.clients, runtime=Runtime())
            with messages.transaction() as tx:
                messages.stage(event, tx)
        key = outbox_key(destination="traced", tenant_id=event.tenant_id, id_hash=id_hash(event.message_id or ""))
        with span_of_a_caller("relay"):
            assert relay(settings, clients=self.clients).run([key], remaining_seconds=60).sent == 1

    def receive(self, queue_url: str) -> list[Delivery]:
        return self.queue.receive_batch(queue_url, count=10, wait_seconds=5, visibility_seconds=60, attempt_id=None)

    def consume(self, handler: Handler) -> None:
        """Invoke a consumer with the message in the queue, and delete it."""
        made = consumer(self.consumer, handler=handler, clients=self.clients, runtime=Runtime())
        (delivery,) = self.receive(self.consumer.queue_url)
        with span_of_a_caller("invocation"):
            (outcome,) = made.handle([delivery], remaining_seconds=60)
        assert outcome.acknowledged
        assert self.queue.delete_batch(self.consumer.queue_url, [delivery.receipt_handle]) == []

    def redrive(self) -> None:
        (dead,) = self.receive(self.consumer.dlq_url or "")
        copy = redriven_copy(dead, reason="HandlerFailed", run="run", now=time.time(), fifo=False)
        (sent,) = self.queue.send_batch(self.consumer.queue_url, [copy])
        assert sent.sqs_message_id


@contextmanager
def span_of_a_caller(name: str = "request") -> Iterator[None]:
    """A span of the application's own, or of a Lambda layer."""
    from opentelemetry import trace

    with trace.get_tracer("caller").start_as_current_span(name):
        yield


@pytest.mark.parametrize("through_outbox", [False, True], ids=["published", "through the outbox"])
def test_message_keeps_its_trace_through_dead_lettering_and_redrive(
    embedded_aws: EmbeddedAws,
    instrumented: Spans,
    through_outbox: bool,
) -> None:
    """Also when it is dead-lettered and sent back."""
    pipeline = TracedPipeline(embedded_aws)

    def handle(message: Message, _: Transaction) -> None:
        if not message.redriven:
            raise PermanentError("not yet")

    event = Event.json({"a": 1}, tenant_id="tenant-9", event_type="Export", message_id="traced")
    if through_outbox:
        pipeline.stage_and_relay(event)
    else:
        with span_of_a_caller():
            pipeline.publish(event)
    pipeline.consume(handle)
    pipeline.redrive()
    pipeline.consume(handle)

    (request,) = instrumented.named("request")
    (created,) = instrumented.named(f"{'create' if through_outbox else 'send'} {pipeline.name}")
    processed, invocations = instrumented.named(f"process {pipeline.name}"), instrumented.named("invocation")
    assert request.context
    assert created.context
    for one, invocation in zip(processed, invocations, strict=True):
        assert one.parent
        assert one.parent.trace_id == request.context.trace_id
        assert one.parent.span_id == created.context.span_id
        assert [link.context for link in one.links] == [one.parent, invocation.context]


def publish_to(destination: str, client: Mock, trace_header: str | None = None, **attributes: str) -> None:
    settings = ProducerSettings(bucket="payloads", queue_url=destination, before_send_seconds=3600, inline="auto")
    publisher = producer(settings, clients=Mock(client=lambda *_: client), runtime=Runtime())
    event = Event.json(1, tenant_id="t", event_type="Export", attributes=attributes)
    publisher.publish(event, trace_header=trace_header)


@pytest.mark.usefixtures("spans")
@pytest.mark.parametrize("own_trace", [{}, {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}])
def test_a_call_to_sns_is_instrumented_unless_that_would_replace_a_trace(own_trace: dict[str, str]) -> None:
    from opentelemetry.instrumentation.utils import is_instrumentation_enabled

    def publish_batch(**_: object) -> object:
        assert is_instrumentation_enabled() == (not own_trace)
        return {"Successful": [{"Id": "0", "MessageId": "m"}]}

    publish_to("arn:aws:sns:eu-west-1:111122223333:orders", Mock(publish_batch=publish_batch), **own_trace)


@pytest.mark.parametrize("length, is_sent", [(500, True), (501, False)])
def test_a_trace_header_that_eventbridge_would_reject_is_left_out(length: int, is_sent: bool) -> None:
    client = Mock()
    client.put_events.return_value = {"Entries": [{"EventId": "e"}]}
    publish_to("arn:aws:events:eu-west-1:111122223333:event-bus/orders", client, "Root=".ljust(length, "1"))
    (entry,) = client.put_events.call_args.kwargs["Entries"]
    assert ("TraceHeader" in entry) == is_sent
