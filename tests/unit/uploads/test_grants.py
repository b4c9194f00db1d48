"""Grants and confirms of direct uploads, on fakes."""

import hashlib
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.errors import EventTooLarge, InvalidEvent, Unavailable, UploadRefused
from claim_check.messages.envelope_codec import decode
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim
from claim_check.metrics import Metric
from claim_check.spec import object_keys
from claim_check.spec.limits import GIB, UNCONFIRMED_SECONDS, UPLOAD_CONFIRM_MARGIN_SECONDS, UPLOAD_GRANT_SECONDS
from claim_check.uploads.grants import MAX_GENERATIONS, to_declaration
from tests.support.harness import BUCKET, EVENT_TYPE, TENANT
from tests.support.upload_world import CONTENT, MAX_PAYLOAD, UploadWorld, declaration

KEY = object_keys.object_key(
    tenant_id=TENANT,
    event_type=EVENT_TYPE,
    idempotency_key="upload:doc-789-v3",
    sha256=hashlib.sha256(CONTENT).hexdigest(),
)
MARGIN = UPLOAD_CONFIRM_MARGIN_SECONDS


def claim_of(setup: UploadWorld) -> Claim:
    """The claim of the one message in the queue."""
    (message,) = setup.world.queued()
    payload = decode(message.message.body).payload
    assert isinstance(payload, Claim)
    return payload


# --- The way it should be ---------------------------------------------------------------------------------------------


def test_confirming_a_direct_upload_publishes_its_event() -> None:
    setup, declared = UploadWorld(), declaration(domainRef={"documentId": "doc-789"}, eventVersion=2)
    grant = setup.uploaded(declared)
    assert setup.store.tag_sets[BUCKET, KEY] == {"state": "unconfirmed"}
    assert setup.world.queued() == []
    published = setup.uploads().confirm(declared)
    (message,) = setup.world.queued()
    envelope = decode(message.message.body)
    claim = claim_of(setup)
    assert (claim.bucket, claim.key, claim.content_length) == (BUCKET, KEY, len(CONTENT))
    assert (claim.sha256, claim.content_type) == (declared["sha256"], "application/pdf")
    assert (envelope.message_id, envelope.event_version) == ("doc-789-v3", 2)
    assert dict(envelope.domain_ref) == {"documentId": "doc-789"}
    assert published.sqs_message_id
    assert setup.store.tag_sets[BUCKET, KEY] == {}
    assert grant.put.headers["x-amz-meta-upload"] == "direct"
    counts = setup.world.telemetry.counts
    assert (counts[Metric.UPLOADS_GRANTED], counts[Metric.UPLOADS_CONFIRMED]) == (1, 1)
    assert counts[Metric.PUBLISHED_CLAIMS] == 1


def test_a_grant_signs_the_size_type_checksum_tag_and_metadata() -> None:
    grant = UploadWorld().uploads().grant(declaration(messageId="é 1"))
    assert dict(grant.put.headers) == {
        "content-length": str(len(CONTENT)),
        "content-type": "application/pdf",
        "if-none-match": "*",
        "x-amz-checksum-sha256": grant.put.headers["x-amz-checksum-sha256"],
        "x-amz-tagging": "state=unconfirmed",
        "x-amz-meta-tenant-id": TENANT,
        "x-amz-meta-event-id": "%C3%A9%201",
        "x-amz-meta-sha256": hashlib.sha256(CONTENT).hexdigest(),
        "x-amz-meta-upload": "direct",
    }


def test_a_repeated_upload_gets_a_412_and_can_still_be_confirmed() -> None:
    setup = UploadWorld()
    setup.uploaded(declaration())
    again = setup.uploads().grant(declaration())
    assert setup.store.upload(again.put, CONTENT) == 412
    setup.uploads().confirm(declaration())
    assert claim_of(setup).key == KEY


@pytest.mark.parametrize("fifo", [False, True])
def test_a_repeated_confirm_returns_the_same_response(fifo: bool) -> None:
    setup = UploadWorld(fifo=fifo)
    declared = declaration(groupId="g-1" if fifo else None)
    setup.uploaded(declared)
    first, second = setup.confirm(declared), setup.confirm(declared)
    assert first == second
    assert first[0] == 200
    bodies = [decode(one.message.body) for one in setup.world.queued()]
    assert len(bodies) == (1 if fifo else 2)  # the inbox drops the second
    assert len({one.payload for one in bodies}) == 1


def test_confirm_keeps_the_objects_other_tags() -> None:
    setup = UploadWorld()
    setup.uploaded(declaration())
    setup.store.tag_sets[BUCKET, KEY]["scanned"] = "yes"
    setup.uploads().confirm(declaration())
    assert setup.store.tag_sets[BUCKET, KEY] == {"scanned": "yes"}


