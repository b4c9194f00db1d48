"""S3 can backdate the sequencer of a lifecycle event, so that an expiry looks no newer than the object's upload."""

import pytest

from claim_check.ingest import notifications
from claim_check.ingest.ledger import judge
from claim_check.metrics import Metric
from tests.support.fakes.ingest import BUCKET
from tests.support.ingest_world import IngestWorld, apply_delete, apply_put

KEY = "report.csv"


@pytest.fixture(params=[False, True], ids=["unversioned", "versioned"])
def world(request):
    return IngestWorld(versioned=request.param)


@pytest.fixture(params=[0, -1], ids=["same sequencer", "earlier sequencer"])
def expire(request):
    def expire(world, upload):
        world.clock.advance(86_400)
        expiry = world.bucket.delete(KEY, family="LifecycleExpiration")
        expiry["s3"]["object"]["sequencer"] = f"{int(sequencer_of(upload), 16) + request.param:018X}"
        return expiry

    return expire


def sequencer_of(record):
    return record["s3"]["object"]["sequencer"]


def actions(world):
    return [write.action for write in world.ledger.applied]


def test_an_expiry_is_applied_once_and_does_not_move_the_sequencer_backward(world, expire):
    upload = world.bucket.put(KEY, b"old")
    world.handle(upload)
    expiry = expire(world, upload)
    for record in (expiry, expiry, upload):
        assert world.handle(record).acknowledged
    row = world.ledger.read(bucket=BUCKET, key=KEY)
    assert (actions(world), row.state, row.sequencer) == (["Put", "Delete"], "DELETED", sequencer_of(upload))

    world.handle(world.bucket.put(KEY, b"new"))
    assert actions(world) == ["Put", "Delete", "Put"]


def test_an_expiry_has_its_own_token_and_keeps_it_on_a_retry(world, expire):
    tokens = []

    def put(change, stream, tx):
        tokens.append(change.effect_token)
        apply_put(change, stream, tx)

    def delete(change, tx):
        tokens.append(change.effect_token)
        if len(tokens) == 2:
            raise ConnectionError
        apply_delete(change, tx)

    ingester = world.ingester(put, delete)
    upload = world.bucket.put(KEY, b"old")
    world.handle(upload, ingester=ingester)
    expiry = expire(world, upload)
    assert [world.handle(expiry, ingester=ingester).acknowledged for _ in range(2)] == [False, True]
    uploaded, failed, retried = tokens
    assert uploaded != failed == retried


def test_an_expiry_that_names_the_null_version_is_applied(expire):
    world = IngestWorld()
    upload = world.bucket.put(KEY, b"old")
    world.handle(upload)
    expiry = expire(world, upload)
    expiry["s3"]["object"]["versionId"] = "null"
    world.handle(expiry)
    assert actions(world) == ["Put", "Delete"]


def test_a_late_expiry_does_not_delete_an_object_that_was_uploaded_again(world, expire):
    upload = world.bucket.put(KEY, b"old")
    world.handle(upload)
    expiry = expire(world, upload)
    for record in (expiry, world.bucket.put(KEY, b"new"), expiry):
        world.handle(record)
    assert (actions(world), world.telemetry.counts[Metric.INGEST_STALE]) == (["Put", "Put"], 2)


def test_a_late_ordinary_deletion_does_not_take_the_place_of_a_newer_one():
    world, sequencers = IngestWorld(), []
    ingester = world.ingester(apply_put, lambda change, _: sequencers.append(change.sequencer))
    world.handle(world.bucket.put(KEY, b"old"))
    late = world.bucket.delete(KEY)
    world.handle(world.bucket.put(KEY, b"new"))
    newer = world.bucket.delete(KEY)
    for record in (late, newer):
        world.handle(record, ingester=ingester)
    assert sequencers == [sequencer_of(newer)]


@pytest.mark.parametrize("reason, verdict", [("Lifecycle Expiration", "probably stale"), ("DeleteObject", "duplicate")])
def test_an_expiry_from_eventbridge_is_recognized_by_its_reason(reason, verdict):
    world = IngestWorld()
    upload = world.bucket.put(KEY, b"old")
    world.handle(upload)
    detail = {
        "bucket": {"name": BUCKET},
        "object": {"key": KEY, "sequencer": sequencer_of(upload)},
        "reason": reason,
        "deletion-type": "Permanently Deleted",
    }
    event = notifications._from_event_bridge({"detail-type": "Object Deleted", "detail": detail})
    assert judge(world.ledger.read(bucket=BUCKET, key=KEY), event, now=0, tombstone_seconds=60).value == verdict


def test_an_upload_that_arrives_after_its_expiry_is_not_applied(world, expire):
    upload = world.bucket.put(KEY, b"old")
    world.handle(expire(world, upload))
    assert world.handle(upload).acknowledged
    assert actions(world) == ["Delete"]
