"""Commands end, and report what they missed, while dead letters keep arriving."""

import math
from dataclasses import replace

import pytest

from claim_check.dead_letters.archive import ArchivedMessage
from claim_check_ops.operations.erase.messages import erase_messages
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.operations.events.selection import Selection
from tests.support.arrivals import Arrivals
from tests.support.dlq_world import DAY, DlqWorld
from tests.support.harness import TENANT

pytestmark = pytest.mark.partly_slow(keep_every=3)

DELETE = ("delete", "--reason", "HandlerFailed")
REDRIVE = ("redrive", "--no-canary", "--settle", "0s", "--rate", "1000")
ONLY_FIFO = pytest.mark.parametrize("world", ["FIFO"], indirect=True)
MOVED = [
    pytest.param({"moved_by_sqs": True}, id="moved by SQS"),
    pytest.param({"moved_by_sqs": True, "resets_time": True}, id="moved with a new time"),
]
COPIED_OR_MOVED = [pytest.param({}, id="copied by the consumer"), *MOVED]


@pytest.fixture(params=["standard", "FIFO"])
def world(request):
    return DlqWorld(fifo=request.param == "FIFO")


def erase(world, tenant=TENANT):
    report = ErasureReport(tenant_id=tenant, dry_run=False)
    counts = erase_messages([world.dlq()], Selection(tenants=[tenant]), report, left_to_others=[])
    return sum(counts), report.not_deleted


@pytest.mark.parametrize("every", [0.02, 0.9])
@pytest.mark.parametrize("move", COPIED_OR_MOVED)
def test_other_tenants_arrivals_neither_prolong_nor_fail_an_erasure(world, move, every):
    world.dead(25)
    arrivals = Arrivals(world, first=0.1, every=max(every, 0.2) if move else every, **move)
    began = world.clock.now()
    assert erase(world) == (25, [])
    assert world.dead_ids() == arrivals.ids != []
    assert world.clock.now() - began < 30


@pytest.mark.parametrize("move", COPIED_OR_MOVED)
def test_an_erasure_fails_if_the_tenants_messages_keep_arriving(world, move):
    Arrivals(world, tenant=TENANT, **move)
    _, (problem,) = erase(world)
    assert "still arriving" in problem


def test_an_erasure_takes_a_last_arrival_and_succeeds(world):
    Arrivals(world, tenant=TENANT, every=math.inf)
    assert erase(world) == (1, [])


CONCEALING = [
    pytest.param({}, id="later"),
    pytest.param({"first": 0.1}, id="from the first second"),
    pytest.param({"first": 0.1, "every": math.inf}, id="only in the first second"),
    *MOVED,
    pytest.param({"count": 1}, id="lagging count"),
]


@pytest.mark.parametrize("traffic", CONCEALING)
def test_arrivals_do_not_conceal_a_held_message_from_an_erasure(world, traffic):
    world.dead(3)
    Arrivals(world, held=1, **traffic)
    count, (problem,) = erase(world)
    assert (count, problem.startswith("about 1 dead-lettered message")) == (3, True)


@pytest.mark.parametrize("traffic", CONCEALING)
@pytest.mark.parametrize("words", [DELETE, REDRIVE], ids=["delete", "redrive"])
def test_arrivals_do_not_conceal_a_held_duplicate_of_a_named_event(world, command, words, traffic):
    sent, *_ = world.dead(3)
    Arrivals(world, held=1, **traffic)
    report = command.run(*words, "--id", sent.envelope.message_id, "--tenant", TENANT, "--go", "--json", code=1)
    assert report["unseen"] == 1


@ONLY_FIFO
@pytest.mark.parametrize("traffic", CONCEALING)
def test_arrivals_do_not_conceal_the_eleventh_message_of_a_group(world, traffic):
    world.dead(10)
    world.die(world.send(replace(world.envelope(b"{}", inline=True), tenant_id="globex"), group="g-0"))
    Arrivals(world, **traffic)
    count, (problem,) = erase(world, "globex")
    assert (count, "could not be searched" in problem) == (0, True)


@ONLY_FIFO
def test_a_group_of_exactly_ten_is_complete_once_the_count_has_settled(world):
    world.dead(10)
    world.clock.advance(61)
    Arrivals(world)
    assert erase(world, "globex") == (0, [])


@ONLY_FIFO
def test_an_arrival_in_the_first_second_does_not_make_up_for_a_blocked_message(world):
    world.dead(10, groups=10)
    world.die(world.send(replace(world.envelope(b"{}", inline=True), tenant_id="globex"), group="g-9"))
    Arrivals(world, first=0.1)
    count, (problem,) = erase(world, "globex")
    assert (count, "could not be searched" in problem) == (0, True)


