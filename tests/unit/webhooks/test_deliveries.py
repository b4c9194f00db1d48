"""The data of an event never decides where it is delivered, and every valid envelope is delivered."""

import base64
import hashlib
import json
from dataclasses import replace

import pytest

from claim_check import testing
from claim_check.errors import ErrorCode, PublishError
from claim_check.messages.envelope_codec import decode
from claim_check.messages.event import AcceptedEvent, Event
from claim_check.messages.payload_kinds import Claim
from claim_check.publish.invocation import to_event
from claim_check.settings import ForeignMessages
from claim_check.spec.wire_format import ENDPOINT, STORED
from claim_check.webhooks import delivery_id
from claim_check.webhooks.https import Answer
from tests.support.fakes.webhooks import InMemoryEndpoints
from tests.support.harness import EVENT_TYPE, TENANT
from tests.support.upload_world import UploadWorld, declaration
from tests.support.webhook_world import Deliveries

HASH = hashlib.sha256(b"event-1#e-0").hexdigest()
MARKERS = [
    {ENDPOINT: "nobody"},
    {ENDPOINT: "e-0"},
    {ENDPOINT: "e-2"},
    {STORED: 1},
    {ENDPOINT: "e-2", STORED: 1, f"~{ENDPOINT}": "a", f"~~{STORED}": "b", "~other": "c"},
]


@pytest.fixture
def deliveries(monkeypatch):
    endpoints = InMemoryEndpoints("https://a", "https://b", "https://other-type")
    endpoints.add(replace(endpoints.rows["e-2"], event_types=("Other",)))
    return Deliveries(monkeypatch, endpoints)


def received(deliveries, field):
    deliveries.settle()
    return {url: body.get(field) for _, url, body, _ in deliveries.requests}


def queued_by_0_2(domain_ref, body):
    return json.dumps(
        {
            "v": 1,
            "messageId": HASH,
            "eventType": EVENT_TYPE,
            "eventVersion": 1,
            "tenantId": TENANT,
            "correlationId": "event-1",
            "idempotencyKey": HASH,
            "domainRef": domain_ref,
            "inline": {"contentType": "application/json", "body": body},
        }
    )


@pytest.mark.parametrize("domain_ref", MARKERS, ids=str)
def test_a_publishers_domain_ref_cannot_select_an_endpoint(deliveries, domain_ref):
    event = Event.json({"total": 7}, event_type=EVENT_TYPE, tenant_id=TENANT, domain_ref=domain_ref)
    deliveries.handler.producer.publish(event)
    assert received(deliveries, "domainRef") == {"https://a": domain_ref, "https://b": domain_ref}
    assert received(deliveries, "data") == {"https://a": {"total": 7}, "https://b": {"total": 7}}


@pytest.mark.parametrize("domain_ref", MARKERS, ids=str)
def test_an_uploader_cannot_choose_the_webhook_endpoints_through_the_domain_ref_field(deliveries, domain_ref):
    uploads = UploadWorld()
    declared = declaration(messageId=HASH, idempotencyKey=HASH, domainRef=domain_ref)
    uploads.uploaded(declared)
    assert uploads.confirm(declared)[0] == 200
    (queued,) = uploads.world.queued()
    deliveries.world.send_body(queued.message.body)
    assert received(deliveries, "domainRef") == {"https://a": domain_ref, "https://b": domain_ref}


@pytest.mark.parametrize("key", [None, HASH])
@pytest.mark.parametrize("domain_ref", MARKERS, ids=str)
def test_a_publisher_cannot_forge_a_delivery_to_one_endpoint(deliveries, key, domain_ref):
    invocation = {"tenantId": TENANT, "eventType": EVENT_TYPE, "payload": {}, "domainRef": domain_ref}
    event = to_event(invocation | {"messageId": HASH, "idempotencyKey": key}, message_id="request-1")
    deliveries.handler.producer.publish(event)
    assert received(deliveries, "domainRef") == {"https://a": domain_ref, "https://b": domain_ref}


def test_webhook_routing_metadata_is_passed_unchanged_to_a_non_webhook_handler():
    seen = []
    testing.run(lambda message, _: seen.append(message), message_id=HASH, domain_ref={ENDPOINT: "erp"})
    assert [(one.message_id, json.dumps(one.domain_ref)) for one in seen] == [(HASH, '{"webhook.endpoint": "erp"}')]


