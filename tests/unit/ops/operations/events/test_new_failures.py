"""Commands that wait for an outcome report a failure only if the message has failed since it was sent."""

from dataclasses import replace

import pytest

from claim_check.errors import Unavailable, WorkerStopped
from claim_check.testing.faults import Crash
from claim_check_ops.operations.dlq.sending import _baseline
from claim_check_ops.operations.events.attempts import Baseline, CrashWatch
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld
from tests.support.replacements import BROKEN, CORRECTED, ReplacementWorld, load


def crash(_message, _tx):
    raise Crash


def stop(_message, _tx):
    raise WorkerStopped


def crash_once(world, handler=crash):
    """Crash in an attempt at the first message, and let its lease expire."""
    with pytest.raises(Crash):
        world.deliver(world.consumer(handler), count=1)
    world.clock.advance(3600)


def crashed_dead_letter(world, *, moved_by_sqs=False, envelope=None):
    sent = world.send(envelope)
    crash_once(world)
    if moved_by_sqs:
        world.moved_by_sqs(sent)
    else:
        world.die(sent)
    return sent


def set_aside(world):
    """Deliver the queued messages as one batch, which ends before any of them has run alone."""
    count = len(world.queued())
    world.faults.fail("take", Unavailable("throttled"), skip=count + 1, times=count)
    world.send()  # a batch that fails as a whole would raise
    world.deliver()
    codes = [row.last_code for row in world.table.rows.values() if row.state == "FAILED"]
    assert codes == ["HandlerCrashed"] * count


def between_polls(world, *steps):
    """Run the next step each time that the command waits while a message is queued."""
    remaining = list(steps)

    def run_next():
        if remaining and world.queued():
            remaining.pop(0)()

    world.busy.meanwhile = run_next


@pytest.mark.parametrize("moved_by_sqs", [False, True])
@pytest.mark.parametrize("count, options", [(1, {}), (8, {"canary_seconds": None})], ids=["canary", "backlog"])
def test_a_redrive_waits_for_messages_that_are_set_aside_to_run_alone(moved_by_sqs, count, options):
    world = DlqWorld()
    sent = [crashed_dead_letter(world, moved_by_sqs=moved_by_sqs) for _ in range(count)]
    between_polls(world, lambda: set_aside(world), world.settle)
    report = world.redriver(to="documents", **options).run()
    assert (report.stopped, report.outcomes()) == (None, {"completed": count})
    assert [world.effects(one) for one in sent] == [1] * count


@pytest.mark.parametrize("moved_by_sqs", [False, True])
def test_a_redrive_stops_if_its_canary_crashes_again(moved_by_sqs):
    world = DlqWorld()
    crashed_dead_letter(world, moved_by_sqs=moved_by_sqs)
    between_polls(world, lambda: crash_once(world), lambda: set_aside(world), world.settle)
    report = world.redriver(to="documents", canary_seconds=7200).run()
    assert report.stopped.endswith("failed: HandlerCrashed. Fix the cause first")


def test_a_redrive_waits_for_a_message_that_a_stopping_worker_gave_back():
    world = DlqWorld()
    world.dead()
    between_polls(world, lambda: world.deliver(world.consumer(stop)), world.settle)
    report = world.redriver().run()
    assert (report.stopped, report.outcomes()) == (None, {"completed": 1})


def test_a_stopping_worker_does_not_hide_an_earlier_crash_of_the_copy():
    world = DlqWorld()
    world.dead()
    between_polls(world, lambda: crash_once(world), lambda: world.deliver(world.consumer(stop)))
    report = world.redriver(canary_seconds=None, settle_seconds=3700).run()
    assert (report.succeeded, report.outcomes()) == (False, {"failed: WorkerStopped": 1})


def load_and(end):
    def handle(message, tx):
        load(message, tx)
        end(message, tx)

    return handle


