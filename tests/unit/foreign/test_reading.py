"""Messages of other producers: each is verified and processed once, or dead-lettered with its cause."""

import base64
import json
import subprocess
import sys
from dataclasses import replace
from http import HTTPStatus
from uuid import UUID

import pytest

from claim_check import Claim, FileFormat, ForeignMessages, InvalidEvent, InvalidSetting, PermanentError, Table
from claim_check.errors import ErrorCode, InvalidEnvelope
from claim_check.foreign import Decoded, extended_client
from claim_check.messages.envelope_codec import decode, encode, from_document, to_document
from claim_check.messages.event import Event
from claim_check.spec import object_keys
from claim_check.spec.wire_format import TEST_PREFIX
from claim_check.testing import run, run_batch
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld
from tests.support.foreign_world import CONTENT, FOREIGN, FOREIGN_BUCKET, ForeignWorld, notification, pointer, text
from tests.support.harness import BUCKET, EVENT_TYPE, TENANT, Sent
from tests.support.other_producers import (
    BINARY,
    BUS_EVENT,
    CLAIM,
    CLOUD_EVENT,
    FORMS,
    HAND_WRITTEN,
    PAYLOADS,
    SENDER,
    SHA256,
    SHOP_MESSAGE,
    decode_shop,
)

BY_TENANT = ForeignMessages(buckets=(f"{FOREIGN_BUCKET}/in/{{tenant}}/",))


class Run:
    """Sends messages to a consumer, and keeps what its handler received."""

    def __init__(self, *documents, foreign=SENDER, fifo=False, attributes=None, keys=("in/1",), **consumer):
        """Process the documents; text is sent as it is."""
        self.world = ForeignWorld(fifo=fifo, foreign=foreign)
        self.messages = []
        self.payloads = []
        for key in keys:
            self.world.store(key)
        for document in documents:
            self.world.send_body(document if isinstance(document, str) else json.dumps(document), attributes=attributes)
        self.world.settle(lambda: self.world.consumer(self._handle, **consumer))
        self.codes = [code for _, code in self.world.dead_lettered()]
        self.log = str(self.world.telemetry.lines)

    def _handle(self, message, _tx):
        self.payloads.append(message.read())
        self.messages.append(message)


def claim(tenant=TENANT, **changed):
    return HAND_WRITTEN | {"tenantId": tenant, "claim": CLAIM | changed}


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_each_format_is_processed_once_whether_raw_or_wrapped_by_sns(form, fifo):
    body = json.dumps(FORMS[form])
    run = Run(notification(body), body, body, fifo=fifo)
    assert (run.payloads, run.codes) == ([PAYLOADS[form]], [])
    (message,) = run.messages
    assert (message.message_id, message.event_type, message.tenant_id) == ("e-1", "Billed", TENANT)
    assert message.verified


@pytest.mark.parametrize(
    "document",
    [
        {"EventID": "e-1", "Type": "Billed", "TenantID": "", "Claim": {name.title(): CLAIM[name] for name in CLAIM}},
        {"event_id": "e-1", "event_type": "Billed", "payload_ref": CLAIM | {"size": str(len(CONTENT))}},
        {"id": 41, "type": "Billed", **CLAIM},
        claim(sha256=base64.b64encode(bytes.fromhex(SHA256)).decode()),
        "\ufeff" + json.dumps(HAND_WRITTEN, indent=2),
    ],
)
def test_a_claim_is_accepted_with_alternative_field_names_and_encodings(document):
    assert Run(document, content_types=("text/csv",)).payloads == [CONTENT]


