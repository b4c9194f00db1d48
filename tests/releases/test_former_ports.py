"""Outboxes and reconciliations that a 0.1 program built from its own stores still work, and report as before."""

import dataclasses
import pkgutil
from types import SimpleNamespace

import pytest

from claim_check import InvalidSetting, _former
from claim_check.errors import AlreadyStaged
from claim_check.metrics import Metric
from claim_check.outbox import Outbox
from claim_check.settings import ReconciliationSettings
from tests.support import ingest_world, outbox_world, reconciliation_world
from tests.support.fakes.inbox_reader import FakeInboxReader

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.fixture(autouse=True)
def _a_new_program(monkeypatch):
    monkeypatch.setattr(_former.refusals, "specific", False)


def former(path):
    return pkgutil.resolve_name(f"claim_check.{path}")


def listing_of_0_1(listing, size):
    def page(*, bucket, prefix, start_after):
        rest = [one for page in listing.pages(bucket=bucket, prefix=prefix, start_after=start_after) for one in page]
        return SimpleNamespace(objects=tuple(rest[:size]), more=len(rest) > size)

    return SimpleNamespace(page=page)


def test_an_outbox_stages_events_through_custom_storage_adapters_written_for_release_0_1():
    world = outbox_world.OutboxWorld()
    with pytest.warns(DeprecationWarning, match="use store="):
        outbox = Outbox(
            world.outbox()._producers,
            table=world.table.name,
            reader=SimpleNamespace(rows=lambda keys: world.table.rows(keys)),  # noqa: PLW0108 - it takes no tx
            transactions=SimpleNamespace(commit=world.table.commit),
        )
    event = outbox_world.event_of("o-1")
    with outbox.transaction() as tx:
        outbox.stage(event, tx)
    assert [row.message_id for row in world.table.open_rows("PENDING")] == ["o-1"]
    with pytest.raises(AlreadyStaged), outbox.transaction() as tx:
        outbox.stage(event, tx)


# --- Ledgers --------------------------------------------------------------------------------------------------------


def test_a_ledger_reconciliation_resumes_from_a_custom_0_1_checkpoint_store():
    world = ingest_world.IngestWorld()
    world.handle(world.bucket.put("gone", b"x"))
    world.bucket.delete("gone")
    for key in ("a", "missed-1", "missed-2"):
        world.bucket.put(key, b"x")
    world.clock.advance(86_400)
    settings = ReconciliationSettings(**ingest_world.SETTINGS)
    name = f"{settings.name}#{settings.bucket}"
    saved = {name: f'{{"after": "a", "started_at": {world.clock.now()}, "finished_at": null}}'}

    def reconciliation():
        return former("ingest.LedgerReconciliation")(
            settings,
            listing=listing_of_0_1(world.bucket, 1),
            ledger=SimpleNamespace(row=world.ledger.read, rows=world.ledger.rows),
            checkpoints=SimpleNamespace(load=saved.get, save=saved.__setitem__),
            objects=world.bucket,
            queue=world.queue,
            clock=world.clock,
            telemetry=world.telemetry,
        )

    with pytest.warns(DeprecationWarning, match="ledger_reconciliation"):
        report = reconciliation().run()
    report_of_0_1 = former("ingest.ReconciliationReport")
    assert isinstance(report, report_of_0_1)
    assert report == report_of_0_1(2, 2, 0, 1, 3, True, True)  # noqa: FBT003 - the positions of 0.1
    assert report != report_of_0_1()
    assert (len(world.synthetic()), world.telemetry.counts[Metric.INGEST_DIFFERENCES]) == (3, 3)
    assert reconciliation().run_if_due(remaining_seconds=600) == report_of_0_1(complete=True, skipped=True)
    assert list(saved) == [name]


# --- Payloads -------------------------------------------------------------------------------------------------------


class _Checkpoints:
    def __init__(self):
        self.saved = {}
        self.owners = set()
        self.is_taken = False

    def take(self, name, *, owner, now, until):
        assert now < until
        self.owners.add(owner)
        return None if self.is_taken else self.saved.get(name, former("reconciliation.ports.Checkpoint")(name=name))

    def save(self, checkpoint, *, owner, until):  # noqa: ARG002 - there is one run at a time
        self.saved[checkpoint.name] = checkpoint
        return True


