"""Payloads get deterministic keys and conditional writes, and S3's 412 and 409 responses are handled."""

import hashlib
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from claim_check.errors import AccessDenied, PayloadConflict, PublishError, Unavailable
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.checksums import Checksum
from claim_check.payloads.objects import WriteConflict
from claim_check.payloads.source import PayloadSource
from claim_check.payloads.writer import PayloadWriter, header_text
from claim_check.spec import object_keys
from claim_check.testing.clock import ManualClock
from claim_check.testing.objects import InMemoryObjects

BUCKET = "bucket"
BEFORE_SEND = 3600.0
CONTENT = b"%PDF-1.7"


class Setup:
    def __init__(self, *, versioned: bool = False, before_send: float = BEFORE_SEND) -> None:
        self.clock = ManualClock()
        self.objects = InMemoryObjects(self.clock, versioned=versioned)
        self.store = PayloadWriter(
            self.objects, bucket=BUCKET, before_send_seconds=before_send, runtime=self.clock.runtime()
        )
        self.calls = self.objects.faults.calls

    def put(self, content: bytes = CONTENT, **fields: Any) -> Claim:
        identity: dict[str, Any] = {
            "tenant_id": "t-1",
            "event_type": "DocumentUploaded",
            "idempotency_key": "document-uploaded:doc-789:v3",
            "message_id": "m-1",
            "content_type": "application/pdf",
        }
        source = PayloadSource(len(content), hashlib.sha256(content).hexdigest(), content=content)
        return self.store.put(source, **(identity | fields))


@pytest.fixture
def setup() -> Setup:
    return Setup()


def test_a_put_is_one_request_and_carries_type_and_metadata(setup: Setup) -> None:
    claim = setup.put()
    assert setup.calls == ["put_if_absent"]
    assert claim.key == object_keys.object_key(
        tenant_id="t-1",
        event_type="DocumentUploaded",
        idempotency_key="document-uploaded:doc-789:v3",
        sha256=hashlib.sha256(CONTENT).hexdigest(),
    )
    info = setup.objects.objects[BUCKET, claim.key][0]
    assert info is not None
    assert info.info.content_type == "application/pdf"
    assert info.info.metadata == {"tenant-id": "t-1", "event-id": "m-1", "sha256": claim.sha256}
    assert (claim.content_length, claim.version_id) == (len(CONTENT), None)


def test_the_object_key_reveals_no_message_id_or_idempotency_key(setup: Setup) -> None:
    claim = setup.put(idempotency_key="passport of Ms. Müller.pdf", message_id="Müller")
    parts = object_keys.parse_object_key(claim.key)
    assert parts is not None
    assert "ller" not in claim.key
    assert claim.key.isascii()


def test_writing_the_same_event_again_reuses_its_object(setup: Setup) -> None:
    assert setup.put() == setup.put()
    assert setup.calls == ["put_if_absent", "put_if_absent", "head"]
    assert len(setup.objects.keys(BUCKET)) == 1


def test_two_events_with_the_same_bytes_get_separate_objects(setup: Setup) -> None:
    assert setup.put().key != setup.put(idempotency_key="other").key


def test_writing_a_payload_twice_returns_the_same_s3_version_id() -> None:
    setup = Setup(versioned=True)
    assert setup.put().version_id == "v1"
    assert setup.put().version_id == "v1"


def test_an_existing_object_exactly_at_the_age_limit_is_reused(setup: Setup) -> None:
    first = setup.put()
    setup.clock.advance(BEFORE_SEND)
    assert setup.put() == first


def test_a_late_retry_writes_a_new_object_instead_of_reusing_an_expiring_one(setup: Setup) -> None:
    first = setup.put()
    setup.clock.advance(BEFORE_SEND + 1)
    second = setup.put()
    assert second.key.startswith(first.key + ".")
    assert setup.put() == second
    setup.clock.advance(BEFORE_SEND + 1)
    assert setup.put().key not in {first.key, second.key}
    assert all(object_keys.parse_object_key(key) for key in setup.objects.keys(BUCKET))


@pytest.mark.parametrize("before_send", [1.0, BEFORE_SEND])
def test_an_event_can_be_published_again_any_number_of_times(before_send: float) -> None:
    setup = Setup(before_send=before_send)
    for _ in range(100):
        claim = setup.put()
        found = setup.objects.head(bucket=BUCKET, key=claim.key)
        assert found is not None
        assert found.last_modified is not None
        assert setup.clock.now() - found.last_modified.timestamp() <= before_send
        assert object_keys.parse_object_key(claim.key), "consumers follow it"
        setup.calls.clear()
        setup.put()
        assert len(setup.calls) <= 4, "the costs do not grow"
        setup.clock.advance(before_send * 1.5)


@pytest.mark.parametrize("other", [b"another", b"%PDF-1.6"])
def test_different_content_at_the_key_raises_payload_conflict(setup: Setup, other: bytes) -> None:
    claim = setup.put()
    setup.objects.tamper(BUCKET, claim.key, other)
    with pytest.raises(PayloadConflict) as caught:
        setup.put()
    assert claim.key not in str(caught.value)