def test_the_inbox_copy_of_a_message_records_that_the_message_is_for_all_endpoints(deliveries):
    envelope = decode(json.dumps(json.loads(queued_by_0_2({ENDPOINT: "e-0"}, "{}")) | {"forAllEndpoints": True}))
    sent = deliveries.world.send(envelope)
    deliveries.settle()
    assert json.loads(deliveries.world.row(sent).kept_message.rebuilt_body)["forAllEndpoints"] is True


def test_an_endpoint_never_receives_an_event_type_that_it_does_not_subscribe_to(deliveries):
    deliveries.world.send_body(queued_by_0_2({ENDPOINT: "e-2"}, "{}"))
    assert received(deliveries, "data") == {}
    assert [code for _, code in deliveries.world.dead_lettered()] == [ErrorCode.ENDPOINT_REFUSED]


def test_a_delivery_queued_by_release_0_2_is_sent(deliveries):
    deliveries.world.send_body(queued_by_0_2({"invoice": 7, "webhook.endpoint": "e-0"}, '{"total":7}'))
    assert received(deliveries, "data") == {"https://a": {"total": 7}}
    ((*_, body, headers),) = deliveries.requests
    assert (body["domainRef"], headers["webhook-id"]) == ({"invoice": 7}, HASH)


def test_a_claim_queued_by_release_0_2_is_sent_as_a_link(deliveries):
    claim = deliveries.world.envelope().payload
    deliveries.world.send_body(queued_by_0_2({"webhook.endpoint": "e-0", "webhook.stored": 1}, claim.to_json()))
    assert received(deliveries, "payload")["https://a"]["sha256"] == claim.sha256


def test_a_delivery_keeps_its_stored_format(deliveries):
    sent = deliveries.world.send(deliveries.world.envelope(identity="event-1"))
    deliveries.world.deliver(deliveries.consumer())
    first = decode(deliveries.world.queued()[0].message.body)
    assert (first.message_id, first.idempotency_key) == (HASH, HASH)
    assert first.domain_ref == {"documentId": "doc-789", "webhook.endpoint": "e-0", "webhook.stored": 1}
    assert Claim.from_json(first.payload.body) == sent.envelope.payload


@pytest.mark.parametrize(
    "fields",
    [
        {"domain_ref": {"id": 2**63 - 1}},
        {"domain_ref": {"note": "line\nfeed", "": "no name", "half": "\ud800"}},
        {"domain_ref": {"long": "x" * 20_000}},
        {"correlation_id": "line\nfeed"},
        {"correlation_id": None, "message_id": "claim-check:test:\t"},
        {"event_version": 0},
        {"event_version": 2**40},
    ],
    ids=lambda fields: ascii(fields)[:50],
)
@pytest.mark.parametrize("inline", [True, False])
def test_envelope_is_delivered_even_if_the_event_constructor_would_reject_its_fields(deliveries, fields, inline):
    envelope = replace(deliveries.world.envelope(b"{}", inline=inline), **fields)
    deliveries.world.send(envelope)
    assert received(deliveries, "domainRef") == {"https://a": envelope.domain_ref, "https://b": envelope.domain_ref}


def test_an_event_too_large_to_queue_as_a_delivery_is_dead_lettered_at_once(deliveries):
    envelope = replace(deliveries.world.envelope(b"{}", inline=True), domain_ref={"long": "x" * (2**20 - 600)})
    sent = deliveries.world.send(envelope)
    deliveries.world.deliver(deliveries.consumer())
    assert [code for _, code in deliveries.world.dead_lettered()] == [ErrorCode.INVALID_ENVELOPE]
    assert deliveries.world.row(sent).last_message.startswith("domainRef: ")


@pytest.mark.parametrize("status, level", [(204, "info"), (410, "error")])
def test_the_log_leads_from_a_webhook_id_to_its_event(deliveries, status, level):
    deliveries.answers = lambda _: Answer(str(status), status)
    deliveries.handler.producer.publish(Event.json({}, event_type=EVENT_TYPE, tenant_id=TENANT, message_id="order-1"))
    deliveries.settle()
    lines = [line.fields for line in deliveries.world.telemetry.lines if line.level == level]
    logged = {fields["webhookId"]: fields["correlationId"] for fields in lines if "webhookId" in fields}
    assert logged == {headers["webhook-id"]: "order-1" for *_, headers in deliveries.requests}
    assert len(logged) == 2