def test_a_redrive_notices_a_crash_after_a_load_has_reset_its_attempts():
    world = DlqWorld()
    crashed_dead_letter(world, moved_by_sqs=True, envelope=world.envelope(CORRECTED, content_type="text/csv"))
    between_polls(
        world, lambda: crash_once(world, load_and(crash)), lambda: crash_once(world), lambda: set_aside(world)
    )
    report = world.redriver(to="documents", canary_seconds=None, settle_seconds=7300).run()
    assert report.outcomes() == {"failed: HandlerCrashed": 1}


def test_a_stopping_worker_does_not_hide_the_crash_of_a_load_that_has_advanced():
    world = DlqWorld()
    world.die(world.send(world.envelope(CORRECTED, content_type="text/csv")))
    between_polls(
        world, lambda: crash_once(world, load_and(crash)), lambda: world.deliver(world.consumer(load_and(stop)))
    )
    report = world.redriver(canary_seconds=None, settle_seconds=3700).run()
    assert report.outcomes() == {"failed: WorkerStopped": 1}


@pytest.mark.parametrize("changes, attempts", [({}, 1), ({"state": "COMPLETED"}, 0), ({"fingerprint": "other"}, 0)])
def test_attempts_count_from_zero_for_a_rerun_or_a_new_payload(changes, attempts):
    world = DlqWorld()
    crashed_dead_letter(world, moved_by_sqs=True)
    (message,) = world.dlq().sample().messages
    assert _baseline(replace(message, row=replace(message.row, **changes))).attempts == attempts


def test_a_redrive_waits_for_a_partly_committed_load_that_is_set_aside():
    world = DlqWorld()
    sent = world.send(world.envelope(CORRECTED, content_type="text/csv"))
    crash_once(world, load_and(crash))
    crash_once(world)
    world.die(sent)
    between_polls(world, lambda: set_aside(world), lambda: world.settle(lambda: world.consumer(load)))
    assert world.redriver().run().outcomes() == {"completed": 1}


def test_a_replacement_that_is_set_aside_to_run_alone_is_still_waiting(tmp_path):
    world = ReplacementWorld(tmp_path)
    crashed_dead_letter(world, envelope=world.envelope(BROKEN, identity="file", content_type="text/csv"))
    between_polls(world, lambda: set_aside(world))
    result = world.replace(CORRECTED)
    assert (result.outcome, result.row.state) == ("waiting", "FAILED")


@pytest.mark.parametrize("moved_by_sqs", [False, True])
@pytest.mark.parametrize(
    "options, outcome, code",
    [("", "failed: HandlerCrashed", 1), ("--settle 30s", "open", 0), ("--no-canary", "open", 0)],
)
def test_by_default_a_redrive_waits_out_the_lease_of_a_message_that_had_crashed(
    tmp_path, monkeypatch, *, moved_by_sqs, options, outcome, code
):
    world = DlqWorld()
    for _ in range(2):
        crashed_dead_letter(world, moved_by_sqs=moved_by_sqs)

    def crash_again():
        with pytest.raises(Crash):
            world.deliver(world.consumer(crash))

    between_polls(world, lambda: world.deliver(count=1), crash_again)
    report = Command(world, tmp_path, monkeypatch).run("redrive", "--go", "--json", *options.split(), code=code)
    assert report["outcomes"] == {"completed": 1, outcome: 1}


@pytest.mark.parametrize(
    "changes, seconds, has_failed",
    [
        pytest.param({}, 60, False, id="running"),
        pytest.param({}, 61, True, id="run out"),
        pytest.param({"updated_at": 150}, 55, False, id="a load has advanced"),
        pytest.param({"updated_at": 150, "lease_until": 210}, 61, False, id="extended"),
        pytest.param({"updated_at": 160, "lease_until": 220, "attempts": 2}, 60, True, id="taken over"),
    ],
)
def test_a_message_has_crashed_again_only_once_its_lease_is_over(changes, seconds, has_failed):
    world = DlqWorld()
    row = replace(world.row(*world.dead()), state="IN_PROGRESS", attempts=1, updated_at=100, lease_until=160)
    watch = CrashWatch(had_crashed=True)
    assert not watch.has_failed_again(Baseline(), row, now=0)
    assert watch.has_failed_again(Baseline(), replace(row, **changes), now=seconds) == has_failed