@pytest.mark.parametrize(
    "document, code, field",
    [
        (claim(sha256="0" * 64), "ChecksumMismatch", "SHA-256"),
        (claim(sha256=None), "UnverifiedPayload", "sha256"),
        (claim(size=None), "InvalidEnvelope", "size"),
        (claim() | {"eventId": ""}, "InvalidEnvelope", "eventId"),
        (claim() | {"type": None}, "InvalidEnvelope", "eventType"),
        (claim() | {"eventId": "claim-check:test:1"}, "InvalidEnvelope", "reserved"),
        (FORMS["own key"] | {"v": 2}, "UnsupportedVersion", "version 2"),
        (CLOUD_EVENT | {"specversion": "0.3"}, "UnsupportedVersion", "specversion"),
        (CLOUD_EVENT | {"source": None}, "InvalidEnvelope", "source"),
        (CLOUD_EVENT | {"data_base64": "%"}, "InvalidEnvelope", "data_base64"),
        (CLOUD_EVENT | {"data_base64": 7}, "InvalidEnvelope", "data_base64"),
        (CLOUD_EVENT | {"data_base64": "AA==", "data": 1}, "InvalidEnvelope", "one of the two"),
        (CLOUD_EVENT | {"dataref": "s3://b/k"}, "UnverifiedPayload", "dataref"),
        (CLOUD_EVENT | {"data": json.loads(pointer("in/1"))}, "UnverifiedPayload", "pointer"),
        (BUS_EVENT | {"detail": {"claim": CLAIM | {"sha256": None}}}, "UnverifiedPayload", "sha256"),
        ('{"eventId": "e-1",}', "InvalidEnvelope", "not JSON, at line 1, column"),
        (SHOP_MESSAGE, "UnverifiedPayload", "decode="),
    ],
)
def test_a_rejected_message_logs_its_error_code_and_field(document, code, field):
    run = Run(document)
    assert (run.payloads, run.codes) == ([], [code])
    assert field in run.log


NAMES = "name\nJOSÉ\u2019S\n"  # in windows-1252, this is valid UTF-8 too
LABELED = "text/csv; charset=windows-1252"


@pytest.mark.parametrize("content_type, encoding", [(LABELED, None), ("text/csv", "cp1252")])
@pytest.mark.parametrize("form", ["data", "data_base64", "plain body", "decoded string", "decoded bytes"])
def test_an_encoding_applies_to_a_payload_of_bytes_but_not_to_a_string(form, content_type, encoding):
    content = NAMES.encode("cp1252" if form in {"data_base64", "decoded bytes"} else "utf-8")
    body = NAMES
    options = {}
    if form.startswith("data"):
        data = NAMES if form == "data" else base64.b64encode(content).decode()
        body = json.dumps(CLOUD_EVENT | {"datacontenttype": content_type, form: data})
    elif form.startswith("decoded"):
        decoded = Decoded(message_id="1", payload=content if form == "decoded bytes" else NAMES)
        options = {"decoder": lambda _: decoded}
    seen = []

    def handle(message, _tx):
        (row,) = message.rows(format=FileFormat(encoding=encoding))
        seen.extend([message.read(), message.text(encoding), message.open_text(encoding).read(), row])

    world = ForeignWorld(foreign=replace(FOREIGN, content_type=content_type, detect_formats=True))
    world.send_body(body)
    world.settle(lambda: world.consumer(handle, **options))
    assert seen == [content, NAMES, NAMES, {"name": "JOSÉ\u2019S"}]


def test_cloud_event_data_keeps_its_exact_json_text():
    data = '{"total": 0.1000000000000000055511, "data": [1e400, "}"]}'
    assert Run(f' {{ "data" : {data} ,{json.dumps(CLOUD_EVENT)[1:]}').payloads == [data.encode()]


def test_cloud_events_from_different_sources_are_never_duplicates():
    events = [CLOUD_EVENT | {"source": source, "id": name} for source, name in (("a", "b#c"), ("a#b", "c"), ("a", "c"))]
    assert Run(*events).payloads == [b"null"] * 3


def test_an_eventbridge_event_supplies_the_type_tenant_and_time():
    (message,) = Run(BUS_EVENT | {"detail-type": "Order Placed", "detail": {"tenantId": 7}}).messages
    assert (message.event_type, message.tenant_id, message.occurred_at.year) == ("Order-Placed", "7", 2026)


def test_an_envelope_is_processed_once_when_sent_both_directly_and_through_eventbridge():
    envelope = to_document(ForeignWorld().envelope(b"{}", inline=True))
    assert Run(BUS_EVENT | {"detail": envelope}, envelope).payloads == [b"{}"]


