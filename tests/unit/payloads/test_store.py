"""`PayloadStore` claims survive a trip through a message, and forged claims are rejected."""

import hashlib
import io
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from claim_check import Claim, Unavailable
from claim_check.errors import ChecksumMismatch, InvalidEnvelope, InvalidEvent, MissingPayload, UntrustedReference
from claim_check.payloads import PayloadStore
from claim_check.spec import object_keys
from claim_check.testing import InMemoryObjects

BUCKET = "acme-documents"
PDF = b"%PDF-1.7" * 1000


@pytest.fixture
def objects() -> InMemoryObjects:
    return InMemoryObjects()


@pytest.fixture
def payloads(objects: InMemoryObjects) -> PayloadStore:
    return PayloadStore(BUCKET, objects=objects)


def read(payloads: PayloadStore, claim: Claim, **options: str) -> bytes:
    with payloads.open(claim, **options) as stream:
        return stream.read()


def test_a_stored_file_can_be_read_back_from_its_claims_json(payloads: PayloadStore, tmp_path: Path) -> None:
    path = tmp_path / "contract.pdf"
    path.write_bytes(PDF)
    text = payloads.put(path, tenant_id="acme").to_json()
    assert len(text) < 400
    claim = Claim.from_json(text)
    assert (claim.bucket, claim.content_type, claim.content_length) == (BUCKET, "application/pdf", len(PDF))
    assert read(payloads, claim) == PDF


def test_identical_payloads_share_one_s3_object_unless_their_message_ids_differ(
    payloads: PayloadStore, objects: InMemoryObjects
) -> None:
    claims = [payloads.put(PDF), payloads.put(io.BytesIO(PDF)), payloads.put(PDF, message_id="m-1")]
    assert claims[0] == claims[1] == payloads.put(PDF)
    assert len(objects.keys(BUCKET)) == 2
    assert payloads.put(PDF, message_id="m-1") == claims[2] != claims[0]


def forged(claim: Claim, **parts: Any) -> Claim:
    known: dict[str, Any] = {"event_type": "Payload", "idempotency_key": claim.sha256, "sha256": claim.sha256}
    return replace(claim, key=object_keys.object_key(**known, **parts))


# Regression test for a pointer that names another bucket, which amazon-sqs-extended-client 1.0.1 accepts.
def test_a_claim_that_points_elsewhere_is_rejected_before_s3_is_called(
    payloads: PayloadStore, objects: InMemoryObjects
) -> None:
    claim = payloads.put(PDF, tenant_id="acme")
    objects.faults.clear()
    for wrong in (
        replace(claim, bucket="another-bucket"),
        replace(claim, key="secrets/key.pem"),
        replace(claim, key=f"{claim.key}/../../other"),
        forged(claim, tenant_id="other"),
    ):
        with pytest.raises(UntrustedReference):
            read(payloads, wrong, tenant_id="acme")
    assert objects.faults.calls == []
    assert read(payloads, claim, tenant_id="acme") == PDF


def test_opening_a_tampered_payload_raises_an_error_even_if_the_caller_reads_nothing(
    payloads: PayloadStore, objects: InMemoryObjects
) -> None:
    claim = payloads.put(PDF)
    objects.tamper(BUCKET, claim.key, b"x" * len(PDF))
    with pytest.raises(ChecksumMismatch):
        read(payloads, claim)
    with pytest.raises(ChecksumMismatch), payloads.open(claim):
        pass
    assert all(body.closed for body in objects.bodies)
    objects.delete(BUCKET, claim.key)
    with pytest.raises(MissingPayload):
        read(payloads, claim)


def test_an_exception_in_the_with_block_propagates_and_closes_the_stream(
    payloads: PayloadStore, objects: InMemoryObjects
) -> None:
    with pytest.raises(KeyError), payloads.open(payloads.put(PDF)):
        raise KeyError
    assert objects.bodies[0].closed


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"bucket": "b"}', json.dumps({"bucket": "b", "key": 7})])
def test_from_json_rejects_anything_that_is_not_a_claim(text: str) -> None:
    with pytest.raises(InvalidEnvelope):
        Claim.from_json(text)


def test_arguments_are_checked_before_anything_is_written(payloads: PayloadStore, objects: InMemoryObjects) -> None:
    for arguments in ({"tenant_id": "a/b"}, {"message_id": ""}, {"content_type": "pdf"}):
        with pytest.raises(InvalidEvent):
            payloads.put(PDF, **arguments)
    with pytest.raises(InvalidEvent):
        payloads.put("text")  # type: ignore[arg-type]  # the point
    assert objects.faults.calls == []


def test_the_object_key_contains_the_tenant_event_type_and_hash(payloads: PayloadStore) -> None:
    parts = object_keys.parse_object_key(payloads.put(PDF, tenant_id="acme").key)
    assert parts is not None
    assert (parts.tenant_id, parts.event_type, parts.sha256) == ("acme", "Payload", hashlib.sha256(PDF).hexdigest())


def test_a_stream_that_is_abandoned_during_a_read_is_not_reported_as_corrupt(payloads, objects, monkeypatch) -> None:
    content = io.BytesIO(PDF)

    def read_while_abandoned(_):
        stream.abandon()  # as another thread would
        return content.read(3)

    claim = payloads.put(PDF)
    first, second = (objects.open(bucket=BUCKET, key=claim.key) for _ in range(2))
    responses = [replace(first, body=SimpleNamespace(read=read_while_abandoned, close=lambda: None)), second]
    monkeypatch.setattr(objects, "open", lambda **_: responses.pop(0))
    with pytest.raises(Unavailable, match="closed"), payloads.open(claim) as stream:
        stream.finish()
    assert responses == [second]


# --- IDs --------------------------------------------------------------------------------------------------------------
# How `PayloadStore` treats IDs that aren't strings.


def test_uuid_and_integer_ids_are_equivalent_to_their_strings():
    store, tenant = PayloadStore("bucket", objects=InMemoryObjects()), UUID(int=1)
    claim = store.put(b"x", tenant_id=tenant, message_id=7)
    assert claim == store.put(b"x", tenant_id=str(tenant), message_id="7")
    with store.open(claim, tenant_id=tenant) as stream:
        assert stream.read() == b"x"
