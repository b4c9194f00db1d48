"""Compressed payloads: what is stored, what readers see, and what a repeated write finds."""

import base64
import errno
import gzip
import hashlib
import io
import json
import os
import random
import tempfile
import tracemalloc
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import jsonschema
import pytest

import claim_check
from claim_check import Event
from claim_check.errors import (
    ChecksumMismatch,
    InvalidEvent,
    InvalidSetting,
    PayloadConflict,
    PublishError,
    Unavailable,
    UnsupportedVersion,
)
from claim_check.foreign import extended_client
from claim_check.messages.envelope_codec import decode, encode
from claim_check.payloads import Claim, PayloadStore, compression
from claim_check.payloads.source import opened
from claim_check.payloads.writer import PayloadWriter
from claim_check.settings import ForeignMessages
from claim_check.spec.limits import MIB
from claim_check.testing import InMemoryObjects
from tests.support.compressors import compressing_with_zlib
from tests.support.fakes.webhooks import InMemoryEndpoints
from tests.support.harness import BUCKET, EVENT_TYPE, TENANT, Fakes
from tests.support.pages import DOCS
from tests.support.producers import make_producer
from tests.support.upload_world import UploadWorld, declaration
from tests.support.webhook_world import Deliveries

pytestmark = pytest.mark.partly_slow(keep_every=5)

ROWS = [{"id": number, "name": f"customer {number}", "city": "Zürich"} for number in range(30_000)]
CONTENT = json.dumps(ROWS, ensure_ascii=False).encode()
SHA256 = hashlib.sha256(CONTENT).hexdigest()
VECTOR = json.loads((DOCS / "reference" / "message-vectors.json").read_text(encoding="utf-8"))["compressed"]
IN_PARTS = {"multipart_threshold": 20_000, "part_bytes": 30_000}
SHRINKS_ONLY_WITH_ZLIB = random.Random(0).randbytes(30_000) * 2
"""isal doesn't find a repetition this far back."""


def producer_of(world, setting="gzip", *, wire_format="claim-check", **options):
    runtime = world.clock.runtime(telemetry=world.telemetry)
    writer = PayloadWriter(
        world.objects, bucket=BUCKET, before_send_seconds=3600, runtime=runtime, compression=setting, **options
    )
    return make_producer(
        writer, world.queue, queue_url=world.queue_url, runtime=runtime, inline="never", wire_format=wire_format
    )


def event(payload=CONTENT, **fields):
    return Event(
        EVENT_TYPE, tenant_id=TENANT, message_id="doc-1", payload=payload, content_type="application/json", **fields
    )


def handled(world, read, **settings):
    seen = []
    world.settle(lambda: world.consumer(lambda message, _: seen.append(read(message)), **settings))
    return seen


def stored(world, claim):
    return world.objects.content(BUCKET, claim.key)


# --- Writing ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("options", [{}, IN_PARTS], ids=["whole", "in parts"])
@pytest.mark.parametrize("kind", ["bytes", "path", "file", "pipe"])
def test_every_kind_of_source_is_stored_as_gzip(kind, options, tmp_path):
    path = tmp_path / "rows.json"
    path.write_bytes(CONTENT)
    file = io.BytesIO(b"skipped" + CONTENT)
    file.seek(7)
    payload = {"bytes": CONTENT, "path": path, "file": file, "pipe": SimpleNamespace(read=io.BytesIO(CONTENT).read)}[
        kind
    ]
    world = Fakes()
    claim = producer_of(world, **options).publish(event(payload)).payload
    assert (claim.compression, claim.content_length, claim.sha256) == ("gzip", len(CONTENT), SHA256)
    assert gzip.decompress(stored(world, claim)) == CONTENT
    assert len(stored(world, claim)) < len(CONTENT) / 5
    assert bool(world.calls("upload_part")) == bool(options)
    assert handled(world, lambda message: message.read()) == [CONTENT]


@pytest.mark.parametrize("size", [0, 10, 100_000, 2 * MIB])
def test_an_incompressible_payload_is_stored_uncompressed(size):
    content = os.urandom(size)
    worlds = [Fakes(), Fakes()]
    for world, setting in zip(worlds, ["gzip", None], strict=True):
        producer_of(world, setting).publish(event(content))
    assert worlds[0].objects.objects == worlds[1].objects.objects
    assert worlds[0].queued()[0].message == worlds[1].queued()[0].message


def test_the_producer_does_not_try_to_compress_all_of_a_large_incompressible_payload(monkeypatch):
    monkeypatch.delattr(compression, "_compress")
    assert producer_of(Fakes()).publish(event(os.urandom(2 * MIB))).payload.compression is None