@pytest.mark.parametrize("inline", [True, False])
def test_a_newer_envelope_version_inside_an_eventbridge_event_is_rejected(inline):
    envelope = to_document(ForeignWorld().envelope(b"{}", inline=inline)) | {"v": 2}
    run = Run(BUS_EVENT | {"detail": envelope})
    assert (run.payloads, run.codes) == ([], ["UnsupportedVersion"])


def test_an_eventbridge_events_type_is_its_detail_type():
    (message,) = Run(BUS_EVENT | {"detail": {"eventId": "e-2", "type": "text/csv", "claim": CLAIM}}).messages
    assert (message.message_id, message.event_type) == ("e-2", "Billed")


@pytest.mark.parametrize(
    "unset",
    [
        {"correlationId": "", "idempotencyKey": "", "occurredAt": "", "publishedAt": ""},
        {"v": None, "eventVersion": None, "domainRef": None},
        {"inline": {"contentType": "", "body": ""}},
        {"payloadRef": FORMS["own key"]["payloadRef"] | {"versionId": ""}},
    ],
)
def test_a_null_or_empty_optional_field_is_decoded_as_if_omitted(unset):
    assert decode(json.dumps(FORMS["own key"] | unset)) == decode(json.dumps(FORMS["own key"]))


# --- Trust ------------------------------------------------------------------------------------------------------------

OF_T2 = object_keys.object_key(tenant_id="t-2", event_type="Billed", idempotency_key="e-1", sha256=SHA256)


def in_each_format(tenant, **changed):
    reference = CLAIM | changed
    return [
        claim(tenant, **changed),
        FORMS["own key"] | {"tenantId": tenant, "payloadRef": reference | {"contentLength": len(CONTENT)}},
        CLOUD_EVENT | {"tenantid": tenant, "data": reference},
        BUS_EVENT | {"detail": {"tenantId": tenant, "claim": reference}},
        SHOP_MESSAGE | {"shop": tenant, "file": [reference["bucket"], reference["key"], len(CONTENT), SHA256]},
    ]


@pytest.mark.parametrize(
    "foreign, tenant, changed",
    [
        (SENDER, TENANT, {"bucket": "elsewhere"}),
        (SENDER, TENANT, {"key": "out/1"}),
        (SENDER, "t-2", {}),
        (SENDER, TENANT, {"bucket": BUCKET, "key": OF_T2}),
        (replace(SENDER, buckets=(FOREIGN_BUCKET,), any_tenant=True), TENANT, {"key": OF_T2}),
        (BY_TENANT, TENANT, {"key": "in/t-10/1"}),
        (BY_TENANT, TENANT, {"key": "in/t-1/../t-2/1"}),
    ],
)
def test_a_claim_in_any_format_is_rejected_when_it_points_outside_the_prefixes_of_its_tenant(foreign, tenant, changed):
    run = Run(*in_each_format(tenant, **changed), foreign=foreign, decoder=decode_shop)
    assert run.codes == ["UntrustedReference"] * 5
    assert "open" not in run.world.calls()


@pytest.mark.parametrize(
    "accepted, code",
    [({"tenants": ("t-2",)}, "UntrustedReference"), ({"event_types": {"A": (1,)}}, "UnsupportedVersion")],
)
def test_tenant_and_event_type_allowlists_apply_to_every_format(accepted, code):
    assert Run(*in_each_format(TENANT), decoder=decode_shop, **accepted).codes == [code] * 5


@pytest.mark.parametrize("foreign", [BY_TENANT, replace(SENDER, any_tenant=True)])
def test_claims_with_the_same_event_id_are_both_processed_when_their_tenants_differ(foreign):
    keys = {tenant: f"in/{tenant}/1" for tenant in ("t-1", "t-2")}
    run = Run(*(claim(tenant, key=key) for tenant, key in keys.items()), foreign=foreign, keys=keys.values())
    assert [message.tenant_id for message in run.messages] == ["t-1", "t-2"]