@pytest.mark.parametrize("move", MOVED)
def test_old_messages_that_sqs_moved_are_not_mistaken_for_the_arrivals_beside_them(world, move):
    for _ in range(25):
        world.moved_by_sqs(world.send())
    Arrivals(world, first=0.1, **move)
    assert erase(world) == (25, [])


def test_on_a_quiet_queue_a_stale_count_of_held_messages_does_not_fail_an_erasure(world):
    world.dead(5)
    Arrivals(world, first=math.inf, count=0, held=3)
    assert erase(world) == (5, [])


@pytest.mark.parametrize("before", ["archive_read", "receive_batch"])
def test_an_erasure_finds_a_message_that_is_archived_while_it_runs(world, before):
    world.dead()
    archive = world.archive_all()
    world.dead()

    def archive_the_rest():
        reader = world.reader()
        for delivery in reader.take(10):
            archive.put(ArchivedMessage.of(delivery, now=world.clock.now()))
            reader.remove([delivery])

    world.faults.on(before, archive_the_rest)
    erase(world)
    assert (world.dead_ids(), archive.objects) == ([], {})


@pytest.mark.parametrize("words", [DELETE, REDRIVE], ids=["delete", "redrive"])
@pytest.mark.parametrize("skew", [-290, 290])
@pytest.mark.parametrize("traffic", [{}, {"first": math.inf, "count": 0}], ids=["busy", "quiet with a lagging count"])
def test_a_command_takes_what_was_there_whatever_the_operators_clock_says(world, command, words, skew, traffic):
    world.dead(35)
    arrivals = Arrivals(world, **traffic)
    dlq = world.dlq()
    world.dlq = lambda: replace(dlq, runtime=replace(dlq.runtime, now=lambda: world.clock.now() + skew))
    command.run(*words, "--go")
    assert world.dead_ids() == arrivals.ids


@pytest.mark.parametrize("move", MOVED)
@pytest.mark.parametrize("words", [DELETE, REDRIVE], ids=["delete", "redrive"])
def test_a_command_ends_while_sqs_keeps_moving_messages(world, command, words, move):
    world.dead(25)
    arrivals = Arrivals(world, **move)
    began = world.clock.now()
    command.run(*words, "--tenant", TENANT, "--go")
    assert world.dead_ids() == arrivals.ids != []
    assert world.clock.now() - began < 60


def test_a_redrive_lists_its_arrivals_and_succeeds(world):
    world.dead(30)
    arrivals = Arrivals(world)
    report = world.redrive_with()
    assert (report.succeeded, report.outcomes(), world.dead_ids()) == (True, {"completed": 30}, arrivals.ids)
    assert {stayed.code for stayed in report.stayed} == {"DeadLetteredMeanwhile"}


@pytest.mark.parametrize("words", [DELETE, REDRIVE], ids=["delete", "redrive"])
def test_an_arrival_that_is_named_is_included(world, command, words):
    arrivals = Arrivals(world)
    command.run(*words, "--id", "late-0", "--tenant", "acme", "--go")
    assert world.dead_ids() == arrivals.ids[1:]


@pytest.mark.parametrize("fraction", [0, 0.0004, 0.9996])
def test_the_time_that_a_preview_prints_selects_only_what_it_listed(world, command, fraction):
    world.clock.advance(fraction)
    world.dead(3, groups=3)
    listed = world.dead_ids()
    arrivals = Arrivals(world)
    preview = " ".join(command.run(*DELETE).split())
    assert "still arriving" in preview
    cutoff = preview.partition("--older-than ")[2].split()[0]
    assert command.run(*DELETE, "--older-than", cutoff, "--go", "--json")["messages"] == listed
    assert world.dead_ids() == arrivals.ids


def test_a_read_without_a_count_ends_too(world):
    world.dead()
    (old,) = world.dead_ids()
    world.clock.advance(DAY)
    Arrivals(world, first=0.1, every=0.9)
    with world.dlq().reader(set()) as reader:
        seen = []
        while window := reader.take(10):
            seen += [delivery.sqs_message_id for delivery in window]
            reader.keep()
    assert (seen[0], reader.backlog.is_over) == (old, True)


def test_a_preview_that_cannot_see_a_whole_group_says_that_go_deletes_more(world, command):
    world.dead(25)
    assert ("--go can also delete" in command.run(*DELETE, code=int(world.fifo))) == world.fifo
