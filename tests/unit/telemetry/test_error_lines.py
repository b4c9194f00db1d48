"""Each error code's log line has all of its fields, and leaks no payload, object key, or text from the handler."""

import hashlib
import io
import json
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import pytest
from aws_lambda_powertools import Logger

from claim_check import errors
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ERROR_CODES, ErrorCode
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.messages.delivery import MessageAttribute
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.settings import ForeignMessages
from claim_check.spec.object_keys import key_hash
from claim_check.spec.wire_format import ATTRIBUTE_PAYLOAD_SIZE
from claim_check.testing.faults import Crash
from tests.support.canary import Canary
from tests.support.foreign_world import FOREIGN_BUCKET, pointer, size
from tests.support.handler_errors import Unreadable
from tests.support.harness import BUCKET, DOCUMENTS, EVENT_TYPE, TENANT, TTL_SECONDS, Fakes, chunks

TRACE_ID = "1-6b0ce1e3-8c6d02daab7cd9289efa3c10"
TRACE = f"Root={TRACE_ID};Parent=53995c3f42cd8ad8;Sampled=1"
ELSEWHERE = frozenset({ErrorCode.INVALID_NOTIFICATION})
"""Codes of other programs than the consumer: of the ingester."""

UNREADABLE = frozenset({ErrorCode.INVALID_ENVELOPE, ErrorCode.UNVERIFIED_PAYLOAD})
"""Codes of messages that nobody can read: their lines say which message it was, and no more."""


@dataclass
class Told(Fakes):
    """A consumer that emits logs and metrics as it does in Lambda, and whose payloads contain a canary.

    Attributes:
        canary: What must leak nowhere.
        log: The lines so far.
    """

    canary: Canary = field(default_factory=Canary)
    log: io.StringIO = field(default_factory=io.StringIO)

    def __post_init__(self) -> None:
        super().__post_init__()
        logger = Logger(service=f"documents-{uuid.uuid4()}", stream=self.log, location=None)
        self.telemetry = PowertoolsTelemetry(service="documents", logger=logger)  # type: ignore[assignment]  # the real one

    def put(self, **claim: Any) -> Envelope:
        """An event whose payload carries the canary; not sent yet."""
        envelope = self.envelope(self.canary.payload(200), **claim)
        self.canary.keep(self.key_of(envelope), *self.objects.keys(BUCKET))
        return envelope

    @staticmethod
    def key_of(envelope: Envelope) -> str:
        key: str = getattr(envelope.payload, "key")  # noqa: B009 - of a claim
        return key

    def post(self, envelope: Envelope) -> None:
        self.send(envelope, trace_header=TRACE)

    def error_lines(self) -> list[dict[str, Any]]:
        lines = [json.loads(line) for line in self.log.getvalue().splitlines()]
        return [line for line in lines if "errorCode" in line]

    def places(self, printed: str) -> Mapping[str, list[str]]:
        """Everywhere that a canary must not be."""
        copies = self.queue.messages(self.dlq_url)
        return {
            "log": self.log.getvalue().splitlines(),
            "metric": printed.splitlines(),
            "DLQ attribute": [str(one.value) for copy in copies for one in copy.message.attributes.values()],
            "inbox row": [f"{row.last_code} {row.last_message}" for row in self.table.rows.values()],
        }


type Make = Callable[[Told], tuple[Handler, dict[str, Any]]]


def talkative(message: Message, _: Transaction) -> None:
    """A handler whose error quotes the payload and its key."""
    text = message.read().decode()
    try:
        json.loads(text)
    except ValueError as error:
        raise RuntimeError(f"cannot use {text}") from error


def thorough(message: Message, tx: Transaction) -> None:
    """A handler that reads all, and writes a row."""
    for _ in chunks(message):
        pass
    tx.put(DOCUMENTS, {"pk": f"{message.tenant_id}#{message.idempotency_key}"})


def _missing(world: Told) -> tuple[Handler, dict[str, Any]]:
    envelope = world.put()
    world.objects.delete(BUCKET, world.key_of(envelope))
    world.post(envelope)
    return thorough, {"max_attempts": 1}