def payload_reconciliation(world, checkpoints, *, has_outbox=True, **planned):
    def open_rows(state):
        return world.outbox.open_rows({"PENDING": "PENDING", "PARKED": "FAILED"}[state])

    times = former("reconciliation.judging.Times")(grace=reconciliation_world.DAY, before_send=1, unconfirmed=1)
    plan = former("reconciliation.runs.Plan")(name="n", bucket=reconciliation_world.BUCKET, times=times, **planned)
    inbox = former("reconciliation.runs.InboxSource")(FakeInboxReader(world.inbox, world.faults), world.consumers)
    outbox_rows = SimpleNamespace(rows=world.outbox.rows, open_rows=open_rows)
    outbox = former("reconciliation.runs.OutboxSource")(outbox_rows, ("documents",))
    return former("reconciliation.Reconciliation")(
        plan,
        listing=listing_of_0_1(world.listing, 10),
        payloads=SimpleNamespace(look=world.objects.head),
        inboxes=[inbox],
        **({"outboxes": [outbox]} if has_outbox else {}),
        checkpoints=checkpoints,
        clock=world.clock,
        telemetry=world.telemetry,
        new_token=lambda: "token",
    )


def test_payload_reconciliation_runs_with_the_settings_object_of_release_0_1():
    world = reconciliation_world.ReconciliationFakes()
    world.put("done")
    world.completed("done")
    world.put("new", age=1)
    lost = world.staged("lost", "FAILED")
    checkpoints = _Checkpoints()
    with pytest.warns(DeprecationWarning, match="payload_reconciliation"):
        first = payload_reconciliation(world, checkpoints).run()
    classes = {name: number for name, number in first.tally.classes.items() if number}
    assert (first.status, classes, first.growth) == ("finished", {"completed": 1, "young": 1}, 0)
    assert [(sample.kind, sample.key) for sample in first.samples] == [("dead pointer", lost.payload_key)]
    assert (first.tally.lists, first.tally.reads, first.tally.removed) == (1, 3, 0)
    assert (list(checkpoints.saved), checkpoints.owners) == (["n"], {"token"})
    assert world.telemetry.counts[Metric.DEAD_POINTERS] == 1

    for number in range(24):
        world.put(f"orphan-{number}")
    second = payload_reconciliation(world, checkpoints).run().document()
    assert (second["unknown_growth"], second["lists"], len(second["samples"])) == (96, 3, 1 + 20)
    assert "key" not in second["samples"][0]

    assert payload_reconciliation(world, checkpoints).run_if_due(remaining_seconds=600).status == "waiting"
    assert payload_reconciliation(world, checkpoints, prefix="payloads/other/").run().tally.objects == 0
    assert payload_reconciliation(world, checkpoints, has_outbox=False).run().tally.dead_pointers == 0
    checkpoints.is_taken = True
    busy = payload_reconciliation(world, checkpoints).run()
    assert busy == former("reconciliation.Outcome")(status="busy", tally=former("reconciliation.Tally")())


def test_release_0_1_delete_option_is_rejected_with_advice_to_use_the_lifecycle_rule():
    with pytest.raises(InvalidSetting, match="lifecycle rule"):
        payload_reconciliation(reconciliation_world.ReconciliationFakes(), _Checkpoints(), delete=True)


def test_release_0_1_reconciliation_result_serializes_its_counts_and_samples():
    steps = {"removed": 1, "held": 2, "spared": 3, "unlooked": 4, "lists": 5, "reads": 6, "looks": 7, "rechecks": 8}
    tally = former("reconciliation.Tally")(**steps)
    tally.add("unpublished", 9)
    sample = former("reconciliation.Sample")(kind="removed", key="k")
    outcome = former("reconciliation.Outcome")(status="finished", tally=tally, samples=[sample], growth=1.5)
    document = outcome.document(reveal=True)
    assert document.items() >= {**steps, "unknown_growth": 1.5}.items()
    assert [(one["kind"], one["key"]) for one in document["samples"]] == [("removed", "k")]
    assert type(tally).of(document) == tally
    assert dataclasses.replace(outcome, growth=0).tally == tally