def in_both_forms(first_in_s3):
    event = Event.json({"total": 7}, event_type=EVENT_TYPE, tenant_id=TENANT, message_id="event-1")
    return replace(event, sensitive=first_in_s3), replace(event, sensitive=not first_in_s3)


@pytest.mark.parametrize("first_in_s3", [False, True])
def test_an_event_that_is_repeated_in_the_other_form_is_a_duplicate(deliveries, first_in_s3):
    for event in in_both_forms(first_in_s3):
        assert isinstance(deliveries.handler.producer.publish(event).payload, Claim) == event.sensitive
        deliveries.settle()
    assert sorted(url for _, url, _, _ in deliveries.requests) == ["https://a", "https://b"]
    assert deliveries.world.dead_lettered() == []


@pytest.mark.parametrize("first_in_s3", [False, True])
def test_each_endpoint_gets_one_request_if_the_other_form_resumes_a_dispatch(monkeypatch, first_in_s3):
    urls = [f"https://{number:02}" for number in range(11)]
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints(*urls))
    world = deliveries.world
    first, second = in_both_forms(first_in_s3)
    deliveries.handler.producer.publish(first)
    world.faults.fail("send_batch", PublishError("AccessDenied"), skip=1)  # the request with the eleventh delivery
    deliveries.consumer().handle_lambda(world.queue.lambda_event(world.queue_url, 1), remaining_seconds=900)
    deliveries.handler.producer.publish(second)
    deliveries.settle()
    assert sorted(url for _, url, _, _ in deliveries.requests) == urls
    assert [code for _, code in world.dead_lettered()] == [ErrorCode.CONFLICT] * 10


# --- CloudEvents ------------------------------------------------------------------------------------------------------
# A CloudEvent can carry any content in its message, and the receiver learns which type it has.


@pytest.fixture
def one_endpoint(monkeypatch):
    return Deliveries(monkeypatch, InMemoryEndpoints("https://a"))


def deliver(one_endpoint, content_type, content):
    event = {"specversion": "1.0", "id": "1", "source": "erp", "type": EVENT_TYPE, "datacontenttype": content_type}
    world = one_endpoint.world
    world.send_body(json.dumps(event | {"data_base64": base64.b64encode(content).decode()}))
    foreign = ForeignMessages(tenant_id=TENANT)
    world.settle(
        lambda: world.consumer(lambda message, _: one_endpoint.handler.handle(message), access="none", foreign=foreign)
    )
    ((_, _, body, _),) = one_endpoint.requests
    return body


@pytest.mark.parametrize(
    "content_type, content",
    [("text/csv", b"a,b\n1,2\n"), ("text/csv; charset=utf-8", b"42\n"), ("image/png", b"\x89PNG")],
)
def test_a_payload_keeps_its_content_type_and_fingerprint(one_endpoint, content_type, content):
    assert deliver(one_endpoint, content_type, content)["payload"]["contentType"] == content_type
    fingerprints = {row.fingerprint for row in one_endpoint.world.table.rows.values()}
    assert fingerprints == {f"{hashlib.sha256(content).hexdigest()}:{EVENT_TYPE}:1"}


@pytest.mark.parametrize("content_type, data", [("application/vnd.erp+json", 7), ("text/plain", {"a": 1}), (None, [1])])
def test_json_arrives_in_the_request(one_endpoint, content_type, data):
    assert deliver(one_endpoint, content_type, json.dumps(data).encode())["data"] == data


def test_a_malformed_content_type_does_not_stop_the_delivery(one_endpoint):
    assert deliver(one_endpoint, "tëxt", b"a,b")["payload"]["contentType"] == "application/octet-stream"


def test_a_delivery_that_was_queued_as_json_is_still_a_duplicate(one_endpoint):
    queued = AcceptedEvent(
        EVENT_TYPE,
        tenant_id=TENANT,
        message_id=delivery_id("erp#1", "e-0"),
        payload=b"a,b",
        content_type="application/json",
        domain_ref={ENDPOINT: "e-0"},
    )
    one_endpoint.handler.producer.publish(queued)
    deliver(one_endpoint, "text/csv", b"a,b")
    assert [row.state for row in one_endpoint.world.table.rows.values()] == ["COMPLETED"] * 2
    assert not one_endpoint.world.queue.messages(one_endpoint.world.dlq_url)
