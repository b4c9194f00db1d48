"""Which of two events for one key is the newer."""

import copy
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.ingest import notifications
from claim_check.ingest.ledger import CLOCK_SECONDS, judge, latest, newer, order
from claim_check.metrics import Metric
from claim_check.settings import SequencerPad
from tests.support.fakes.ingest import BUCKET
from tests.support.ingest_world import TOMBSTONE_SECONDS, IngestWorld, apply_delete, apply_put

# --- Sequencers -------------------------------------------------------------------------------------------------------
# Sequencers put one key's events in order. See minio/minio#18272.


HEX = st.text("0123456789ABCDEF", min_size=1, max_size=20)
PADS = st.sampled_from(["right", "left"])


@pytest.mark.parametrize("pad", ["right", "left"])
def test_sequencers_of_equal_length_compare_as_strings_with_left_or_right_padding(pad: SequencerPad) -> None:
    assert newer("0055AED6DCD90281E6", "0055AED6DCD90281E5", pad)
    assert not newer("0055AED6DCD90281E5", "0055AED6DCD90281E6", pad)
    assert not newer("0055AED6DCD90281E5", "0055AED6DCD90281E5", pad)


def test_with_left_padding_the_longer_sequencer_is_newer() -> None:
    assert newer("0100", "FF", pad="left")
    assert not newer("FF", "0100", pad="left")


def test_with_right_padding_the_sequencer_with_higher_leading_digits_is_newer() -> None:
    assert newer("FF", "0100")
    assert not newer("0100", "FF")


def test_sequencers_compare_equal_with_right_padding_when_only_trailing_zeros_differ() -> None:
    assert not newer("AB", "AB00")
    assert not newer("AB00", "AB")
    assert newer("AB01", "AB")


def test_case_does_not_matter() -> None:
    assert newer("0b", "0A")
    assert order("0a", "0A") == 0


@given(HEX, HEX, PADS)
def test_two_sequencers_cannot_each_be_newer_than_the_other(a: str, b: str, pad: SequencerPad) -> None:
    assert not (newer(a, b, pad) and newer(b, a, pad))


@given(HEX, HEX, HEX, PADS)
def test_newer_is_transitive(a: str, b: str, c: str, pad: SequencerPad) -> None:
    if newer(a, b, pad) and newer(b, c, pad):
        assert newer(a, c, pad)


@given(HEX, HEX)
def test_left_padding_gives_numeric_order(a: str, b: str) -> None:
    assert newer(a, b, "left") == (int(a, 16) > int(b, 16))


@given(HEX, HEX)
def test_two_s3_sequencers_are_comparable_only_when_they_have_the_same_length(a: str, b: str) -> None:
    if len(a) == len(b):
        assert order(a, b) == newer(a, b) - newer(b, a)
    else:
        assert order(a, b) is None


def test_order_is_unknown_if_a_sequencer_is_missing() -> None:
    assert order(None, "A") is None
    assert order("A", None) is None
    assert order(None, None) is None


@given(HEX, HEX, PADS)
def test_latest_returns_the_later_of_its_arguments(a: str, b: str, pad: SequencerPad) -> None:
    found = latest(a, b, pad)
    assert found in {a, b}
    assert found is not None
    assert not newer(a, found, pad)
    assert not newer(b, found, pad)


def test_latest_ignores_a_missing_sequencer() -> None:
    assert latest(None, "A", "right") == "A"
    assert latest("A", None, "right") == "A"
    assert latest(None, None, "right") is None


# --- Backdated expiry -------------------------------------------------------------------------------------------------
# S3 can backdate the sequencer of a lifecycle event, so that an expiry looks no newer than the object's upload.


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


# --- Old versions -----------------------------------------------------------------------------------------------------
# In a bucket with versions, an old version never replaces the current one, whatever its sequencer is.


@pytest.fixture
def versioned_world():
    return IngestWorld(versioned=True)


def with_fresh_sequencer(record):
    changed = copy.deepcopy(record)
    changed["s3"]["object"]["sequencer"] = f"{1000:018X}"
    return changed


