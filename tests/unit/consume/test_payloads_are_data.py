"""In the Extended Client's format, a small payload is the body of its message. It is never read as anything else."""

import json

import pytest

from claim_check.errors import ErrorCode
from claim_check.foreign import extended_client
from claim_check.messages.envelope_codec import encode
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim
from claim_check.spec.wire_format import TEST_PREFIX
from tests.support.foreign_world import ForeignWorld, notification, pointer
from tests.support.harness import EVENT_TYPE, TENANT

ENVELOPE = encode(ForeignWorld().envelope(b"{}", inline=True, identity=f"{TEST_PREFIX}1"))
PAYLOADS = {
    "envelope": ENVELOPE,
    "pointer": pointer("in/1"),
    "notification": notification(ENVELOPE),
    "confirmation": notification("", Type="SubscriptionConfirmation"),
    "indented envelope": " " * 40 + ENVELOPE,
}


def publish(world, payload):
    event = Event(
        EVENT_TYPE, tenant_id=TENANT, message_id="m-1", payload=payload.encode(), content_type="application/json"
    )
    return world.producer().publish(event)


def handled(world):
    calls = []
    world.deliver(world.consumer(lambda message, _: calls.append((message.message_id, message.text()))))
    return calls


@pytest.mark.parametrize("shape", PAYLOADS)
def test_a_payload_that_looks_like_a_message_travels_through_s3(shape):
    world = ForeignWorld()
    assert isinstance(publish(world, PAYLOADS[shape]).payload, Claim)
    assert handled(world) == [("m-1", PAYLOADS[shape])]


@pytest.mark.parametrize("shape", PAYLOADS)
def test_an_inline_payload_from_an_older_release_is_never_parsed_as_a_message(shape):
    world = ForeignWorld()
    body, attributes = extended_client.encode(world.envelope(PAYLOADS[shape].encode(), inline=True, identity="m-1"))
    world.send_body(body, attributes=attributes)
    assert handled(world) == [("m-1", PAYLOADS[shape])]


def test_an_inline_payload_that_looks_like_an_envelope_is_not_accepted_as_one():
    world = ForeignWorld(foreign=None)
    publish(world, json.dumps(json.loads(ENVELOPE) | {"tenantId": "another", "idempotencyKey": "k"}))
    assert handled(world) == []
    assert [code for _, code in world.dead_lettered()] == [ErrorCode.INVALID_ENVELOPE]