def test_the_claim_has_the_uploaded_objects_version_id() -> None:
    setup = UploadWorld()
    setup.world.objects.versioned = True
    setup.uploaded(declaration())
    setup.uploads().confirm(declaration())
    assert claim_of(setup).version_id == "v1"


# --- What is refused --------------------------------------------------------------------------------------------------


def refused(setup: UploadWorld, document: object, status: int, field: str, **caller: str) -> UploadRefused:
    """Confirm, and be refused; nothing is published."""
    with pytest.raises(UploadRefused) as caught:
        setup.uploads().confirm(document, **caller)
    assert caught.value.status == status
    assert setup.world.queued() == []
    assert caught.value.field == field
    assert caught.value.limit
    assert caught.value.fix
    assert KEY not in str(caught.value)
    return caught.value


def test_confirming_before_uploading_returns_404() -> None:
    setup = UploadWorld()
    setup.uploads().grant(declaration())
    refused(setup, declaration(), 404, "sha256")


def test_altered_or_expired_upload_is_rejected_by_s3_and_cannot_be_confirmed() -> None:
    setup = UploadWorld()
    grant = setup.uploads().grant(declaration())
    assert setup.store.upload(grant.put, CONTENT[::-1]) == 400
    assert setup.store.upload(grant.put, CONTENT + b"more", content_length=str(len(CONTENT) + 4)) == 403
    assert setup.store.upload(grant.put, CONTENT, x_amz_tagging="") == 403
    setup.world.clock.advance(UPLOAD_GRANT_SECONDS + 1)
    assert setup.store.upload(grant.put, CONTENT) == 403
    refused(setup, declaration(), 404, "sha256")


@pytest.mark.parametrize(
    "content, metadata, content_type, field",
    [
        (CONTENT[:-1], {"tenant-id": TENANT}, "application/pdf", "contentLength"),
        (CONTENT[::-1], {"tenant-id": TENANT}, "application/pdf", "sha256"),
        (CONTENT, {"tenant-id": TENANT}, "text/html", "contentType"),
        (CONTENT, {"tenant-id": "t-2"}, "application/pdf", "tenantId"),
        (CONTENT, {}, "application/pdf", "tenantId"),
    ],
)
def test_confirming_an_upload_returns_409_when_the_stored_object_does_not_match_the_request(
    content: bytes, metadata: dict[str, str], content_type: str, field: str
) -> None:
    """Somebody with rights of his own wrote there."""
    setup = UploadWorld()
    setup.world.objects._write(BUCKET, KEY, content, content_type, metadata)
    setup.store.tag_sets[BUCKET, KEY] = {"state": "unconfirmed"}
    refused(setup, declaration(), 409, field)
    assert setup.store.tag_sets[BUCKET, KEY] == {"state": "unconfirmed"}, "so it still expires"


def test_an_object_without_a_full_object_sha256_cannot_be_confirmed() -> None:
    setup = UploadWorld()
    metadata = {"tenant-id": TENANT, "sha256": declaration()["sha256"]}
    started = setup.world.objects.start_upload(bucket=BUCKET, key=KEY, content_type="application/pdf", metadata={})
    when = setup.world.objects.uploads[started].started
    setup.world.objects._write(BUCKET, KEY, CONTENT, "application/pdf", metadata, started=when)
    refused(setup, declaration(), 409, "sha256")


def test_confirming_an_object_with_an_altered_state_tag_returns_409() -> None:
    setup = UploadWorld()
    setup.uploaded(declaration())
    setup.store.tag_sets[BUCKET, KEY] = {"state": "confirmed"}
    refused(setup, declaration(), 409, "sha256")
    assert setup.store.tag_sets[BUCKET, KEY] == {"state": "confirmed"}


def test_a_tenant_cannot_grant_or_confirm_another_tenants_upload() -> None:
    setup = UploadWorld()
    setup.uploaded(declaration())
    refused(setup, declaration(tenantId="t-2"), 404, "sha256")
    refused(setup, declaration(), 403, "tenantId", tenant_id="t-2")
    with pytest.raises(UploadRefused, match="is not the caller's tenant"):
        setup.uploads().grant(declaration(), tenant_id="t-2")


@pytest.mark.parametrize("age, late", [(MARGIN, False), (0, False), (-1, True), (-MARGIN, True)])
def test_an_upload_about_to_expire_cannot_be_confirmed(age: int, late: bool) -> None:
    """``age`` is what is left until an hour before the rule strikes."""
    setup = UploadWorld()
    setup.uploaded(declaration())
    setup.world.clock.advance(1)  # S3 rounds the upload's time up
    setup.world.clock.advance(UNCONFIRMED_SECONDS - MARGIN - age)
    if late:
        refused(setup, declaration(), 410, "sha256")
        assert setup.store.tag_sets[BUCKET, KEY] == {"state": "unconfirmed"}
    else:
        setup.uploads().confirm(declaration())
        assert claim_of(setup).key == KEY