def test_a_claim_without_a_tenant_takes_it_from_the_object_key():
    run = Run(claim(None, key="in/t-2/a/1"), claim(None, key="in/1"), foreign=BY_TENANT, keys=["in/t-2/a/1"])
    assert ([message.tenant_id for message in run.messages], run.codes) == (["t-2"], ["InvalidEnvelope"])


@pytest.mark.parametrize("wrong", [{"buckets": ("b/{tenant}",)}, {"buckets": ("{tenant}/",)}, {"decode": "a b"}])
def test_foreign_messages_constructor_rejects_an_invalid_bucket_pattern_or_decoder_name(wrong):
    with pytest.raises(InvalidSetting, match="foreign"):
        ForeignMessages(**wrong)


# --- Consumers of plain bodies ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("document", [FORMS["CloudEvent"], FORMS["EventBridge"], claim(bucket="elsewhere")])
def test_a_cloud_event_or_other_json_body_is_passed_on_unchanged_when_format_detection_is_off(document):
    assert Run(document, foreign=FOREIGN).payloads == [json.dumps(document).encode()]


def test_a_hand_written_claim_is_rejected_when_format_detection_is_off():
    run = Run(HAND_WRITTEN, foreign=FOREIGN)
    assert (run.payloads, run.codes) == ([], ["InvalidEnvelope"])
    assert "detect_formats=True" in run.log
    assert Run(HAND_WRITTEN, "text", foreign=replace(FOREIGN, detect_formats=True)).payloads == [CONTENT, b"text"]


@pytest.mark.parametrize("form", ["own key", "summary"])
def test_a_consumer_that_accepts_plain_bodies_still_downloads_the_payload_of_a_claim(form):
    assert Run(FORMS[form], foreign=FOREIGN).payloads == [CONTENT]


@pytest.mark.parametrize(
    "bucket, detect, payloads", [(FOREIGN_BUCKET, None, []), ("elsewhere", True, []), ("elsewhere", None, [b"in/1"])]
)
def test_a_node_extended_client_pointer_is_not_treated_as_a_payload(bucket, detect, payloads):
    attributes = {"S3MessageBodyKey": text(f"({bucket})in/1")}
    assert Run("in/1", foreign=replace(FOREIGN, detect_formats=detect), attributes=attributes).payloads == payloads


# --- Decoders ---------------------------------------------------------------------------------------------------------


def test_messages_that_a_decoder_declines_are_read_by_the_library():
    run = Run(SHOP_MESSAGE, notification(json.dumps(SHOP_MESSAGE)), FORMS["CloudEvent"], decoder=decode_shop)
    assert (run.payloads, run.codes) == ([CONTENT, PAYLOADS["CloudEvent"]], [])


@pytest.mark.parametrize("payload, content", [("é", "é".encode()), (b"", b""), (BINARY, BINARY)])
def test_a_decoder_can_return_the_payload(payload, content):
    def decoder(message):
        return Decoded(message_id=message.attributes["id"], payload=payload)

    assert Run("a", "b", attributes={"id": text("1"), "eventType": text("A")}, decoder=decoder).payloads == [content]


@pytest.mark.parametrize(
    "given, expected", [(4711, "4711"), (0, "0"), (UUID(int=1), str(UUID(int=1))), (HTTPStatus.OK, "200")]
)
def test_a_decoder_may_return_the_ids_that_an_event_takes(given, expected):
    names = ("message_id", "tenant_id", "event_type", "correlation_id")
    decoded = Decoded(payload=CONTENT, **dict.fromkeys(names, given))
    assert {getattr(decoded, name) for name in names} == {expected}
    assert Run("a", decoder=lambda _: decoded).payloads == [CONTENT]


class Unwanted(PermanentError):
    code = "Unwanted"


def refuse(message):
    raise Unwanted(message.body)


