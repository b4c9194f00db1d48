"""Reconciliation finds the differences between a bucket and its ledger, in constant memory, and can resume anywhere."""

import json
import tracemalloc
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.errors import AccessDenied, ReadRefused, Unavailable
from claim_check.ingest.events import ObjectEvent
from claim_check.ingest.ledger import LedgerRow
from claim_check.ingest.notifications import parse
from claim_check.ingest.reconciliation import (
    RESERVE_SECONDS,
    SETTLE_SECONDS,
    LedgerReconciliation,
    prefixes_of,
)
from claim_check.metrics import Metric
from claim_check.payloads.objects import ListedObject
from claim_check.reconciliation import Report
from claim_check.settings import KeyFilter, ReconciliationSettings
from claim_check.spec import object_keys
from claim_check.spec.limits import INGEST_GRACE_SECONDS
from claim_check.testing.clock import ManualClock
from claim_check.testing.ledger import InMemoryLedger
from claim_check.testing.queue import InMemoryQueues
from tests.support.effort import effort
from tests.support.fakes.ingest import BUCKET, etag_of
from tests.support.fakes.reconciliation import FakeCheckpoint
from tests.support.ingest_world import QUEUE, IngestWorld


@pytest.fixture
def world() -> IngestWorld:
    found = IngestWorld()
    found.bucket.page_objects = 3
    return found


def differing(world: IngestWorld) -> None:
    """Ten objects: some applied, some never told, one changed and one removed behind the ledger's back."""
    for number in range(10):
        record = world.bucket.put(f"k{number}", b"one")
        if number % 3:
            world.handle(record)
    world.bucket.put("k4", b"two")
    world.bucket.delete("k5")
    world.clock.advance(3600)


def seen(world: IngestWorld) -> dict[str, str | None]:
    """What the queued synthetic events saw, by key."""
    found = {}
    for body in world.synthetic():
        (event,) = parse(body)
        assert isinstance(event, ObjectEvent)
        assert event.seen is not None
        found[event.key.text] = event.seen.etag
    return found


def differences(report: Report) -> int:
    return sum(report.counts[kind] for kind in ("new", "changed", "gone"))


# --- Differences ----------------------------------------------------------------------------------------------------


def test_new_changed_and_deleted_objects_are_queued(world: IngestWorld) -> None:
    differing(world)
    report = world.reconciliation().run()
    assert report.to_json() == {
        "status": "finished",
        "listed": 9,
        "young": 0,
        "new": 4,
        "changed": 1,
        "gone": 1,
        "archived": 0,
        "queued": 6,
    }
    assert seen(world) == {
        **dict.fromkeys(["k0", "k3", "k6", "k9"], etag_of(b"one")),
        "k4": etag_of(b"two"),
        "k5": None,
    }
    assert world.telemetry.counts[Metric.INGEST_DIFFERENCES] == 6
    assert world.telemetry.counts[Metric.INGEST_LISTED] == 9


def test_reconciliation_finds_no_differences_after_the_repair_events_are_processed(world: IngestWorld) -> None:
    differing(world)
    world.reconciliation().run()
    for body in world.synthetic():
        assert world.process(world.ingester(), world.delivery(body=body)).acknowledged
    assert world.target() == world.truth()
    assert differences(world.reconciliation().run()) == 0


def test_archived_objects_are_counted_and_not_queued_until_they_are_restored(world: IngestWorld) -> None:
    differing(world)
    world.bucket.archived = {"k0", "k1", "k4"}  # new, already ingested, and changed
    counts = world.reconciliation().run().counts
    assert (counts["archived"], counts["new"], counts["changed"]) == (2, 3, 0)
    assert seen(world).keys() == {"k3", "k5", "k6", "k9"}
    assert world.telemetry.counts[Metric.INGEST_DIFFERENCES] == 4
    assert "archived objects that were skipped: 2" in str(world.telemetry.lines)
    world.bucket.archived.clear()
    assert world.reconciliation().run().counts["archived"] == 0
    assert seen(world).keys() >= {"k0", "k4"}