def _denied(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    world.faults.fail("open", errors.AccessDenied("S3 denied the read: AccessDenied"), times=9)
    return thorough, {"max_attempts": 1}


def _unavailable(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    world.post(world.put())  # where all fail, the batch as a whole does
    world.faults.fail("open", errors.Unavailable("S3: SlowDown"))
    return thorough, {}


def _tampered(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put(sha256=hashlib.sha256(b"another").hexdigest()))
    return thorough, {}


def _too_large(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    return thorough, {"max_payload_bytes": 10}


def _wrong_type(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    return thorough, {"content_types": ["image/png"]}


def _no_envelope(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.send_body(f"{{not JSON {world.canary.token}", trace_header=TRACE)
    return thorough, {}


def _wrong_field(world: Told) -> tuple[Handler, dict[str, Any]]:
    document = json.loads(encode(world.put()))
    document["payloadRef"]["contentLength"] = world.canary.token
    world.send_body(json.dumps(document), trace_header=TRACE)
    return thorough, {}


def _new_version(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(replace(world.put(), event_version=7))
    return thorough, {"event_types": {EVENT_TYPE: [1]}}


def _untrusted(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put(key=f"elsewhere/{world.canary.token}.pdf"))
    return thorough, {}


def _unverified(world: Told) -> tuple[Handler, dict[str, Any]]:
    key = f"in/{world.canary.token}"
    world.canary.keep(key)
    attributes: dict[str, MessageAttribute] = {ATTRIBUTE_PAYLOAD_SIZE: size(300_000)}
    world.send_body(pointer(key), attributes=attributes, trace_header=TRACE)
    foreign = ForeignMessages(tenant_id=TENANT, event_type=EVENT_TYPE, buckets=(FOREIGN_BUCKET,))
    return thorough, {"foreign": foreign}


def _conflicting(world: Told) -> tuple[Handler, dict[str, Any]]:
    first = world.put()
    world.post(first)
    world.deliver()
    world.post(world.put(identity=first.idempotency_key))
    return thorough, {}


def _stale(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    world.clock.advance(TTL_SECONDS + 1)
    return thorough, {}


def _failing(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    return talkative, {"max_attempts": 1}


def _crashing(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())

    def crash(message: Message, _: Transaction) -> None:
        raise Crash(message.read().decode())

    consumer = world.consumer(crash)
    with pytest.raises(Crash):
        world.deliver(consumer)
    world.clock.advance(3600)
    return thorough, {"max_attempts": 1}


def _no_json(world):
    world.post(world.put())
    return lambda message, _: message.json(), {}


def _uncommitted(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())
    world.table.refuse_write = 0
    return thorough, {"max_attempts": 1}


def _out_of_time(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())

    def slow(message: Message, _: Transaction) -> None:
        world.clock.advance(3600)
        message.read()

    return slow, {"max_attempts": 1}


def _lost(world: Told) -> tuple[Handler, dict[str, Any]]:
    envelope = world.put()
    sent = world.send(envelope, trace_header=TRACE)

    def late(message: Message, _: Transaction) -> None:
        message.read()
        world.seed_row(sent, "IN_PROGRESS", owner="another", lease_until=world.clock.now() + 100)

    return late, {}


def _declared(error: Callable[[str], errors.ConsumeError]) -> Make:
    """What a handler raises itself, in words of its own."""

    def make(world: Told) -> tuple[Handler, dict[str, Any]]:
        world.post(world.put())

        def handle(message: Message, _: Transaction) -> None:
            message.read()
            raise error("the domain's record is another one")

        return handle, {}

    return make


def _own(world: Told) -> tuple[Handler, dict[str, Any]]:
    world.post(world.put())

    def handle(message: Message, _: Transaction) -> None:
        raise Unreadable(message.read().decode())

    return handle, {}


CASES: Mapping[str, tuple[str, Make]] = {
    "object gone": (ErrorCode.MISSING_PAYLOAD, _missing),
    "read denied": (ErrorCode.ACCESS_DENIED, _denied),
    "S3 is down": (ErrorCode.UNAVAILABLE, _unavailable),
    "other bytes": (ErrorCode.CHECKSUM_MISMATCH, _tampered),
    "too large": (ErrorCode.PAYLOAD_TOO_LARGE, _too_large),
    "other media type": (ErrorCode.UNSUPPORTED_CONTENT_TYPE, _wrong_type),
    "no JSON": (ErrorCode.INVALID_PAYLOAD, _no_json),
    "no envelope": (ErrorCode.INVALID_ENVELOPE, _no_envelope),
    "a field of another kind": (ErrorCode.INVALID_ENVELOPE, _wrong_field),
    "event of a newer version": (ErrorCode.UNSUPPORTED_VERSION, _new_version),
    "key elsewhere": (ErrorCode.UNTRUSTED_REFERENCE, _untrusted),
    "Extended Client's pointer": (ErrorCode.UNVERIFIED_PAYLOAD, _unverified),
    "identity known with other content": (ErrorCode.CONFLICT, _conflicting),
    "older than the inbox remembers": (ErrorCode.STALE, _stale),
    "handler's text quotes the payload": (ErrorCode.HANDLER_FAILED, _failing),
    "process died": (ErrorCode.HANDLER_CRASHED, _crashing),
    "a write was refused": (ErrorCode.COMMIT_FAILED, _uncommitted),
    "time is up": (ErrorCode.DEADLINE_EXCEEDED, _out_of_time),
    "the lease went to another": (errors.LostLease.code, _lost),
    "the domain knows another claim": (ErrorCode.CLAIM_MISMATCH, _declared(errors.ClaimMismatch)),
    "staged already": (ErrorCode.ALREADY_STAGED, _declared(errors.AlreadyStaged)),
    "an endpoint fails": (ErrorCode.ENDPOINT_FAILED, _declared(partial(errors.EndpointFailed, seconds=1))),
    "an endpoint is paused": (ErrorCode.ENDPOINT_PAUSED, _declared(partial(errors.EndpointPaused, seconds=1))),
    "an endpoint refuses": (ErrorCode.ENDPOINT_REFUSED, _declared(errors.EndpointRefused)),
    "a code of the handler's own": (Unreadable.code, _own),
}


def test_the_test_cases_cover_every_consumer_error_code() -> None:
    raised_elsewhere = ELSEWHERE | {ErrorCode.OUTBOX_FULL}
    assert {code for code, _ in CASES.values()} >= ERROR_CODES - raised_elsewhere


@pytest.mark.parametrize("name", CASES)
def test_each_error_log_line_has_all_fields_and_leaks_no_sensitive_data(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    code, make = CASES[name]
    world = Told()
    handler, options = make(world)
    world.deliver(world.consumer(handler, **options))
    (line,) = [line for line in world.error_lines() if line["errorCode"] == code]

    assert line["level"] == "ERROR"
    assert (line["queue"], line["receiveCount"], line["traceId"]) == ("documents", line["receiveCount"], TRACE_ID)
    assert line["sqsMessageId"]
    if code not in UNREADABLE:
        assert (line["tenantId"], line["eventType"]) == (TENANT, EVENT_TYPE)
        assert line["messageId"]
        assert line["correlationId"] == f"correlation of {line['messageId']}"
        assert json.loads(line["domainRef"]) == {"documentId": "doc-789"}
        assert line["payloadBucket"] == BUCKET
        assert line["payloadKeyHash"] in {key_hash(secret) for secret in world.canary.secrets}
        assert line["payloadSizeBytes"] == len(world.canary.payload(200))

    printed = capsys.readouterr().out
    places = world.places(printed)
    assert [name for name, texts in places.items() if not texts] in ([], ["DLQ attribute"], ["inbox row"])
    assert any(f'"{code}"' in text for text in places["metric"]), "it is a metric, too"
    if code not in UNREADABLE | {ErrorCode.MISSING_PAYLOAD}:
        stored = [world.objects.content(BUCKET, key) or b"" for key in world.objects.keys(BUCKET)]
        assert any(world.canary.token.encode() in content for content in stored), "where it may be"
    assert world.canary.leaks(places) == []