def test_a_repeated_upload_gets_a_new_s3_key_when_the_first_upload_has_expired() -> None:
    """The old object is still there; it may take S3 a day to delete it."""
    setup = UploadWorld()
    setup.uploaded(declaration())
    setup.world.clock.advance(UNCONFIRMED_SECONDS)
    refused(setup, declaration(), 410, "sha256")
    setup.uploaded(declaration())
    setup.world.clock.advance(3600)
    setup.store.expire_unconfirmed()
    assert setup.world.objects.keys(BUCKET) == [f"{KEY}.1"]
    setup.uploads().confirm(declaration())
    assert claim_of(setup).key == f"{KEY}.1"


def test_permission_to_upload_is_denied_after_too_many_expired_uploads() -> None:
    setup = UploadWorld()
    for _ in range(MAX_GENERATIONS):
        setup.uploaded(declaration())
        setup.world.clock.advance(UNCONFIRMED_SECONDS)
    with pytest.raises(UploadRefused, match="too old to be confirmed"):
        setup.uploads().grant(declaration())


def test_a_direct_upload_and_a_published_event_with_the_same_id_are_both_processed() -> None:
    setup = UploadWorld(fifo=True)
    setup.uploaded(declaration(groupId="g"))
    assert setup.uploads().confirm(declaration(groupId="g")).idempotency_key == "upload:doc-789-v3"
    event = Event.json({}, tenant_id=TENANT, event_type=EVENT_TYPE, message_id="doc-789-v3", group_id="g")
    setup.producer().publish(event)
    handled: list[str] = []
    setup.world.deliver(setup.world.consumer(lambda message, _: handled.append(message.idempotency_key)))
    setup.world.deliver(setup.world.consumer(lambda message, _: handled.append(message.idempotency_key)))
    assert handled == ["upload:doc-789-v3", "doc-789-v3"]


@pytest.mark.parametrize("step", ["grant", "confirm"])
def test_only_the_allowed_event_types_may_be_uploaded(step: str) -> None:
    setup = UploadWorld()
    setup.uploaded(declaration())
    getattr(setup.uploads(upload_event_types=[EVENT_TYPE]), step)(declaration())
    with pytest.raises(UploadRefused, match=r"^eventType: .* Invoice") as caught:
        getattr(setup.uploads(upload_event_types=["Invoice"]), step)(declaration())
    assert caught.value.status == 403


def test_a_producer_never_reuses_a_direct_uploads_object() -> None:
    """Its pointer would outlive the object: the rule deletes that in a week."""
    setup = UploadWorld()
    setup.uploaded(declaration())
    event = Event(
        tenant_id=TENANT,
        event_type=EVENT_TYPE,
        payload=CONTENT,
        content_type="application/pdf",
        message_id="doc-789-v3",
        idempotency_key="upload:doc-789-v3",
    )
    setup.producer().publish(event)
    setup.world.clock.advance(UNCONFIRMED_SECONDS + 1)
    setup.store.expire_unconfirmed()
    assert setup.world.objects.content(BUCKET, claim_of(setup).key) == CONTENT


# --- Bad declarations: a clear error, nothing written -----------------------------------------------------------------


@pytest.mark.parametrize(
    "changed, error, field",
    [
        *[({name: None}, InvalidEvent, name) for name in declaration()],
        *[({name: ""}, InvalidEvent, name) for name in declaration()],
        ({"sha256": "E3" * 32}, InvalidEvent, "sha256"),
        ({"sha256": "e3"}, InvalidEvent, "sha256"),
        ({"sha256": ["e3"]}, InvalidEvent, "sha256"),
        ({"contentLength": -1}, InvalidEvent, "contentLength"),
        ({"contentLength": "12"}, InvalidEvent, "contentLength"),
        ({"contentLength": True}, InvalidEvent, "contentLength"),
        ({"contentLength": 1.5}, InvalidEvent, "contentLength"),
        ({"contentLength": 5 * GIB + 1}, EventTooLarge, "contentLength"),
        ({"tenantId": "../t"}, InvalidEvent, "tenant_id"),
        ({"tenantId": {"a": 1}}, InvalidEvent, "tenant_id"),
        ({"contentType": "x\r\ny: z"}, InvalidEvent, "content_type"),
        ({"messageId": 5}, InvalidEvent, "message_id"),
        ({"domainRef": [1]}, InvalidEvent, "domain_ref"),
        ({"occurredAt": "2026-07-06"}, InvalidEvent, "occurredAt"),
        ({"payload": "x"}, InvalidEvent, "'payload'"),
        ({"key": "payloads/x"}, InvalidEvent, "'key'"),
    ],
)
@pytest.mark.parametrize("step", ["grant", "confirm"])
def test_an_invalid_upload_request_is_rejected_before_any_aws_call(
    step: str, changed: dict[str, Any], error: type[InvalidEvent], field: str
) -> None:
    setup = UploadWorld()
    with pytest.raises(error) as caught:
        getattr(setup.uploads(), step)(declaration(**changed))
    assert caught.value.field == field
    assert setup.world.faults.calls == []