def test_an_ingest_that_reads_no_content_takes_archived_objects(world: IngestWorld) -> None:
    differing(world)
    world.bucket.archived = {"k0", "k4"}
    assert world.reconciliation(payload_access="none").run().counts["archived"] == 0
    for body in world.synthetic():
        world.process(world.ingester(payload_access="none"), world.delivery(body=body))
    assert world.target() == world.truth()


@pytest.mark.parametrize("error", [AccessDenied("denied"), Unavailable("503")])
def test_an_object_whose_archive_state_is_unknown_does_not_stop_the_run(world: IngestWorld, error: Exception) -> None:
    differing(world)
    world.bucket.archived = {"k0"}
    world.faults.fail("head", error)
    assert world.reconciliation().run().status == "finished"
    assert "k0" in seen(world)


def test_metrics_are_emitted_even_with_zero_differences(world: IngestWorld) -> None:
    """An alarm on missing data would be one on every quiet day."""
    world.reconciliation().run()
    assert world.telemetry.flushed == [{Metric.INGEST_LISTED: 0, Metric.INGEST_DIFFERENCES: 0}]


def test_reconciliation_ignores_a_deleted_object_and_reports_a_second_upload_as_new(world: IngestWorld) -> None:
    world.handle(world.bucket.put("a", b"one"))
    world.handle(world.bucket.delete("a"))
    world.clock.advance(3600)
    assert differences(world.reconciliation().run()) == 0
    world.bucket.put("a", b"one")
    world.clock.advance(3600)
    assert world.reconciliation().run().counts["new"] == 1


def test_rewriting_the_same_content_counts_as_a_change(world: IngestWorld) -> None:
    """Its metadata may have changed, and on a versioned bucket the old version will expire."""
    world.handle(world.bucket.put("a", b"one"))
    world.clock.advance(5)
    world.bucket.put("a", b"one")
    world.clock.advance(3600)
    assert world.reconciliation().run().counts["changed"] == 1
    for body in world.synthetic():
        world.process(world.ingester(), world.delivery(body=body))
    assert differences(world.reconciliation().run()) == 0


def test_objects_within_the_grace_period_are_skipped(world: IngestWorld) -> None:
    world.bucket.put("a", b"one")
    world.clock.advance(INGEST_GRACE_SECONDS - 1)
    assert differences(world.reconciliation().run()) == 0
    world.clock.advance(2)
    assert world.reconciliation().run().counts["new"] == 1


def test_a_missing_object_is_rechecked_before_it_is_reported(world: IngestWorld) -> None:
    """It was written after the listing, or its removal was on its way."""
    for key in ("back", "told", "lost"):
        world.handle(world.bucket.put(key, b"one"))
    removals = {key: world.bucket.delete(key) for key in ("back", "told", "lost")}
    world.clock.advance(3600)

    def meanwhile() -> None:
        world.handle(world.bucket.put("back", b"one"))
        world.handle(removals["told"])

    world.faults.on("page", meanwhile, when="after")
    assert world.reconciliation().run().counts["gone"] == 1
    assert seen(world) == {"lost": None}
    assert max(world.clock.sleeps) == SETTLE_SECONDS


def test_only_objects_that_match_the_notification_filters_are_compared(world: IngestWorld) -> None:
    for key in ("in/a.csv", "in/b.txt", "out/c.csv", "in/x/d.csv", "other/e.csv"):
        world.bucket.put(key, b"one")
    world.handle(world.bucket.put("gone/f.csv", b"one"))
    world.bucket.delete("gone/f.csv")
    world.clock.advance(3600)
    filters = (KeyFilter("in/", ".csv"), KeyFilter("out/", ""))
    assert world.reconciliation(filters=filters).run().counts["listed"] == 3
    assert seen(world).keys() == {"in/a.csv", "in/x/d.csv", "out/c.csv"}


@pytest.mark.parametrize(
    "prefixes, listed",
    [
        ([], [""]),
        (["in/b", "in/a"], ["in/a", "in/b"]),
        (["in/", "in/b", "in0"], ["in/", "in0"]),
        (["b", ""], [""]),
        (["a", "a/b", "a/b/c", "b", "é"], ["a", "b", "é"]),
    ],
    ids=str,
)
def test_reconciliation_lists_only_the_s3_prefixes_named_in_the_key_filters(
    prefixes: list[str], listed: list[str]
) -> None:
    """And nothing else: the function may list no other prefix."""
    assert prefixes_of([KeyFilter(prefix) for prefix in prefixes]) == listed


