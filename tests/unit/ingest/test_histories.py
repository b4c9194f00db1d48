"""In random histories, an ingest never applies an older state after a newer one, and ends up matching its bucket.

Events are shuffled, duplicated, delayed, and dropped. Two ingesters overlap, and any call can crash or lose its
response. The fake bucket records the true order of its states, and a reconciliation runs at the end.
"""

import dataclasses
import json
import random
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ErrorCode, Unavailable
from claim_check.ingest import ObjectChange, ledger, notifications
from claim_check.ingest.applying import Applier
from claim_check.ingest.events import ObjectEvent, Seen
from claim_check.ingest.ledger import LedgerRow, Verdict
from claim_check.ingest.notifications import synthetic
from claim_check.messages.delivery import Delivery
from claim_check.metrics import Metric
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check.testing.faults import Crash
from claim_check.testing.ledger import InMemoryLedger
from tests.support.effort import effort
from tests.support.fakes.ingest import BUCKET, etag_of
from tests.support.ingest_world import TOMBSTONE_SECONDS, IngestWorld, apply_delete, apply_put
from tests.support.interleaving import Play, Script, SteppedFaults, every_interleaving, perform

pytestmark = pytest.mark.slow

HISTORIES = 6_000
CHUNKS = effort(3, sample=1)
KEYS = ("a", "b/é +%2B.txt")
CONTENTS = (b"", b"one", b"two", b"three")