def test_an_upload_over_5_gib_or_the_pipelines_limit_is_rejected_with_a_fix() -> None:
    to_declaration(declaration(contentLength=5 * GIB), max_bytes=MAX_PAYLOAD)
    with pytest.raises(EventTooLarge, match=r"5 GiB.*claim_check\.Producer, which uploads in parts"):
        to_declaration(declaration(contentLength=5 * GIB + 1), max_bytes=MAX_PAYLOAD)
    with pytest.raises(EventTooLarge, match="largest payload of this pipeline"):
        to_declaration(declaration(contentLength=101), max_bytes=100)


@pytest.mark.parametrize("step", ["grant", "confirm"])
def test_an_event_that_the_queue_would_reject_fails_before_the_upload(step: str) -> None:
    setup = UploadWorld(fifo=True)
    with pytest.raises(InvalidEvent) as caught:
        getattr(setup.uploads(), step)(declaration())
    assert caught.value.field == "group_id"
    attributes = {f"a{n}": "x" * 250_000 for n in range(5)}
    with pytest.raises(InvalidEvent, match="the message without its payload has"):
        getattr(setup.uploads(), step)(declaration(groupId="g", attributes=attributes))
    assert setup.world.faults.calls == []


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=5), inner, max_size=2),
    max_leaves=4,
)


@given(document=json_values | st.fixed_dictionaries(dict.fromkeys(declaration(), json_values)))
def test_arbitrary_json_raises_nothing_but_invalid_event(document: object) -> None:
    with pytest.raises(InvalidEvent):
        to_declaration(document, max_bytes=MAX_PAYLOAD)


@given(field=st.sampled_from(sorted(declaration())), value=json_values)
def test_any_value_in_a_field_gets_a_201_400_or_413(field: str, value: object) -> None:
    setup = UploadWorld()
    status, answer = setup.grant({**declaration(), field: value})
    assert status in {201, 400, 413}, answer


# --- Trouble outside --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("call", ["head", "tags", "replace_tags", "send_batch"])
def test_an_outage_returns_503_and_confirming_again_succeeds(call: str) -> None:
    setup = UploadWorld()
    setup.uploaded(declaration())
    setup.world.faults.fail(call, Unavailable("throttled"), times=9 if call == "send_batch" else 1)
    status, problem = setup.confirm(declaration())
    assert (status, problem["status"]) == (503, 503)
    setup.world.faults.clear()
    assert setup.confirm(declaration())[0] == 200


def test_upload_refused_is_a_subclass_of_invalid_event() -> None:
    assert issubclass(UploadRefused, InvalidEvent)


def test_a_grant_signs_no_encoded_word_and_its_event_keeps_the_id() -> None:
    setup = UploadWorld()
    declared = declaration(messageId="=?UTF-8?Q?a?=")
    assert setup.uploaded(declared).put.headers["x-amz-meta-event-id"] == "=%3FUTF-8?Q?a?="
    assert setup.uploads().confirm(declared).message_id == "=?UTF-8?Q?a?="


def test_an_upload_of_release_0_1_is_recognized_by_an_id_that_was_stored_with_a_plain_question_mark() -> None:
    setup = UploadWorld()
    identity = "upload:a=?b"
    setup.store.put_if_absent(
        bucket=BUCKET,
        key=object_keys.object_key(
            tenant_id=TENANT,
            event_type=EVENT_TYPE,
            idempotency_key=identity,
            sha256=hashlib.sha256(CONTENT).hexdigest(),
        ),
        body=CONTENT,
        content_length=len(CONTENT),
        sha256=hashlib.sha256(CONTENT).hexdigest(),
        content_type="application/pdf",
        metadata={"tenant-id": TENANT, "event-id": identity, "upload": "direct"},
    )
    setup.uploads().confirm(declaration(messageId=identity))
    (message,) = setup.world.queued()
    assert decode(message.message.body).idempotency_key == identity