def test_an_interrupted_reconciliation_resumes_and_lists_each_key_once_across_prefixes(world: IngestWorld) -> None:
    keys = [f"{prefix}/{number}" for prefix in ("a", "b", "c") for number in range(5)]
    for key in [*keys, "other/1"]:
        world.bucket.put(key, b"one")
    world.clock.advance(3600)
    filters = tuple(KeyFilter(f"{prefix}/") for prefix in ("c", "a", "b"))
    found, reports = dict[str, str | None](), []
    for _ in range(20):
        world.faults.on("page", lambda: world.clock.advance(10), when="after", skip=1)
        reports.append(world.reconciliation(filters=filters).run(remaining_seconds=RESERVE_SECONDS + 5))
        world.faults._plans.clear()
        found |= seen(world)
        if reports[-1].status == "finished":
            break
    assert sorted(found) == keys
    assert len(reports) > 3
    assert reports[-1].counts["listed"] == len(keys)


KEYS = st.sets(st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=4), max_size=20)


@given(KEYS, KEYS, st.integers(1, 5))
def test_reconciliation_finds_exactly_the_keys_missing_from_either_the_bucket_or_the_ledger(
    listed: set[str], applied: set[str], page: int
) -> None:
    world = IngestWorld()
    world.bucket.page_objects = page
    for key in applied:
        world.handle(world.bucket.put(key, b"one"))
    for key in applied - listed:
        world.bucket.delete(key)
    for key in listed - applied:
        world.bucket.put(key, b"one")
    world.clock.advance(3600)
    report = world.reconciliation().run()
    found = [report.counts[kind] for kind in ("new", "changed", "gone")]
    assert found == [len(listed - applied), 0, len(applied - listed)]
    assert seen(world).keys() == listed ^ applied


# --- Runs -----------------------------------------------------------------------------------------------------------


def test_a_dry_run_neither_queues_events_nor_saves_a_checkpoint(world: IngestWorld) -> None:
    differing(world)
    report = world.reconciliation(dry_run=True).run()
    assert (differences(report), report.counts["queued"]) == (6, 0)
    assert world.synthetic() == []
    assert world.checkpoint.state == ""


def test_a_run_that_is_not_due_does_nothing(world: IngestWorld) -> None:
    differing(world)
    reconciliation = world.reconciliation(every_seconds=86_400)
    assert reconciliation.run_if_due(remaining_seconds=900).status == "finished"
    world.faults.clear()
    assert reconciliation.run_if_due(remaining_seconds=900).status == "waiting"
    assert world.faults.calls == ["take", "save"]
    world.clock.advance(86_400 * 0.96)
    assert reconciliation.run_if_due(remaining_seconds=900).status == "finished"


def test_a_run_that_is_out_of_time_is_resumed_where_it_ended(world: IngestWorld) -> None:
    differing(world)
    world.faults.on("page", lambda: world.clock.advance(40), when="after", skip=1)
    first = world.reconciliation().run_if_due(remaining_seconds=RESERVE_SECONDS + 30)
    assert first.status == "unfinished"
    assert first.counts["listed"] < 9
    second = world.reconciliation().run_if_due(remaining_seconds=10**6)
    assert (second.status, second.counts["listed"]) == ("finished", 9)
    assert seen(world).keys() == {"k0", "k3", "k6", "k9", "k4", "k5"}
    assert sum(flushed[Metric.INGEST_LISTED] for flushed in world.telemetry.flushed) == 9