@pytest.mark.parametrize(
    "decoder, code, cause",
    [
        (lambda message: {}[message.body], "InvalidEnvelope", "KeyError at test_reading.py"),
        (lambda _: sys.exit(), "InvalidEnvelope", "sys.exit"),
        (lambda _: {"message_id": "1"}, "InvalidEnvelope", "a dict. Fix"),
        (lambda _: Decoded(message_id=None, payload=b"", event_type="A"), "InvalidEnvelope", "messageId"),
        (lambda _: Decoded(message_id=True, payload=b"", event_type="A"), "InvalidEnvelope", "messageId"),
        (lambda _: Decoded(message_id=1.5, payload=b"", event_type="A"), "InvalidEnvelope", "messageId"),
        (lambda _: Decoded(message_id="1", payload={}), "InvalidEnvelope", "payload: a dict"),
        (
            lambda _: Decoded(message_id="1", payload=b"", event_type="A", tenant_id="t#1"),
            "InvalidEnvelope",
            "tenantId",
        ),
        (
            lambda _: Decoded(
                message_id="1",
                event_type="A",
                payload=Claim(bucket="b", key="k", content_type="a/b", content_length=None, sha256=SHA256),
            ),
            "InvalidEnvelope",
            "contentLength",
        ),
        (refuse, "Unwanted", "Unwanted at"),
    ],
)
def test_a_decoder_error_dead_letters_only_that_message(decoder, code, cause):
    run = Run("confidential", FORMS["own key"], decoder=decoder)
    assert (run.payloads, run.codes) == ([CONTENT], [code])
    assert cause in run.log
    assert "confidential" not in run.log


