"""A CloudEvent can carry any content in its message, and the receiver learns which type it has."""

import base64
import hashlib
import json

import pytest

from claim_check import Event
from claim_check.settings import ForeignMessages
from claim_check.spec.wire_format import ENDPOINT
from claim_check.webhooks import delivery_id
from tests.support.fakes.webhooks import InMemoryEndpoints
from tests.support.harness import EVENT_TYPE, TENANT
from tests.support.webhook_world import Deliveries


@pytest.fixture
def deliveries(monkeypatch):
    return Deliveries(monkeypatch, InMemoryEndpoints("https://a"))


def deliver(deliveries, content_type, content):
    event = {"specversion": "1.0", "id": "1", "source": "erp", "type": EVENT_TYPE, "datacontenttype": content_type}
    world = deliveries.world
    world.send_body(json.dumps(event | {"data_base64": base64.b64encode(content).decode()}))
    foreign = ForeignMessages(tenant_id=TENANT)
    world.settle(
        lambda: world.consumer(lambda message, _: deliveries.handler.handle(message), access="none", foreign=foreign)
    )
    ((_, _, body, _),) = deliveries.requests
    return body


@pytest.mark.parametrize(
    "content_type, content",
    [("text/csv", b"a,b\n1,2\n"), ("text/csv; charset=utf-8", b"42\n"), ("image/png", b"\x89PNG")],
)
def test_a_payload_keeps_its_content_type_and_fingerprint(deliveries, content_type, content):
    assert deliver(deliveries, content_type, content)["payload"]["contentType"] == content_type
    fingerprints = {row.fingerprint for row in deliveries.world.table.rows.values()}
    assert fingerprints == {f"{hashlib.sha256(content).hexdigest()}:{EVENT_TYPE}:1"}


@pytest.mark.parametrize("content_type, data", [("application/vnd.erp+json", 7), ("text/plain", {"a": 1}), (None, [1])])
def test_json_arrives_in_the_request(deliveries, content_type, data):
    assert deliver(deliveries, content_type, json.dumps(data).encode())["data"] == data


def test_a_malformed_content_type_does_not_stop_the_delivery(deliveries):
    assert deliver(deliveries, "tëxt", b"a,b")["payload"]["contentType"] == "application/octet-stream"


def test_a_delivery_that_was_queued_as_json_is_still_a_duplicate(deliveries):
    queued = Event(
        EVENT_TYPE,
        tenant_id=TENANT,
        message_id=delivery_id("erp#1", "e-0"),
        payload=b"a,b",
        content_type="application/json",
    )
    object.__setattr__(queued, "domain_ref", {ENDPOINT: "e-0"})  # only the handler can set this key
    deliveries.handler.producer.publish(queued)
    deliver(deliveries, "text/csv", b"a,b")
    assert [row.state for row in deliveries.world.table.rows.values()] == ["COMPLETED"] * 2
    assert not deliveries.world.queue.messages(deliveries.world.dlq_url)