@pytest.mark.parametrize("when", ["before", "after"])
def test_reconciliation_finds_every_difference_when_rerun_after_a_crash_at_any_call(when: Any) -> None:
    boundary = 0
    died = True
    while died:
        world = IngestWorld()
        world.bucket.page_objects = 3
        differing(world)
        world.faults.clear()
        world.faults.fail(None, Unavailable("it dies"), when=when, skip=boundary, times=10**6)
        try:
            world.reconciliation().run()
            died = False
        except Unavailable:
            world.faults.clear()
            world.clock.advance(3600)  # the lease may not have been released
            assert world.reconciliation().run().status == "finished"
        world.faults.clear()
        for body in world.synthetic():
            world.process(world.ingester(), world.delivery(body=body))
        assert world.target() == world.truth()
        boundary += 1
    assert boundary >= 10


def test_the_checkpoint_does_not_advance_if_rechecking_a_missing_object_fails(world: IngestWorld) -> None:
    """It is looked at again before the progress is saved."""
    world.handle(world.bucket.put("a", b"one"))
    world.bucket.delete("a")
    for number in range(6):
        world.bucket.put(f"b{number}", b"one")
    world.clock.advance(3600)
    world.faults.fail("head", Unavailable("no answer"))
    with pytest.raises(Unavailable):
        world.reconciliation().run()
    assert json.loads(world.checkpoint.state)["after"] == ""
    assert world.reconciliation().run().counts["gone"] == 1
    assert "a" in seen(world)


def test_reconciliation_takes_several_invocations_to_report_many_deleted_objects(world: IngestWorld) -> None:
    """As many are held as the rate lets their events leave within a minute."""
    world.bucket.page_objects = 10_000
    keys = [f"k{number:04d}" for number in range(1500)]
    for key in keys:
        world.ledger.stored[BUCKET, key] = LedgerRow(bucket=BUCKET, key=key, state="PRESENT", revision=key, etag="e")
    found = dict[str, str | None]()
    reports = []
    for _ in range(20):
        began = world.clock.monotonic()
        reports.append(world.reconciliation(rate=2).run(remaining_seconds=840))
        assert world.clock.monotonic() - began < 840
        found |= seen(world)
        if reports[-1].status == "finished":
            break
    assert sorted(found) == keys
    assert reports[-1].counts["gone"] == len(keys)
    assert len(reports) > 1


