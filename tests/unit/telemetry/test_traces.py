"""Trace and correlation IDs survive dead-lettering and redrives, and spans follow OpenTelemetry's conventions.

Through SQS and the outbox, beside OpenTelemetry's own instrumentation: tests/integration/test_traces.py.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest

from claim_check.dead_letters.messages import redriven_copy
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import PermanentError
from claim_check.handler.message import Message
from claim_check.messages.delivery import Delivery, MessageAttribute
from claim_check.messages.event import Event
from claim_check.settings import WireFormat
from claim_check.spec.limits import SQS_MAX_ATTRIBUTES, USER_ATTRIBUTES_MAX
from tests.support.foreign_world import ForeignWorld, text
from tests.support.harness import EVENT_TYPE, TENANT, Fakes, documents

if TYPE_CHECKING:
    from tests.support.recorded_spans import Spans

W3C_ID = "0af7651916cd43dd8448eb211c80319c"
TRACEPARENT = f"00-{W3C_ID}-b7ad6b7169203331-01"
TRACE_ID = "1-6b0ce1e3-8c6d02daab7cd9289efa3c10"
HEADER = f"Root={TRACE_ID};Parent=53995c3f42cd8ad8;Sampled=1"


@pytest.mark.parametrize("fifo", [False, True], ids=["standard", "FIFO"])
def test_trace_and_correlation_survive_dead_lettering_and_a_redrive(fifo: bool) -> None:
    world = Fakes(fifo=fifo)

    def handle(_: Message, __: Transaction) -> None:
        raise PermanentError("never")

    sent = world.send(trace_header=HEADER)
    for number in range(2):
        world.deliver(world.consumer(handle))
        (dead,) = world.queue.receive_batch(
            world.dlq_url, count=10, wait_seconds=0, visibility_seconds=30, attempt_id=None
        )
        assert dead.trace_header == HEADER
        assert json.loads(dead.body)["correlationId"] == sent.envelope.correlation_id
        line = world.telemetry.lines[-1]
        assert (line.fields["traceId"], line.fields["correlationId"]) == (TRACE_ID, sent.envelope.correlation_id)
        assert len([one for one in world.telemetry.lines if one.level == "error"]) == number + 1
        copy = redriven_copy(dead, reason="HandlerFailed", run="run", now=world.clock.now(), fifo=fifo)
        assert copy.trace_header == HEADER
        world.queue.delete_batch(world.dlq_url, [dead.receipt_handle])
        world.queue.send_batch(world.queue_url, [copy])


@pytest.mark.parametrize(
    "header,trace_id",
    [
        (HEADER, TRACE_ID),
        (f"Parent=53995c3f42cd8ad8;Root={TRACE_ID}", TRACE_ID),
        (f"Root={TRACE_ID}", TRACE_ID),
        (f"Self=1-0-0;Root={TRACE_ID};Lineage=a", TRACE_ID),
        (None, None),
        ("Root=1-6b0ce1e3", None),
        ("Root=payloads/tenants/t-1/secret", None),
        (f"MyRoot={TRACE_ID}", None),
        (f"Root={TRACE_ID}0", None),
    ],
    ids=["usual", "other order", "alone", "with more", "none", "too short", "no id", "another field", "too long"],
)
def test_trace_id_is_the_root_of_the_x_ray_header(header: str | None, trace_id: str | None) -> None:
    delivery = Delivery(sqs_message_id="m", receipt_handle="r", body="", trace_header=header)
    assert delivery.trace_id == trace_id


@pytest.mark.parametrize(
    "attribute,trace_id",
    [
        (text(TRACEPARENT), W3C_ID),
        (text(TRACEPARENT.upper()), TRACE_ID),
        (text(f"00-{'0' * 32}-b7ad6b7169203331-01"), TRACE_ID),
        (text(f"{TRACEPARENT}-payloads/secret"), TRACE_ID),
        (MessageAttribute(data_type="Binary", value=TRACEPARENT.encode()), TRACE_ID),
    ],
    ids=["W3C", "upper case", "no trace", "too long", "binary"],
)
def test_a_valid_traceparent_takes_precedence_over_the_x_ray_header(attribute: MessageAttribute, trace_id: str) -> None:
    attributes = {"traceparent": attribute}
    delivery = Delivery(sqs_message_id="m", receipt_handle="r", body="", attributes=attributes, trace_header=HEADER)
    assert delivery.trace_id == trace_id


# --- Spans ----------------------------------------------------------------------------------------------------------


def event(payload: bytes = b"content", **fields: Any) -> Event:
    """An event whose payload goes to S3."""
    return Event(tenant_id=TENANT, event_type=EVENT_TYPE, payload=payload, content_type="a/b", **fields)


@pytest.mark.parametrize(
    "header, sampled",
    [
        (HEADER, [True]),
        (f"Sampled=0;Parent=53995c3f42cd8ad8;Root={TRACE_ID};Lineage=a", [False]),
        (f"Root={TRACE_ID}", []),
        (f"Root={TRACE_ID};Parent={'0' * 16}", []),
        ("Root=1-x;Parent=53995c3f42cd8ad8", []),
    ],
    ids=["sampled", "not sampled", "no parent", "invalid parent", "invalid root"],
)
def test_a_span_links_to_the_x_ray_header(spans: Spans, header: str, sampled: list[bool]) -> None:
    world = Fakes()
    world.send(trace_header=header)
    world.deliver(world.consumer(documents))
    (processed,) = spans.named("process documents")
    linked = [link.context for link in processed.links]
    assert [(one.trace_id, one.span_id, one.trace_flags.sampled) for one in linked] == [
        (0x6B0CE1E38C6D02DAAB7CD9289EFA3C10, 0x53995C3F42CD8AD8, flag) for flag in sampled
    ]
    assert processed.parent is None


def test_publishing_and_processing_are_one_trace(spans: Spans) -> None:
    world = ForeignWorld()
    world.producer("claim-check", parallel=2).publish_batch([event(), event()])
    world.deliver()
    assert spans.parents() == {
        "send documents": None,
        "put_payload": "send documents",  # in another thread
        "process documents": "send documents",
        "fetch": "process documents",
        "handler": "process documents",
        "commit": "process documents",
    }
    (sent,), processed = spans.named("send documents"), spans.named("process documents")
    assert len({one.context.trace_id for one in spans.all() if one.context}) == 1
    assert [str(one.kind) for one in (sent, *processed)] == ["SpanKind.PRODUCER", *["SpanKind.CONSUMER"] * 2]
    assert [[link.context.span_id for link in one.links] for one in processed] == [[sent.context.span_id]] * 2
    shared = {"messaging.system": "aws_sqs", "messaging.destination.name": "documents"}
    assert sent.attributes == shared | {
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.batch.message_count": 2,
    }
    assert [one.attributes for one in processed] == [
        shared
        | {
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.message.id": str(line.fields["sqsMessageId"]),
        }
        for line in world.telemetry.lines
        if line.event == "received"
    ]


def test_a_failed_span_records_the_error_type_but_not_the_message(spans: Spans) -> None:
    def handle(_: Message, __: Transaction) -> None:
        raise ValueError("secret")

    world = Fakes()
    world.send()
    world.deliver(world.consumer(handle))
    failed = {one.name: (one.attributes or {}).get("error.type") for one in spans.all() if not one.status.is_ok}
    assert failed == {"process documents": "HandlerFailed", "handler": "ValueError"}
    assert "secret" not in "".join(one.to_json() for one in spans.all())


@pytest.mark.parametrize("value", ["00-1-2-01", f"ff-{W3C_ID}-b7ad6b7169203331-01", "✓" * 100_000])
def test_a_malformed_trace_context_is_ignored(spans: Spans, value: str) -> None:
    world = Fakes()
    sent = world.send(attributes={"traceparent": text(value), "tracestate": text("=,=")})
    world.deliver()
    assert world.effects(sent) == 1
    assert spans.parents()["process documents"] is None


@pytest.mark.parametrize("wire_format,names", [("claim-check", 2), ("extended-client", 1)])
def test_trace_attributes_leave_space_for_the_dead_letter_reason(
    spans: Spans, wire_format: WireFormat, names: int
) -> None:
    from opentelemetry import trace

    state = trace.TraceState([("vendor", "1")])
    caller = trace.SpanContext(int(W3C_ID, 16), 1, is_remote=True, trace_flags=trace.TraceFlags(1), trace_state=state)
    full = {f"z{number}": "x" for number in range(USER_ATTRIBUTES_MAX)}
    world = ForeignWorld()
    with trace.use_span(trace.NonRecordingSpan(caller)):
        world.producer(wire_format).publish(event(attributes=full))
    (sent,) = world.queued()
    assert len(sent.message.attributes) == SQS_MAX_ATTRIBUTES - 1
    world.deliver(world.consumer(tenants=["other"]))
    (copy,) = world.queue.messages(world.dlq_url)
    assert copy.message.attributes.keys() == sent.message.attributes.keys() | {"deadLettered"}
    assert [name for name in copy.message.attributes if name.startswith("trace")] == ["traceparent", "tracestate"][
        :names
    ]
    assert str(copy.message.attributes["traceparent"].value).split("-")[1] == W3C_ID
    assert spans.named("process documents")


def test_a_traceparent_set_by_the_caller_is_kept(spans: Spans) -> None:
    world = ForeignWorld()
    world.producer("claim-check").publish(event(attributes={"traceparent": TRACEPARENT}))
    world.deliver(world.consumer(documents))
    (processed,) = spans.named("process documents")
    assert processed.parent is not None
    assert f"{processed.parent.trace_id:032x}" == W3C_ID