def effects(versioned_world):
    return [None if write.item is None else write.item["content"] for write in versioned_world.ledger.applied]


@pytest.mark.parametrize("payload_access", ["stream", "none"])
@pytest.mark.parametrize("seconds_between", [0, 5])
@pytest.mark.parametrize("change", ["put", "delete"])
@pytest.mark.parametrize("order", list(itertools.permutations(range(3))), ids=str)
def test_the_ingested_data_matches_the_bucket_after_s3_events_arrive_in_any_order(
    versioned_world, order, change, seconds_between, payload_access
):
    old = versioned_world.bucket.put(KEY, b"old")
    versioned_world.clock.advance(seconds_between)
    current = versioned_world.bucket.put(KEY, b"new") if change == "put" else versioned_world.bucket.delete(KEY)
    records = [old, current, with_fresh_sequencer(old)]
    ingester = versioned_world.ingester(payload_access=payload_access)
    for index in order:
        assert versioned_world.handle(records[index], ingester=ingester).acknowledged
    versioned_world.check_order()
    assert versioned_world.target() == versioned_world.truth()


def test_a_new_upload_is_still_ingested_after_a_late_event_for_an_old_object_version(versioned_world):
    old = versioned_world.bucket.put(KEY, b"old")
    versioned_world.handle(versioned_world.bucket.put(KEY, b"new"))
    versioned_world.handle(with_fresh_sequencer(old))
    assert versioned_world.telemetry.counts[Metric.INGEST_SUPERSEDED] == 1
    versioned_world.handle(versioned_world.bucket.put(KEY, b"later"))
    assert effects(versioned_world) == [b"new", b"later"]


def test_versions_that_were_written_one_after_the_other_are_all_applied(versioned_world):
    versioned_world.handle(versioned_world.bucket.delete(KEY))
    versioned_world.clock.advance(CLOCK_SECONDS)
    records = []
    for content in (b"1", b"2", b"3"):
        versioned_world.clock.advance(1)
        records.append(versioned_world.bucket.put(KEY, content))
    for record in records:
        versioned_world.handle(record)
    assert effects(versioned_world) == [None, b"1", b"2", b"3"]


def test_a_version_that_becomes_current_again_gets_a_new_idempotency_token(versioned_world):
    tokens = []

    def put(change, stream, tx):
        tokens.append(change.effect_token)
        apply_put(change, stream, tx)

    ingester = versioned_world.ingester(put)
    old = versioned_world.bucket.put(KEY, b"old")
    versioned_world.handle(old, ingester=ingester)
    versioned_world.handle(versioned_world.bucket.put(KEY, b"new"), ingester=ingester)
    removal = versioned_world.bucket.remove_version(KEY, versioned_world.bucket.versions[KEY][-1])
    versioned_world.handle(old, ingester=ingester)
    versioned_world.handle(removal, ingester=ingester)
    assert effects(versioned_world) == [b"old", b"new", b"old"]
    assert len(set(tokens)) == 3


def test_a_late_s3_event_does_not_restore_a_deleted_object_after_the_tombstone_expires(versioned_world):
    old = versioned_world.bucket.put(KEY, b"old")
    versioned_world.bucket.delete(KEY)
    versioned_world.clock.advance(TOMBSTONE_SECONDS + 1)
    today = versioned_world.bucket.put("another", b"")["eventTime"]
    assert versioned_world.handle(with_fresh_sequencer(old) | {"eventTime": today}).acknowledged
    assert effects(versioned_world) == []
    assert all(body.closed for body in versioned_world.bucket.bodies)


def test_versions_written_in_different_seconds_need_no_head_request(versioned_world):
    versioned_world.handle(versioned_world.bucket.put(KEY, b"first"))
    versioned_world.clock.advance(1)
    versioned_world.handle(versioned_world.bucket.put(KEY, b"second"))
    assert (versioned_world.faults.count("head"), effects(versioned_world)) == (0, [b"first", b"second"])