def test_missing_objects_are_rechecked_in_batches_of_limited_size(
    world: IngestWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("claim_check.ingest.reconciliation.MAX_MISSING", 5)
    for number in range(12):
        world.ledger.stored[BUCKET, f"k{number:02d}"] = LedgerRow(
            bucket=BUCKET, key=f"k{number:02d}", state="PRESENT", revision="r", etag="e"
        )
    assert world.reconciliation().run().counts["gone"] == 12
    assert [seconds for seconds in world.clock.sleeps if seconds > 1] == [SETTLE_SECONDS] * 3


def test_events_are_sent_within_the_rate_limit(world: IngestWorld) -> None:
    for number in range(95):
        world.bucket.put(f"k{number:02d}", b"one")
    world.clock.advance(3600)
    world.bucket.page_objects = 1000
    began = world.clock.monotonic()
    assert world.reconciliation(rate=5).run().counts["queued"] == 95
    assert world.clock.monotonic() - began == pytest.approx(90 / 5)
    assert [len(batch) for batch in world.queue.batches] == [10] * 9 + [5]


def test_events_are_sent_again_after_a_queue_outage(world: IngestWorld) -> None:
    differing(world)
    world.faults.fail("send_batch", Unavailable("no answer"), times=2)
    assert world.reconciliation().run().counts["queued"] == 6
    assert len(world.synthetic()) == 6


def test_a_lasting_queue_outage_raises_without_advancing_the_checkpoint(world: IngestWorld) -> None:
    differing(world)
    world.faults.fail("send_batch", Unavailable("no answer"), times=100)
    with pytest.raises(Unavailable):
        world.reconciliation().run()
    assert json.loads(world.checkpoint.state)["after"] == ""
    assert world.telemetry.flushed[-1][Metric.INGEST_DIFFERENCES] == 6


def test_a_denied_bucket_listing_raises_read_refused(world: IngestWorld) -> None:
    world.faults.fail("page", ReadRefused("no"))
    with pytest.raises(ReadRefused):
        world.reconciliation().run()


def test_reconciliation_derives_the_fifo_message_group_from_the_bucket_and_object_key(world: IngestWorld) -> None:
    differing(world)
    queue = f"{QUEUE}.fifo"
    reconciliation = world.reconciliation(queue_url=queue)
    reconciliation.run()
    messages = [one.message for one in world.queue.messages(queue)]
    assert len(messages) == 6
    for message in messages:
        (event,) = parse(message.body)
        assert isinstance(event, ObjectEvent)
        assert message.group_id == object_keys.ingest_group(bucket=BUCKET, key=event.key.text)
    world.clock.advance(100)
    reconciliation.run()
    assert len(world.queue.messages(queue)) == 12  # another run's are no duplicates


# --- Size -----------------------------------------------------------------------------------------------------------


class _Many:
    """A large generated bucket and its ledger, which aren't kept in memory. One object in 10,000 differs."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.faults = InMemoryLedger()

    def key(self, number: int) -> str:
        return f"{number:012d}"

    def pages(self, *, bucket: str, prefix: str = "", start_after: str = "") -> Iterator[list[ListedObject]]:  # noqa: ARG002
        written = datetime.fromtimestamp(0, UTC)
        for first in range(int(start_after) + 1 if start_after else 0, self.count, 1000):
            yield [
                ListedObject(key=self.key(number), content_length=1, etag="e", last_modified=written)
                for number in range(first, min(first + 1000, self.count))
            ]

    def rows(self, *, bucket: str, prefix: str, start_after: str) -> Iterator[LedgerRow]:  # noqa: ARG002 - the port's
        for number in range(int(start_after) + 1 if start_after else 0, self.count):
            etag = "e" if number % 10_000 else "other"
            yield LedgerRow(bucket=bucket, key=self.key(number), state="PRESENT", revision="r", etag=etag)


@pytest.mark.slow
def test_memory_use_is_constant_for_many_objects() -> None:
    """What is held are a page, a batch, and what may be gone."""
    assert _peak(effort(100_000, sample=30_000)) < 2 * 2**20


def _peak(count: int) -> int:
    many, clock, checkpoint = _Many(count), ManualClock(), FakeCheckpoint()
    reconciliation = LedgerReconciliation(
        ReconciliationSettings(name="i", bucket=BUCKET, queue_url=QUEUE, ledger_table="l", rate=10**6),
        listing=many,
        ledger=many,  # type: ignore[arg-type]  # it is only walked
        checkpoint=checkpoint,
        objects=IngestWorld().bucket,
        queue=InMemoryQueues(clock),
        runtime=clock.runtime(),
    )
    tracemalloc.start()
    try:
        report = reconciliation.run()
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert (report.counts["listed"], report.counts["changed"]) == (count, -(-count // 10_000))
    return peak


def run_in_time(world: IngestWorld, **settings: Any) -> Report:
    """Invoke the reconciliation until it's finished, and check that no invocation would have been killed."""
    for _ in range(20):
        began = world.clock.monotonic()
        report = world.reconciliation(**settings).run_if_due(remaining_seconds=300)
        assert world.clock.monotonic() - began < 300
        if report.status == "finished":
            return report
    pytest.fail("the run makes no progress")


def test_skipping_keys_that_no_filter_matches_ends_in_time_and_is_resumed(world: IngestWorld) -> None:
    for key in [*(f"{number}.jpg" for number in range(60)), "z.csv"]:
        world.bucket.put(key, b"one")
    world.clock.advance(3600)
    world.faults.on("page", lambda: world.clock.advance(30), times=999)
    assert run_in_time(world, filters=(KeyFilter("", ".csv"),)).counts["listed"] == 1
    assert seen(world).keys() == {"z.csv"}


def test_rechecking_missing_objects_ends_in_time_and_is_resumed(world: IngestWorld) -> None:
    for number in range(60):
        world.handle(world.bucket.put(f"k{number:02d}", b"one"))
        if number % 2:
            world.bucket.delete(f"k{number:02d}")
    world.clock.advance(3600)
    world.faults.on("head", lambda: world.clock.advance(20), times=999)
    counts = run_in_time(world).counts
    assert (counts["listed"], counts["gone"], counts["queued"], len(seen(world))) == (30, 30, 30, 30)
