"""In a bucket with versions, an old version never replaces the current one, whatever its sequencer is."""

import copy
import itertools

import pytest

from claim_check.ingest.ledger import CLOCK_SECONDS
from claim_check.metrics import Metric
from tests.support.ingest_world import TOMBSTONE_SECONDS, IngestWorld, apply_put

KEY = "report.csv"


@pytest.fixture
def world():
    return IngestWorld(versioned=True)


def with_fresh_sequencer(record):
    changed = copy.deepcopy(record)
    changed["s3"]["object"]["sequencer"] = f"{1000:018X}"
    return changed


def effects(world):
    return [None if write.item is None else write.item["content"] for write in world.ledger.applied]


@pytest.mark.parametrize("payload_access", ["stream", "none"])
@pytest.mark.parametrize("seconds_between", [0, 5])
@pytest.mark.parametrize("change", ["put", "delete"])
@pytest.mark.parametrize("order", list(itertools.permutations(range(3))), ids=str)
def test_the_ingested_data_matches_the_bucket_after_s3_events_arrive_in_any_order(
    world, order, change, seconds_between, payload_access
):
    old = world.bucket.put(KEY, b"old")
    world.clock.advance(seconds_between)
    current = world.bucket.put(KEY, b"new") if change == "put" else world.bucket.delete(KEY)
    records = [old, current, with_fresh_sequencer(old)]
    ingester = world.ingester(payload_access=payload_access)
    for index in order:
        assert world.handle(records[index], ingester=ingester).acknowledged
    world.check_order()
    assert world.target() == world.truth()


def test_a_new_upload_is_still_ingested_after_a_late_event_for_an_old_object_version(world):
    old = world.bucket.put(KEY, b"old")
    world.handle(world.bucket.put(KEY, b"new"))
    world.handle(with_fresh_sequencer(old))
    assert world.telemetry.counts[Metric.INGEST_SUPERSEDED] == 1
    world.handle(world.bucket.put(KEY, b"later"))
    assert effects(world) == [b"new", b"later"]


def test_versions_that_were_written_one_after_the_other_are_all_applied(world):
    world.handle(world.bucket.delete(KEY))
    world.clock.advance(CLOCK_SECONDS)
    records = []
    for content in (b"1", b"2", b"3"):
        world.clock.advance(1)
        records.append(world.bucket.put(KEY, content))
    for record in records:
        world.handle(record)
    assert effects(world) == [None, b"1", b"2", b"3"]


def test_a_version_that_becomes_current_again_gets_a_new_idempotency_token(world):
    tokens = []

    def put(change, stream, tx):
        tokens.append(change.effect_token)
        apply_put(change, stream, tx)

    ingester = world.ingester(put)
    old = world.bucket.put(KEY, b"old")
    world.handle(old, ingester=ingester)
    world.handle(world.bucket.put(KEY, b"new"), ingester=ingester)
    removal = world.bucket.remove_version(KEY, world.bucket.versions[KEY][-1])
    world.handle(old, ingester=ingester)
    world.handle(removal, ingester=ingester)
    assert effects(world) == [b"old", b"new", b"old"]
    assert len(set(tokens)) == 3


def test_a_late_s3_event_does_not_restore_a_deleted_object_after_the_tombstone_expires(world):
    old = world.bucket.put(KEY, b"old")
    world.bucket.delete(KEY)
    world.clock.advance(TOMBSTONE_SECONDS + 1)
    today = world.bucket.put("another", b"")["eventTime"]
    assert world.handle(with_fresh_sequencer(old) | {"eventTime": today}).acknowledged
    assert effects(world) == []
    assert all(body.closed for body in world.bucket.bodies)


def test_versions_written_in_different_seconds_need_no_head_request(world):
    world.handle(world.bucket.put(KEY, b"first"))
    world.clock.advance(1)
    world.handle(world.bucket.put(KEY, b"second"))
    assert (world.faults.count("head"), effects(world)) == (0, [b"first", b"second"])