class History:
    def __init__(self, seed: int, *, world: Callable[[bool], IngestWorld] = IngestWorld) -> None:
        self.random = random.Random(seed)
        self.world = world(seed % 2 == 0)
        self.world.clock.advance(self.random.random())
        self.on_their_way: list[str] = []
        self.known_at: list[dict[str, int]] = []
        self.depth = 0
        self.calm = False
        self.ingesters = [self.world.ingester(self.put, self.delete) for _ in range(2)]

    # --- Handlers ---------------------------------------------------------------------------------------------------

    def put(self, change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None:
        """Apply; fail now and then."""
        if not self.calm and self.random.random() < 0.1:
            raise RuntimeError
        apply_put(change, stream, tx)

    def delete(self, change: ObjectChange, tx: Transaction) -> None:
        """Apply; fail now and then."""
        if not self.calm and self.random.random() < 0.1:
            raise RuntimeError
        apply_delete(change, tx)

    # --- What happens -----------------------------------------------------------------------------------------------

    def run(self) -> None:
        for _ in range(self.random.randint(6, 22)):
            actions = (self.change, self.deliver, self.reconcile, self.wait, self.expire)
            action = self.random.choices(actions, (5, 5, 1, 1, 0.3))[0]
            action()
            self.world.check_order()
        late = [body for body in self.on_their_way if self.random.random() < 0.3]
        self.end()
        self.on_their_way = late  # replayed when all is done
        self.deliver_all()
        self.world.check_order()
        assert self.world.target() == self.world.truth(), "the target is not the bucket"

    def end(self) -> None:
        """Let everything arrive, and reconcile until nothing differs."""
        self.calm = True
        self.deliver_all()
        for _ in range(6):
            self.world.clock.advance(3600)
            report = self.world.reconciliation().run(restart=True)
            self.on_their_way += self.world.synthetic()
            self.deliver_all()
            self.world.check_order()
            if not any(report.counts[kind] for kind in ("new", "changed", "gone")):
                break
        else:
            pytest.fail("the reconciliation finds differences again and again")
        assert report.status == "finished"
        assert self.world.target() == self.world.truth(), "the target is not the bucket"

    def change(self) -> None:
        """Something happens to an object; its event is sent, or lost, or sent twice."""
        key, bucket = self.random.choice(KEYS), self.world.bucket
        versions = bucket.versions.get(key, [])
        self.world.clock.advance(2)  # a listing tells versions of the same content apart by their second
        if bucket.versioned and versions and self.random.random() < 0.3:
            record = bucket.remove_version(key, self.random.choice(versions))
        elif versions and self.random.random() < 0.4:
            record = bucket.delete(key, family=self.random.choice(("ObjectRemoved", "LifecycleExpiration")))
        else:
            kind = self.random.choice(("Put", "Copy", "CompleteMultipartUpload"))
            record = bucket.put(key, self.random.choice(CONTENTS), kind=f"ObjectCreated:{kind}")
        fields = record["s3"]["object"]
        fate = self.random.random()
        if fate < 0.05:
            del fields["sequencer"]
        elif fate < 0.2:
            fields["sequencer"] += self.random.choice(("01", "A5F3"))
        copies = self.random.choices((0, 1, 2), (3, 8, 2))[0]
        self.on_their_way += [json.dumps({"Records": [record]})] * copies

    def deliver(self) -> None:
        """Any of the messages arrives, and perhaps something goes wrong meanwhile."""
        if not self.on_their_way:
            return
        if not self.calm and self.depth == 0 and self.random.random() < 0.7:
            self.plan_mishap()
        body = self.on_their_way.pop(self.random.randrange(len(self.on_their_way)))
        self.depth += 1
        try:
            delivery = self.world.delivery(body=body)
            outcome = self.world.process(self.ingesters[self.depth % 2], delivery, seconds=4)
            if not outcome.acknowledged:
                self.on_their_way.append(body)
        except Crash:
            self.on_their_way.append(body)
            if self.depth > 1:
                raise
        finally:
            self.depth -= 1
            if self.depth == 0:
                self.world.faults._plans.clear()

    def plan_mishap(self) -> None:
        """At some call: the process dies, the service does not answer, or others are at work."""
        when, skip, faults = self.random.choice(("before", "after")), self.random.randrange(7), self.world.faults
        match self.random.choice(("death", "lost", "another", "another", "another", "change")):
            case "death":
                faults.fail(None, Crash(), when=when, skip=skip)  # type: ignore[arg-type]
            case "lost":
                name = self.random.choice(("read_row", "write_row", "write_row", "head", "open", "read"))
                times = self.random.choice((1, 1, 50))
                faults.fail(name, Unavailable("no answer"), when=when, times=times)  # type: ignore[arg-type]
            case "another":
                faults.on(None, self.deliver, when=when, skip=skip)  # type: ignore[arg-type]
            case "change":
                faults.on(None, self.change, when=when, skip=skip)  # type: ignore[arg-type]

    def reconcile(self) -> None:
        """A reconciliation runs, perhaps while things happen; its events take their time like others."""
        if self.random.random() < 0.3:
            self.world.clock.advance(3600)
        if self.random.random() < 0.5:
            interruption = self.random.choice((self.change, self.deliver))
            self.world.faults.on(None, interruption, skip=self.random.randrange(8))
        grace = self.random.choice((0, 900))
        self.world.reconciliation(grace_seconds=grace).run(restart=True)
        self.world.faults._plans.clear()
        self.on_their_way += self.world.synthetic()

    def wait(self) -> None:
        self.world.clock.advance(self.random.choice((0.5, 30, 900)))

    def expire(self) -> None:
        """Tombstones reach the end of their lives, although there are events that are older."""
        self.world.clock.advance(TOMBSTONE_SECONDS + 1)
        rows, now = self.world.ledger.stored, self.world.clock.now()
        for place in [place for place, row in rows.items() if row.ttl is not None and row.ttl <= now]:
            del rows[place]

    def deliver_all(self) -> None:
        """Everything arrives, in any order."""
        for _ in range(400):
            if not self.on_their_way:
                return
            self.deliver()
        pytest.fail("never quiet")


@pytest.mark.parametrize("part", range(CHUNKS))
def test_random_bucket_changes_are_applied_in_order_and_the_target_ends_up_matching_s3(part: int) -> None:
    """Many histories, a different one for each seed; among them everything that can happen."""
    seen: Counter[str] = Counter()
    seeds = sorted({*range(effort(HISTORIES, sample=200)), *RARE.values()})[part::CHUNKS]
    for seed in seeds:
        history = History(seed)
        try:
            history.run()
        except BaseException as error:
            error.add_note(f"history {seed}")
            raise
        seen.update({name: int(value) for name, value in history.world.telemetry.counts.items()})
    expected = {
        Metric.INGESTED_PUTS,
        Metric.INGESTED_DELETES,
        Metric.DUPLICATE,
        Metric.INGEST_STALE,
        Metric.INGEST_SUPERSEDED,
        Metric.INGEST_UNDECIDED,
        Metric.INGEST_CONFLICTS,
        Metric.INGEST_DIFFERENCES,
        ErrorCode.UNAVAILABLE,
        ErrorCode.HANDLER_FAILED,
    }
    assert {name for name in expected if seen[name] < len(seeds) // 20} == set()


class HistoryWithOldVersions(History):
    """A bucket with versions, in which old versions are announced again with fresh sequencers."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, world=lambda _: IngestWorld(versioned=True))

    def change(self) -> None:
        """After each change, any version of an object may be announced."""
        super().change()
        key, bucket = self.random.choice(KEYS), self.world.bucket
        states = [version.state for version in bucket.versions.get(key, []) if version.state]
        if states and self.random.random() < 0.5:
            state = self.random.choice(states)
            fields = {"size": state.size, "eTag": state.etag, "versionId": state.version_id}
            self.on_their_way.append(json.dumps({"Records": [bucket._record("ObjectCreated:Put", key, fields)]}))


def _run_with_old_versions() -> None:
    for seed in range(effort(HISTORIES // 2, sample=120)):
        HistoryWithOldVersions(seed).run()


def test_an_old_version_with_a_later_sequencer_never_replaces_a_newer_state() -> None:
    _run_with_old_versions()


class HistoryWithBackdatedExpiries(History):
    """A bucket whose lifecycle events have any earlier sequencer."""

    def change(self) -> None:
        super().change()
        if self.random.random() < 0.4:
            record = self.world.bucket.delete(self.random.choice(KEYS), family="LifecycleExpiration")
            fields = record["s3"]["object"]
            fields["sequencer"] = f"{self.random.randrange(int(fields['sequencer'], 16)):018X}"
            self.on_their_way += [json.dumps({"Records": [record]})] * 2


def test_a_backdated_expiry_never_replaces_a_newer_state() -> None:
    for seed in range(effort(HISTORIES // 2, sample=120)):
        HistoryWithBackdatedExpiries(seed).run()


# --- Rules broken on purpose ----------------------------------------------------------------------------------------


class _NoCondition(InMemoryLedger):
    """A deliberately broken ledger that ignores the conditions of its writes."""

    def matches(self, present: LedgerRow | None, seen: str | None) -> bool:  # noqa: ARG002 - the fake's
        return True


class _NoTombstones(InMemoryLedger):
    """A deliberately broken ledger that doesn't record deletions."""

    def write(self, row: LedgerRow, **options: Any) -> Any:
        reply = super().write(row, **options)
        if reply is None and row.state == "DELETED":
            self.stored.pop((row.bucket, row.key), None)
        return reply


def _with(kind: type) -> Callable[[bool], IngestWorld]:
    def make(versioned: bool) -> IngestWorld:
        world = IngestWorld(versioned)
        world.ledger = kind(world.faults)
        return world

    return make


def _by_padded_text(a: str | None, b: str | None) -> int | None:
    """Left-padded text decides alone."""
    if a is None or b is None:
        return None
    width = max(len(a), len(b))
    a, b = a.rjust(width, "0"), b.rjust(width, "0")
    return (a > b) - (a < b)


def _left_pad(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ledger, "order", _by_padded_text)


def _arrival_order(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ledger, "order", lambda a, b: None if a is None or b is None else int(a != b))


def _asked_is_exact(patch: pytest.MonkeyPatch) -> None:
    row_after = ledger.row_after

    def exact(*arguments: Any, **options: Any) -> LedgerRow:
        row = row_after(*arguments, **options)
        return dataclasses.replace(row, exact=True)

    patch.setattr("claim_check.ingest.applying.row_after", exact)


def _every_delete_is_a_delete(patch: pytest.MonkeyPatch) -> None:
    action = notifications._action

    def named(name: str, *, named_version: bool) -> Any:  # noqa: ARG001 - as the rule
        return action(name, named_version=False)

    patch.setattr(notifications, "_action", named)


def _unconfirmed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr("claim_check.ingest.applying.matches_event", lambda *_: True)
    patch.setattr(
        Applier,
        "_apply_bucket_state",
        lambda self, step: self._apply_event(dataclasses.replace(step, exact=True)),
    )


def _no_row_is_proof(patch: pytest.MonkeyPatch) -> None:
    judge = ledger.judge

    def judged(row: LedgerRow | None, event: ObjectEvent, **options: Any) -> Verdict:
        return judge(row, event, **{**options, "tombstone_seconds": 10**9})

    patch.setattr("claim_check.ingest.applying.judge", judged)


MUTANTS: Mapping[str, tuple[Callable[[bool], IngestWorld], Callable[[pytest.MonkeyPatch], None]]] = {
    "the write has no condition": (_with(_NoCondition), lambda _: None),
    "deletes leave no tombstone": (_with(_NoTombstones), lambda _: None),
    "left-padded text decides alone": (IngestWorld, _left_pad),
    "events apply in the order of arrival": (IngestWorld, _arrival_order),
    "what the bucket said counts as the event's": (IngestWorld, _asked_is_exact),
    "the removal of a version is that of the object": (IngestWorld, _every_delete_is_a_delete),
    "the bucket is never asked": (IngestWorld, _unconfirmed),
    "no row is proof, whatever the age of an event": (IngestWorld, _no_row_is_proof),
}


WRONG = "an older state of|again and again|never quiet|target is not the bucket"


RARE = {
    "the write has no condition": 496,
    "the removal of a version is that of the object": 4_958,
    "no row is proof, whatever the age of an event": 486,
}
"""A history that shows it, to begin with: few do. Where histories have changed, the search goes on from there."""


def _run_all(world: Callable[[bool], IngestWorld], *, first: int) -> None:
    for number in range(HISTORIES):
        History((first + number) % HISTORIES, world=world).run()


def _without_checks_of_versions(patch: pytest.MonkeyPatch) -> None:
    judge = ledger.judge

    def judged(row: LedgerRow | None, event: ObjectEvent, **options: Any) -> Verdict:
        verdict = judge(row, event, **options)
        return Verdict.STALE if verdict is Verdict.PROBABLY_STALE else verdict

    patch.setattr(ledger, "judge", judged)
    patch.setattr("claim_check.ingest.applying.judge", judged)
    patch.setattr("claim_check.ingest.applying.is_certainly_newer", lambda *_, **__: True)


def test_the_randomized_ingest_test_fails_if_object_version_checks_are_disabled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    _without_checks_of_versions(monkeypatch)
    with pytest.raises(AssertionError, match=WRONG):
        _run_with_old_versions()


@pytest.mark.parametrize("rule", MUTANTS)
def test_the_randomized_ingest_test_fails_if_any_ledger_rule_is_disabled(
    rule: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without each rule of the ledger some history goes wrong. The checks of versions would hide several of them."""
    world, break_it = MUTANTS[rule]
    _without_checks_of_versions(monkeypatch)
    break_it(monkeypatch)
    with pytest.raises((AssertionError, pytest.fail.Exception), match=WRONG):
        _run_all(world, first=RARE.get(rule, 0))


# --- Races ------------------------------------------------------------------------------------------------------------
# Two ingesters that process one object get the right result in every interleaving of their calls.


KEY = "a"


def _seen(world: IngestWorld, etag: str | None) -> Delivery:
    row = world.ledger.stored.get((BUCKET, KEY))
    return world.delivery(body=synthetic(bucket=BUCKET, key=KEY, seen=Seen(etag, row.revision if row else None)))


def _overwritten(world: IngestWorld) -> list[Delivery]:
    return [world.delivery(world.bucket.put(KEY, content)) for content in (b"", b"new")]


def _removed(world: IngestWorld) -> list[Delivery]:
    return [world.delivery(world.bucket.put(KEY, b"")), world.delivery(world.bucket.delete(KEY))]


def _written_anew(world: IngestWorld) -> list[Delivery]:
    world.handle(world.bucket.put(KEY, b""))
    return [world.delivery(world.bucket.delete(KEY)), world.delivery(world.bucket.put(KEY, b""))]


def _twice(world: IngestWorld) -> list[Delivery]:
    delivery = world.delivery(world.bucket.put(KEY, b""))
    return [delivery, delivery]


def _synthetic_removal(world: IngestWorld) -> list[Delivery]:
    world.handle(world.bucket.put(KEY, b""))
    world.bucket.delete(KEY)
    gone = _seen(world, None)
    return [gone, world.delivery(world.bucket.put(KEY, b""))]


def _synthetic_put(world: IngestWorld) -> list[Delivery]:
    world.bucket.put(KEY, b"")
    new = _seen(world, etag_of(b""))
    return [new, world.delivery(world.bucket.delete(KEY))]


def _undecided(world: IngestWorld) -> list[Delivery]:
    world.handle(world.bucket.put(KEY, b"first"))
    records = [world.bucket.put(KEY, b""), world.bucket.delete(KEY)]
    for record in records:
        record["s3"]["object"]["sequencer"] += "AB"
    return [world.delivery(record) for record in records]


CASES = {
    "overwritten": _overwritten,
    "removed": _removed,
    "removed and written anew": _written_anew,
    "delivered twice at once": _twice,
    "seen as gone, and written anew": _synthetic_removal,
    "seen as new, and removed": _synthetic_put,
    "sequencers that do not compare": _undecided,
}


@pytest.mark.parametrize("versioned", [False, True], ids=["unversioned", "versioned"])
@pytest.mark.parametrize("name", CASES)
def test_two_racing_ingesters_always_leave_the_data_in_sync_with_the_bucket(name: str, versioned: bool) -> None:
    number = every_interleaving(lambda script: _performed(CASES[name], script, versioned=versioned))
    assert number > 10


def _performed(prepare: Callable[[IngestWorld], list[Delivery]], script: Script, *, versioned: bool) -> Play:
    world = IngestWorld(versioned=versioned, faults=SteppedFaults())
    deliveries = prepare(world)
    actions = [_action(world, delivery) for delivery in deliveries]
    play = perform(actions, script)
    world.check_order()
    assert world.target() == world.truth()
    return play


def _action(world: IngestWorld, delivery: Delivery) -> Callable[[], None]:
    ingester = world.ingester(payload_access="none")  # its content makes no difference, only more orders

    def act() -> None:
        assert world.process(ingester, delivery).acknowledged

    return act