# Regression test for floci-io/floci#3083.
@pytest.mark.parametrize("checksum", [None, Checksum("CRC64NVME", bytes(8))], ids=["multipart", "copied"])
def test_an_object_without_a_full_sha256_is_compared_by_its_metadata(setup: Setup, checksum: Checksum | None) -> None:
    claim = setup.put()
    found = setup.objects.objects[BUCKET, claim.key]
    assert found[0] is not None
    object.__setattr__(found[0].info, "checksum", checksum)
    assert setup.put() == claim
    object.__setattr__(found[0].info, "metadata", {})
    with pytest.raises(PayloadConflict):
        setup.put()


# Regression test for apache/james-project#3152.
def test_409_is_retried_with_backoff(setup: Setup) -> None:
    setup.objects.faults.fail("put_if_absent", WriteConflict(), times=2)
    setup.put()
    assert setup.calls == ["put_if_absent"] * 3
    assert setup.clock.sleeps == pytest.approx([0.15, 0.3])


def test_repeated_409s_fail_after_one_final_head_request(setup: Setup) -> None:
    setup.objects.faults.fail("put_if_absent", WriteConflict(), times=99)
    with pytest.raises(PublishError, match="conflict"):
        setup.put()
    assert setup.calls == ["put_if_absent"] * 4 + ["head"]


def test_an_upload_succeeds_despite_repeated_409_errors_when_the_object_already_exists(setup: Setup) -> None:
    claim = setup.put()
    setup.calls.clear()
    setup.objects.faults.fail("put_if_absent", WriteConflict(), times=99)
    assert setup.put() == claim
    assert setup.calls[-1] == "head"


def test_a_put_whose_response_was_lost_finds_its_object_on_retry(setup: Setup) -> None:
    setup.objects.faults.fail("put_if_absent", Unavailable("no answer"), when="after")
    claim = setup.put()
    assert setup.calls == ["put_if_absent", "put_if_absent", "head"]
    assert setup.objects.content(BUCKET, claim.key) == CONTENT


def test_the_writer_finds_the_object_with_a_head_request_when_no_put_is_answered(setup: Setup) -> None:
    setup.put()
    setup.calls.clear()
    setup.objects.faults.fail("put_if_absent", Unavailable("no answer"), times=99)
    setup.put()
    assert setup.calls == ["put_if_absent"] * 4 + ["head"]


def test_an_outage_fails_after_three_retries(setup: Setup) -> None:
    setup.objects.faults.fail("put_if_absent", Unavailable("S3 did not take the payload (SlowDown)"), times=99)
    with pytest.raises(PublishError, match="SlowDown"):
        setup.put()
    assert len(setup.clock.sleeps) == 3


def test_a_rejected_put_is_not_retried(setup: Setup) -> None:
    setup.objects.faults.fail("put_if_absent", PublishError("S3 refused the payload: AccessDenied"), times=99)
    with pytest.raises(PublishError, match="AccessDenied"):
        setup.put()
    assert setup.calls == ["put_if_absent"]


def test_the_error_names_the_missing_permission_if_an_existing_object_cannot_be_read(setup: Setup) -> None:
    setup.put()
    setup.objects.faults.fail("head", AccessDenied("S3 refused"))
    with pytest.raises(PublishError, match="s3:GetObject"):
        setup.put()


def test_an_outage_while_checking_an_existing_object_is_retried(setup: Setup) -> None:
    claim = setup.put()
    setup.objects.faults.fail("head", Unavailable("no answer"), times=2)
    assert setup.put() == claim


def test_the_error_says_to_publish_again_if_put_object_fails_and_head_object_is_denied(setup: Setup) -> None:
    """Without s3:ListBucket, S3 denies access to a missing object."""
    setup.objects.faults.fail("put_if_absent", Unavailable("no answer"), times=99)
    setup.objects.faults.fail("head", AccessDenied("S3 refused"))
    with pytest.raises(PublishError, match=r"Fix: publish it again$"):
        setup.put()


def test_an_object_deleted_between_put_and_head_is_written_again(setup: Setup) -> None:
    claim = setup.put()
    setup.objects.faults.on("head", lambda: setup.objects.delete(BUCKET, claim.key))
    assert setup.put() == claim
    assert setup.objects.content(BUCKET, claim.key) == CONTENT


@given(st.text(st.characters(exclude_categories=["Cs"]), max_size=128))
@example("%41")
@example("=?UTF-8?Q?M=C3=BCller?=")
@example("a==??=?utf-8?b?YQ==?=")
def test_any_message_id_fits_into_a_header(text: str) -> None:
    encoded = header_text(text)
    assert encoded.isascii()
    assert encoded == "" or encoded.isprintable()
    assert " " not in encoded
    assert "=?" not in encoded  # S3 would decode an encoded word
    from urllib.parse import unquote

    assert unquote(encoded) == text


def test_an_archived_object_is_not_reused(setup: Setup) -> None:
    first = setup.put()
    versions = setup.objects.objects[BUCKET, first.key]
    versions[0] = replace(versions[0], info=replace(versions[0].info, is_archived=True))
    second = setup.put()
    assert second.key != first.key
    assert setup.objects.content(BUCKET, second.key) == CONTENT