def test_a_payload_with_an_incompressible_start_is_still_compressed():
    assert producer_of(Fakes()).publish(event(os.urandom(MIB // 2) + CONTENT)).payload.compression == "gzip"


def test_a_file_that_changes_after_it_was_hashed_is_not_stored():
    objects = InMemoryObjects()
    writer = PayloadWriter(objects, bucket=BUCKET, before_send_seconds=3600, compression="gzip")
    file = io.BytesIO(CONTENT)
    identity = {"tenant_id": "t", "event_type": "E", "idempotency_key": "k", "message_id": "k", "content_type": "a/b"}
    with opened(file, max_bytes=len(CONTENT)) as source:
        file.getbuffer()[100] ^= 1
        with pytest.raises(PublishError, match="content changed"):
            writer.put(source, **identity)
    assert objects.keys(BUCKET) == []


def test_without_temporary_storage_the_payload_is_stored_uncompressed(monkeypatch):
    def full(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(tempfile, "TemporaryFile", full)
    content = os.urandom(2 * MIB).hex().encode()
    world = Fakes()
    claim = producer_of(world).publish(event(content)).payload
    assert (claim.compression, stored(world, claim)) == (None, content)


def test_progress_is_reported_in_uncompressed_bytes():
    reports = []
    producer_of(Fakes()).publish(event(io.BytesIO(CONTENT)), on_progress=lambda *report: reports.append(report))
    assert reports == sorted(reports)
    assert {total for _, _, total in reports} == {len(CONTENT)}
    assert reports[-1] == ("upload", len(CONTENT), len(CONTENT))


@pytest.mark.slow
def test_memory_use_does_not_depend_on_the_payload_size(tmp_path):
    path = tmp_path / "large"
    path.write_bytes(os.urandom(8 * MIB).hex().encode())
    tracemalloc.start()
    try:
        with (
            opened(path, max_bytes=16 * MIB) as source,
            compression.compressed(source, part_size=lambda _: None, telemetry=Fakes().telemetry) as result,
        ):
            assert result.content_length > 8 * MIB
        assert tracemalloc.get_traced_memory()[1] < 4 * MIB
    finally:
        tracemalloc.stop()


def test_threads_can_compress_at_the_same_time():
    objects = InMemoryObjects()
    contents = [random.Random(seed).randbytes(300_000).hex().encode() for seed in range(10)]
    with ThreadPoolExecutor(10) as pool:
        claims = list(pool.map(PayloadStore(BUCKET, objects=objects, compression="gzip").put, contents))
    assert [gzip.decompress(objects.content(BUCKET, claim.key)) for claim in claims] == contents


def test_a_progress_callback_can_stop_the_compression():
    """That's how a canceled task stops."""

    def stop_once_hashed(step, done, total):
        steps.append((step, done == total))
        if steps.count(("hash", True)) > 1:
            raise PublishError("canceled")

    world, steps = Fakes(), []
    with pytest.raises(PublishError, match="canceled"):
        producer_of(world).publish(event(io.BytesIO(CONTENT)), on_progress=stop_once_hashed)
    assert world.objects.keys(BUCKET) == []


def test_an_unknown_compression_is_rejected():
    with pytest.raises(InvalidSetting, match="compression = 'zstd': must be 'gzip' or None"):
        PayloadStore(BUCKET, objects=InMemoryObjects(), compression="zstd")


# --- Identity ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("options", [{}, IN_PARTS], ids=["whole", "in parts"])
@pytest.mark.parametrize("first, second", [("gzip", None), (None, "gzip"), ("gzip", "gzip")])
def test_republishing_an_event_with_different_compression_reuses_the_stored_payload(
    first, second, options, monkeypatch
):
    world = Fakes()
    claim = producer_of(world, first, **options).publish(event()).payload
    monkeypatch.setattr(compression, "_LEVEL", 1)
    assert producer_of(world, second, **options).publish(event()).payload == claim
    assert claim.compression == first
    assert len(world.objects.keys(BUCKET)) == 1
    assert handled(world, lambda message: message.read()) == [CONTENT]
    assert world.dead_lettered() == []


@pytest.mark.parametrize("options", [{}, IN_PARTS], ids=["whole", "in parts"])
@pytest.mark.parametrize("content", [CONTENT, SHRINKS_ONLY_WITH_ZLIB], ids=["both shrink it", "one shrinks it"])
@pytest.mark.parametrize("first, second", [(compressing_with_zlib, nullcontext), (nullcontext, compressing_with_zlib)])
def test_an_event_that_is_republished_with_the_other_compressor_is_a_duplicate(first, second, content, options):
    world = Fakes()
    elsewhere = Fakes()
    with first():
        claim = producer_of(world, **options).publish(event(content)).payload
    with second():
        assert producer_of(world, **options).publish(event(content)).payload == claim
        other = producer_of(elsewhere, **options).publish(event(content)).payload
    assert stored(elsewhere, other) != stored(world, claim)
    assert {claim.compression, other.compression} == ({"gzip"} if content is CONTENT else {"gzip", None})
    assert bool(world.calls("upload_part")) == bool(options)
    assert len(world.objects.keys(BUCKET)) == 1
    assert handled(world, lambda message: message.read()) == [content]
    assert world.dead_lettered() == []


def test_key_fingerprint_and_deduplication_id_do_not_depend_on_compression():
    ours, plain = (producer_of(Fakes(fifo=True), setting).prepare(event(group_id="g")) for setting in ("gzip", None))
    assert ours.payload == replace(plain.payload, compression="gzip")
    assert ours.envelope.fingerprint == plain.envelope.fingerprint
    assert ours.message.deduplication_id == plain.message.deduplication_id


@compressing_with_zlib()  # needs the same compressed bytes twice
def test_republishing_raises_payload_conflict_if_the_object_is_truncated_and_has_no_checksum(monkeypatch):
    world = Fakes()
    claim = producer_of(world).publish(event()).payload
    head = world.objects.head(bucket=BUCKET, key=claim.key)
    shortened = replace(head, content_length=head.content_length - 9, checksum=None)
    monkeypatch.setattr(world.objects, "head", lambda **_: shortened)
    with pytest.raises(PayloadConflict):
        producer_of(world).publish(event())


@pytest.mark.parametrize(
    "change", [lambda _: gzip.compress(CONTENT.upper()), lambda body: body[::-1]], ids=["other length", "same length"]
)
def test_republishing_an_event_raises_a_conflict_when_its_s3_object_was_tampered_with(change):
    world = Fakes()
    claim = producer_of(world).publish(event()).payload
    world.objects.tamper(BUCKET, claim.key, change(stored(world, claim)))
    with pytest.raises(PayloadConflict):
        producer_of(world).publish(event())


@pytest.mark.parametrize("wire_format", ["extended-client", "extended-client-legacy"])
def test_extended_clients_never_get_a_compressed_object(wire_format):
    world = Fakes()
    compressed = producer_of(world).publish(event()).payload
    producer = producer_of(world, wire_format=wire_format)
    claim = producer.publish(event()).payload
    assert (claim.compression, stored(world, claim)) == (None, CONTENT)
    with pytest.raises(InvalidEvent, match="compressed"):
        producer.publish_claim(event(), compressed)
    assert extended_client.is_pointer(json.loads(world.queued()[-1].message.body))


def test_a_direct_upload_succeeds_when_a_compressed_copy_is_already_in_s3():
    uploads = UploadWorld()
    declared = declaration(CONTENT)
    forwarded = replace(event(), idempotency_key=f"upload:{declared['messageId']}")
    producer_of(uploads.world).prepare(forwarded)
    uploads.uploaded(declared, CONTENT)
    uploads.confirm(declared)
    assert handled(uploads.world, lambda message: (message.payload.compression, message.read())) == [(None, CONTENT)]
    assert len({key.partition(".")[0] for key in uploads.store.keys(BUCKET)}) == 1


# --- Reading ----------------------------------------------------------------------------------------------------------


def read_twice(message):
    message.open().read(MIB + 1)
    return message.open().read()


def read_the_end(message):
    stream = message.open()
    stream.seek(-10, os.SEEK_END)
    return stream.read()


@pytest.mark.parametrize(
    "read, expected",
    [
        pytest.param(lambda message: (message.content_length, message.sha256), (len(CONTENT), SHA256), id="facts"),
        pytest.param(lambda message: message.open_text().read(), CONTENT.decode(), id="open_text"),
        pytest.param(lambda message: message.json(), ROWS, id="json"),
        pytest.param(lambda message: message.parse(list[dict]), ROWS, id="parse"),
        pytest.param(read_twice, CONTENT, id="twice"),
        pytest.param(read_the_end, CONTENT[-10:], id="seek"),
    ],
)
def test_handlers_read_the_decompressed_payload(read, expected):
    world = Fakes()
    producer_of(world).publish(event())
    assert handled(world, read) == [expected]
    assert all(body.closed for body in world.objects.bodies)


def test_a_handler_can_open_and_download_a_gzipped_zip_file(tmp_path):
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as writing:
        writing.writestr("rows.json", CONTENT)
    world = Fakes()
    assert producer_of(world).publish(event(archive.getvalue())).payload.compression == "gzip"

    def read(message):
        return zipfile.ZipFile(message.open()).read("rows.json"), message.download(tmp_path / "copy").read_bytes()

    assert handled(world, read) == [(CONTENT, archive.getvalue())]


@pytest.mark.parametrize("setting", ["gzip", None])
def test_derive_uses_the_consumers_compression_setting(setting):
    world = Fakes()
    producer_of(world).publish(event())
    (claim,) = handled(world, lambda message: message.derive(message.open()), compression=setting)
    assert claim.compression == setting
    with PayloadStore(BUCKET, objects=world.objects).open(Claim.from_json(claim.to_json())) as stream:
        assert stream.read() == CONTENT


def test_a_compressed_payload_is_readable_when_its_claim_omits_the_compression_field():
    store = PayloadStore(BUCKET, objects=InMemoryObjects(), compression="gzip")
    with store.open(replace(store.put(CONTENT), compression=None)) as stream:
        assert stream.read() == CONTENT


def test_a_claim_in_another_producers_message_keeps_its_compression():
    world = Fakes()
    claim = producer_of(world).prepare(event()).payload
    fields = {"id": "doc-1", "type": EVENT_TYPE, "tenantId": TENANT, "claim": json.loads(claim.to_json())}
    world.send_body(json.dumps(fields))
    seen = handled(world, lambda message: (message.payload, message.read()), foreign=ForeignMessages())
    assert seen == [(claim, CONTENT)]


def test_a_webhook_request_states_the_payload_encoding_and_uncompressed_size_and_hash(monkeypatch):
    deliveries = Deliveries(monkeypatch, InMemoryEndpoints("https://a"))
    producer_of(deliveries.world).publish(event())
    deliveries.settle()
    ((_, _, body, _),) = deliveries.requests
    link = body["payload"]
    assert (link["contentEncoding"], link["contentLength"], link["sha256"]) == ("gzip", len(CONTENT), SHA256)


def test_a_version_1_envelope_ignores_compression_fields():
    envelope = Fakes().envelope()
    document = json.loads(encode(envelope))
    document["payloadRef"] |= {"compression": "gzip", "uncompressedLength": 7}
    assert decode(json.dumps(document)) == envelope


def test_an_unknown_compression_in_an_envelope_raises_unsupported_version():
    with pytest.raises(UnsupportedVersion, match=r"payloadRef\.compression"):
        decode(json.dumps(VECTOR["envelope"]).replace("gzip", "zstd"))


def test_a_broken_connection_raises_unavailable_rather_than_checksum_mismatch():
    objects = InMemoryObjects()
    store = PayloadStore(BUCKET, objects=objects, compression="gzip")
    claim = store.put(CONTENT)
    objects.break_next_body(after=1000)
    with pytest.raises(Unavailable), store.open(claim) as stream:
        stream.read()


def test_decompression_stops_at_the_payload_size_stated_in_the_claim():
    objects = InMemoryObjects()
    store = PayloadStore(BUCKET, objects=objects, compression="gzip")
    claim = store.put(CONTENT)
    objects.tamper(BUCKET, claim.key, gzip.compress(bytes(64 * MIB), 1))
    tracemalloc.start()
    try:
        with pytest.raises(ChecksumMismatch, match="longer than its claim"), store.open(claim) as stream:
            stream.read()
        assert tracemalloc.get_traced_memory()[1] < 8 * MIB
    finally:
        tracemalloc.stop()


# --- The specification ------------------------------------------------------------------------------------------------


def world_with(object_base64):
    world = Fakes()
    key = VECTOR["envelope"]["payloadRef"]["key"]
    world.objects._write("payloads", key, base64.b64decode(object_base64), "application/json", VECTOR["metadata"])
    world.send_body(json.dumps(VECTOR["envelope"]))
    return world


def test_the_consumer_reads_the_compressed_test_vector():
    seen = handled(world_with(VECTOR["objectBase64"]), lambda message: message.read(), bucket="payloads")
    assert seen == [base64.b64decode(VECTOR["payloadBase64"])]


@pytest.mark.parametrize("name", VECTOR["refusedObjects"])
def test_a_damaged_object_is_dead_lettered(name):
    world = world_with(VECTOR["refusedObjects"][name])
    assert handled(world, lambda message: message.read(), bucket="payloads") == []
    assert [code for _, code in world.dead_lettered()] == ["ChecksumMismatch"]


def test_the_producer_reproduces_the_compressed_test_vector():
    world = Fakes(fifo=True)
    given = replace(event(base64.b64decode(VECTOR["payloadBase64"]), group_id="g"), message_id="doc-789-v3")
    prepared = producer_of(world).prepare(given)
    document = json.loads(prepared.message.body.replace(BUCKET, "payloads"))
    schema = json.loads((Path(claim_check.__file__).parent / "schema" / "envelope-v2.json").read_text())
    jsonschema.validate(document, schema)
    assert {name: document[name] for name in VECTOR["envelope"]} == VECTOR["envelope"]
    assert prepared.message.deduplication_id == VECTOR["deduplicationId"]
    head = world.objects.head(bucket=BUCKET, key=prepared.payload.key)
    assert head.metadata == VECTOR["metadata"] | {"compressed-sha256": head.sha256}