@pytest.mark.slow
def test_importing_the_consumer_does_not_import_the_claim_check_foreign_package():
    program = (
        "import sys, claim_check.consume.wiring, claim_check.consume.processor, claim_check.aws.tenants;"
        "assert not {'claim_check.foreign', 'claim_check.foreign.extended_client'} & sys.modules.keys()"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


# --- Plain JSON -------------------------------------------------------------------------------------------------------
# Plain JSON from an existing producer is identified by the field that ``id_field`` names.


ORDERS = Table("orders", partition_key="pk")
PLAIN_ORDERS = ForeignMessages(id_field="orderId", tenant_id="acme", event_type="OrderPlaced")


def store(message, tx):
    tx.put(ORDERS, {"pk": f"{message.tenant_id}#{message.message_id}", "order": message.json()})


def decode_the_body(message):
    return Decoded(message_id="decoded", payload=message.body)


def test_duplicates_are_skipped_and_other_content_is_a_conflict():
    order = {"orderId": 0, "total": 12}
    other_tenant = {"orderId": 0, "tenantId": "globex"}
    bodies = [order, "\ufeff" + json.dumps(order), {"orderId": "0", "total": 13}, other_tenant]
    result = run_batch(store, bodies, foreign=PLAIN_ORDERS)
    assert result.rows("orders") == [{"pk": "acme#0", "order": order}, {"pk": "globex#0", "order": other_tenant}]
    assert (result.attempts, result.dead_letters) == (2, {"body-3": "Conflict"})


def test_the_id_field_is_the_only_argument_that_a_plain_body_needs():
    order = {"orderId": "o-1", "total": 5}
    named = order | {"tenantId": "acme", "eventType": "Paid"}
    seen = []
    result = run_batch(
        lambda message: seen.append((message.tenant_id, message.event_type, message.json())),
        [order, order, named],
        foreign=ForeignMessages(id_field="orderId"),
    )
    assert (seen, result.dead_letters) == ([("default", "Message", order), ("acme", "Paid", named)], {})


def test_other_formats_beside_plain_json_still_need_a_tenant():
    event = {"specversion": "1.0", "id": "1", "source": "shop", "type": "Paid", "data": {}}
    result = run(store, event, foreign=ForeignMessages(id_field="orderId", detect_formats=True))
    assert result.dead_letters == {"body-1": "InvalidEnvelope"}


def test_a_body_from_sns_is_the_same_event():
    body = '{"orderId": "o-1"}'
    notification = {"Type": "Notification", "TopicArn": "arn", "MessageId": "m", "Message": body}
    result = run_batch(store, [notification, body.encode()], foreign=PLAIN_ORDERS)
    assert (result.attempts, result.dead_letters) == (1, {})


@pytest.mark.parametrize(
    "body",
    [{"id": 1}, [1], "text", *({"orderId": one} for one in (None, "", " ", True, 1.5, [1], {"a": 1}, "x" * 2000))],
)
def test_a_body_without_a_usable_id_is_dead_lettered_with_the_name_of_the_field(body, capsys):
    result = run(store, body, foreign=PLAIN_ORDERS)
    assert (result.attempts, result.dead_letters) == (0, {"body-1": "InvalidEnvelope"})
    assert "orderId" in capsys.readouterr().err


def test_a_decoder_comes_first():
    foreign = ForeignMessages(
        id_field="orderId", tenant_id="acme", event_type="E", decode=f"{__name__}:decode_the_body"
    )
    assert run(store, {"orderId": 1}, foreign=foreign).rows("orders")[0]["pk"] == "acme#decoded"


def test_without_foreign_a_dict_is_the_payload_of_an_event():
    assert run(store, {"a": 1}, tenant_id="t").rows("orders") == [{"pk": "t#event-1", "order": {"a": 1}}]
    with pytest.raises(InvalidEvent, match="pass foreign="):
        run_batch(store, [{"a": 1}])


def test_a_raw_body_takes_no_fields_of_an_event():
    with pytest.raises(InvalidSetting, match="no Event fields"):
        run(store, {"orderId": 1}, foreign=PLAIN_ORDERS, tenant_id="globex")


# --- Wrapped by SNS ---------------------------------------------------------------------------------------------------
# The events of a subscription without raw message delivery can be recovered as their error advises.


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("inline", [False, True])
def test_a_redrive_processes_the_event_once_after_the_advised_deployment(tmp_path, monkeypatch, fifo, inline):
    world = DlqWorld(fifo=fifo)
    envelope = world.envelope(b"{}", inline=inline)
    body = notification(encode(envelope))
    with pytest.raises(InvalidEnvelope, match=r"raw message delivery.*foreign=ForeignMessages\(\)"):
        decode(body)
    sent = Sent(envelope, world.send_body(body))
    world.settle()
    assert world.dead_lettered() == [(sent.sqs_message_id, "InvalidEnvelope")]

    world.foreign = ForeignMessages()
    world.busy.meanwhile = lambda: world.queued() and world.deliver(world.consumer(foreign=world.foreign))
    Command(world, tmp_path, monkeypatch).run("redrive", "--go")
    assert (world.effects(sent), world.dead_ids()) == (1, [])

    world.send(envelope)  # the publisher's retry, now delivered raw
    world.settle()
    assert (world.effects(sent), world.dead_ids()) == (1, [])


def test_an_envelope_may_have_the_fields_of_a_notification():
    envelope = DlqWorld().envelope()
    assert from_document(to_document(envelope) | {"Type": "Notification", "TopicArn": "orders"}) == envelope


# --- Payloads are data ------------------------------------------------------------------------------------------------
# In the Extended Client's format, a small payload is the body of its message. It is never read as anything else.


ENVELOPE = encode(ForeignWorld().envelope(b"{}", inline=True, identity=f"{TEST_PREFIX}1"))
LOOKALIKES = {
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


@pytest.mark.parametrize("shape", LOOKALIKES)
def test_a_payload_that_looks_like_a_message_travels_through_s3(shape):
    world = ForeignWorld()
    assert isinstance(publish(world, LOOKALIKES[shape]).payload, Claim)
    assert handled(world) == [("m-1", LOOKALIKES[shape])]


@pytest.mark.parametrize("shape", LOOKALIKES)
def test_an_inline_payload_from_an_older_release_is_never_parsed_as_a_message(shape):
    world = ForeignWorld()
    body, attributes = extended_client.encode(world.envelope(LOOKALIKES[shape].encode(), inline=True, identity="m-1"))
    world.send_body(body, attributes=attributes)
    assert handled(world) == [("m-1", LOOKALIKES[shape])]


def test_an_inline_payload_that_looks_like_an_envelope_is_not_accepted_as_one():
    world = ForeignWorld(foreign=None)
    publish(world, json.dumps(json.loads(ENVELOPE) | {"tenantId": "another", "idempotencyKey": "k"}))
    assert handled(world) == []
    assert [code for _, code in world.dead_lettered()] == [ErrorCode.INVALID_ENVELOPE]
