"""An event takes effect once despite concurrent, late, or crashing workers, and forged or redriven messages."""

import itertools
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from claim_check.consume import group_pool
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ErrorCode, Unavailable
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope_codec import encode
from claim_check.metrics import Metric
from claim_check.runtime import Deadline
from claim_check.testing.faults import Crash, When
from tests.support.effort import EVERYTHING
from tests.support.handler_errors import Unreadable
from tests.support.harness import REMAINING_SECONDS, VISIBILITY_SECONDS, Fakes, Sent, documents
from tests.support.interleaving import Play, Script, SteppedFaults, every_interleaving, perform
from tests.support.outage_check import expect_outage
from tests.support.serial_executor import HereAndNow

pytestmark = pytest.mark.slow

UNLIMITED = 1_000_000
OUTAGE = Unavailable("the service did not answer")
LEASE_SECONDS = REMAINING_SECONDS + 5


@pytest.fixture
def world() -> Fakes:
    return Fakes()


def failing(_message: Message, _tx: Transaction) -> None:
    raise RuntimeError


def permanent(_message: Message, _tx: Transaction) -> None:
    raise Unreadable


ENDINGS: dict[str, Handler] = {"succeeds": documents, "fails": failing, "wants to dead-letter": permanent}


# --- Every interleaving of two workers and the end of a lease ---------------------------------------------------------


@pytest.fixture
def no_pools(monkeypatch: pytest.MonkeyPatch) -> None:
    """The deliveries that follow a race start no threads."""
    monkeypatch.setattr(group_pool, "ThreadPoolExecutor", HereAndNow)


def worker(world: Fakes, sent: Sent, handler: Handler) -> Callable[[], None]:
    """One delivery of a message to a process of its own; what it acknowledges is deleted."""
    processor = world.consumer(handler, max_attempts=2).processor
    delivery = Delivery(
        sqs_message_id=sent.sqs_message_id, receipt_handle="handle", body=encode(sent.envelope), queue="documents"
    )

    def action() -> None:
        reading, deadline = processor.read(delivery), Deadline(world.clock.runtime(), REMAINING_SECONDS)
        for alone in (False, True):  # a possibly crashing message comes a second time
            outcome = processor.process(reading, deadline=deadline, lease_seconds=LEASE_SECONDS, alone=alone)
            if not outcome.set_aside:
                break
        if outcome.acknowledged:
            source = world.queue._queue(world.queue_url)
            source.messages = [one for one in source.messages if one.sqs_message_id != sent.sqs_message_id]

    return action


def another_clock(world: Fakes) -> None:
    """Every lease so far has ended, by the clocks of others; the workers' own deadlines are far away."""
    world.clock._now += LEASE_SECONDS + 1


def nothing_before(_: Fakes, __: Sent) -> None:
    """The first delivery."""


def crashed_before(world: Fakes, sent: Sent) -> None:
    """An attempt was never closed."""
    world.seed_row(sent, "IN_PROGRESS", lease_until=world.clock.now())


def dead_lettered_before(world: Fakes, sent: Sent) -> None:
    world.seed_row(sent, "DEAD_LETTERED", attempts=0, attempts_spent=2, sqs_message_id="an-earlier-life")


def used_up_before(world: Fakes, sent: Sent) -> None:
    """The attempts of a process that died are used up."""
    world.seed_row(sent, "IN_PROGRESS", attempts=2, lease_until=world.clock.now())


@pytest.mark.parametrize("first, second", list(itertools.combinations_with_replacement(ENDINGS, 2)))
@pytest.mark.usefixtures("no_pools")
def test_two_workers_racing_for_a_new_message_are_safe_in_every_interleaving(first: str, second: str) -> None:
    """Whoever is late, and however each ends."""
    assert run_every_order(first, second, nothing_before) > 20


@pytest.mark.parametrize(
    "before, first, second",
    [
        (crashed_before, "succeeds", "succeeds"),
        (dead_lettered_before, "succeeds", "fails"),
        (dead_lettered_before, "fails", "wants to dead-letter"),
        (used_up_before, "succeeds", "fails"),
    ],
)
@pytest.mark.usefixtures("no_pools")
def test_two_workers_racing_for_a_retried_message_are_safe_in_every_interleaving(
    before: Callable[[Fakes, Sent], None], first: str, second: str
) -> None:
    assert run_every_order(first, second, before) > 20


@pytest.mark.usefixtures("no_pools")
@pytest.mark.parametrize(
    "first, second", [pair for pair in itertools.product(ENDINGS, repeat=2) if EVERYTHING or pair[0] <= pair[1]]
)
def test_two_workers_with_duplicate_messages_are_safe_in_every_interleaving(first: str, second: str) -> None:
    assert run_every_order(first, second, nothing_before, messages=2) > 20


def run_every_order(first: str, second: str, before: Callable[[Fakes, Sent], None], *, messages: int = 1) -> int:
    """Run two workers and the end of their leases in every order; returns the number of orders."""

    def run(script: Script) -> Play:
        world = Fakes(faults=SteppedFaults())
        envelope = world.envelope(b"{}", inline=True)
        sent = [world.send(envelope) for _ in range(messages)]
        before(world, sent[0])
        play = perform(
            [
                worker(world, sent[0], ENDINGS[first]),
                worker(world, sent[-1], ENDINGS[second]),
                lambda: another_clock(world),
            ],
            script,
        )
        assert_nothing_is_lost(world, sent[0])
        world.clock.advance(VISIBILITY_SECONDS)
        world.settle()
        assert_nothing_is_lost(world, sent[0])
        world.redrive()
        world.settle()
        assert world.effects(sent[0]) == 1
        assert world.row(sent[0]).state == "COMPLETED"
        return play

    return every_interleaving(run)


def assert_nothing_is_lost(world: Fakes, sent: Sent) -> None:
    """The effect was applied at most once; if it was not, a message or a copy of it is left."""
    assert world.effects(sent) <= 1
    assert world.effects(sent) or world.queued() or world.queue.messages(world.dlq_url)
    if world.effects(sent):
        assert world.row(sent).state == "COMPLETED"


@pytest.mark.parametrize("handler", ENDINGS.values(), ids=ENDINGS)
def test_two_threads_given_the_same_message_commit_at_most_once(handler: Handler) -> None:
    """The same with real threads."""
    for _ in range(20):
        world = Fakes()
        sent = world.send()
        event = world.queue.lambda_event(world.queue_url)
        barrier = threading.Barrier(2, timeout=60)

        def invoke(world: Fakes = world, event: Any = event, barrier: threading.Barrier = barrier) -> list[str]:
            consumer = world.consumer(handler)
            barrier.wait()
            answer = consumer.handle_lambda(event, remaining_seconds=REMAINING_SECONDS)
            return [item["itemIdentifier"] for item in answer["batchItemFailures"]]

        with ThreadPoolExecutor(2) as pool:
            answers = [one.result() for one in [pool.submit(invoke), pool.submit(invoke)]]
        assert world.effects(sent) == (handler is documents)
        assert len(world.dead_lettered()) in ({1, 2} if handler is permanent else {0})  # at worst two copies
        if handler is failing:
            assert answers == [[sent.sqs_message_id]] * 2


# --- Zombies ----------------------------------------------------------------------------------------------------------


def zombie(world: Fakes, ending: Handler, meanwhile: Callable[[], object]) -> Handler:
    """A handler that takes so long that its lease ends and others go on; then it ends in its way."""

    def handler(message: Message, tx: Transaction) -> None:
        another_clock(world)
        meanwhile()
        ending(message, tx)

    return handler


@pytest.mark.parametrize("ending", ENDINGS.values(), ids=ENDINGS)
@pytest.mark.parametrize("other", ENDINGS.values(), ids=[f"the other {name}" for name in ENDINGS])
def test_a_worker_whose_lease_was_taken_over_changes_nothing(world: Fakes, ending: Handler, other: Handler) -> None:
    """It outlives its lease, another worker takes over and comes to an end, and then the zombie comes to its own."""
    sent = world.send()
    rows: list[InboxRow] = []

    def meanwhile() -> None:
        world.clock._now += VISIBILITY_SECONDS
        world.deliver(world.consumer(other))
        rows.append(world.row(sent))
        world.faults.calls.clear()

    failed = world.deliver(world.consumer(zombie(world, ending, meanwhile)))
    assert failed == [sent.sqs_message_id]
    assert world.row(sent) == rows[0]
    assert world.effects(sent) == (other is documents)
    assert len(world.dead_lettered()) == (other is permanent)
    assert world.calls("change_visibility", "send_batch") == []
    assert world.telemetry.counts[Metric.LOST_LEASE] == 1
    world.clock.advance(VISIBILITY_SECONDS)
    world.settle()
    assert world.effects(sent) == (other is not permanent)


def test_a_worker_with_an_expired_lease_can_commit_if_no_other_took_over(world: Fakes) -> None:
    """The owner's token fences, not the clock: no work is thrown away that nobody else has begun."""
    sent = world.send()
    assert world.deliver(world.consumer(zombie(world, documents, lambda: None))) == []
    assert world.effects(sent) == 1


# --- Lost answers, throttles, conflicts -------------------------------------------------------------------------------


@pytest.mark.parametrize("call", ["take", "complete", "replace"])
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("times", [1, 2, 5])
@pytest.mark.parametrize("handler", ENDINGS.values(), ids=ENDINGS)
def test_an_inbox_outage_neither_loses_a_message_nor_commits_it_twice(
    world: Fakes, call: str, when: When, times: int, handler: Handler
) -> None:
    """One effect, or one dead-lettering, however often and wherever an answer is lost."""
    sent = world.send()
    world.faults.fail(call, OUTAGE, when=when, times=times)
    for _ in range(30):
        if not world.queued():
            break
        world.pass_time()
        world.deliver(world.consumer(handler, max_attempts=10))
    assert world.effects(sent) == (handler is documents)
    reasons = {code for _, code in world.dead_lettered()}
    expected: dict[Handler, set[str]] = {
        documents: set(),
        failing: {ErrorCode.HANDLER_FAILED, ErrorCode.HANDLER_CRASHED},
        permanent: {"Unreadable"},
    }
    assert reasons <= expected[handler]
    assert bool(reasons) == (handler is not documents)


def test_prolonged_throttling_uses_no_attempts_and_dead_letters_nothing(world: Fakes) -> None:
    """What the infrastructure spoils costs no attempt."""
    sent = world.send()
    for call in itertools.islice(itertools.cycle(["take", "open", "read", "complete"]), 100):
        world.faults.clear()
        world.faults.fail(call, OUTAGE, times=UNLIMITED)
        world.pass_time()
        with expect_outage():
            world.deliver()
    world.faults.clear()
    world.settle()
    assert (world.effects(sent), world.row(sent).attempts) == (1, 1)
    assert world.dead_lettered() == []


# --- Redriven, forged -------------------------------------------------------------------------------------------------


def test_a_message_redriven_repeatedly_gets_fresh_attempts_each_time(world: Fakes) -> None:
    """Each redrive is a life of its own with attempts of its own; in the last the handler is fixed."""
    sent = world.send()
    for round_number in range(1, 5):
        world.settle(lambda: world.consumer(failing, max_attempts=3))
        row = world.row(sent)
        assert (row.state, row.attempts, row.attempts_spent) == ("DEAD_LETTERED", 0, 3)
        assert len(world.dead_lettered()) == 1
        assert world.dead_lettered()[0] == (row.sqs_message_id, ErrorCode.HANDLER_FAILED)
        (again,) = world.redrive()
        assert again != row.sqs_message_id, round_number
    world.settle()
    assert world.effects(sent) == 1
    assert world.row(sent).first_seen_at < world.row(sent).updated_at


def test_a_dead_letter_redriven_twice_is_committed_once(world: Fakes) -> None:
    """A redrive that dies between its send and its delete."""
    sent = world.send()
    world.deliver(world.consumer(permanent))
    copies = list(world.queue.messages(world.dlq_url))
    world.redrive()
    world.queue._queue(world.dlq_url).messages = copies
    world.redrive()
    assert len(world.queued()) == 2
    world.deliver(world.consumer(concurrency=2))
    world.settle()
    assert world.effects(sent) == 1
    assert world.telemetry.counts[Metric.DUPLICATE] == 1


@pytest.mark.parametrize("moment", ["before", "while it runs", "after"])
@pytest.mark.parametrize(
    "forgery",
    [
        pytest.param({"bucket": "somebody-elses"}, id="bucket"),
        pytest.param({"key": "secrets/a"}, id="prefix"),
        pytest.param({"sha256": "0" * 64}, id="content"),
    ],
)
def test_a_forged_message_reusing_a_real_id_is_dead_lettered(
    world: Fakes, forgery: dict[str, Any], moment: str
) -> None:
    """What has no claim on an identity never touches its row: the real event is processed all the same."""
    real = world.envelope(identity="real")
    forged = world.envelope(identity="real", **forgery)
    untrusted = "sha256" not in forgery
    if moment == "before":
        bad = world.send(forged)
        world.deliver()
        sent = world.send(real)
        world.deliver()
    elif moment == "after":
        sent = world.send(real)
        world.deliver()
        bad = world.send(forged)
        world.deliver()
    else:
        sent = world.send(real)
        found: list[Sent] = []

        def handler(message: Message, tx: Transaction) -> None:
            found.append(world.send(forged))
            world.deliver(world.consumer(), count=1)
            documents(message, tx)

        assert world.deliver(world.consumer(handler)) == []
        (bad,) = found
    dead_lettered = dict(world.dead_lettered())
    if untrusted:
        assert dead_lettered == {bad.sqs_message_id: ErrorCode.UNTRUSTED_REFERENCE}
        assert world.effects(sent) == 1
    elif moment == "before":  # the identity is bound to what came first: nobody can tell the two apart
        assert dead_lettered == {
            bad.sqs_message_id: ErrorCode.CHECKSUM_MISMATCH,
            sent.sqs_message_id: ErrorCode.CONFLICT,
        }
    else:
        assert dead_lettered == {bad.sqs_message_id: ErrorCode.CONFLICT}
        assert world.effects(sent) == 1


# --- A process that dies on one record while it holds nine others -----------------------------------------------------


def deadly(name: str) -> Handler:
    """A handler whose process dies of one message."""

    def handler(message: Message, tx: Transaction) -> None:
        if message.message_id == name:
            raise Crash
        documents(message, tx)

    return handler


def deliver_to_mortal(world: Fakes, handler: Handler, **options: Any) -> None:
    """One invocation; when its process dies, nothing of it has an effect any more."""
    dead = threading.Event()

    def mortal(message: Message, tx: Transaction) -> None:
        try:
            handler(message, tx)
        except Crash:
            dead.set()
            world.faults.fail(None, Crash(), times=UNLIMITED)
            raise

    try:
        world.deliver(world.consumer(mortal, **options))
    except Crash:
        world.faults._plans.clear()


@pytest.mark.parametrize("place", range(10))
def test_a_record_that_crashes_the_process_is_the_only_one_dead_lettered(world: Fakes, place: int) -> None:
    """One after the other, the deadly one at any place."""
    sent = [world.send() for _ in range(10)]
    handler = deadly(sent[place].envelope.message_id)
    for _ in range(20):
        if not world.queued():
            break
        world.pass_time()
        deliver_to_mortal(world, handler, max_attempts=3)
    assert world.dead_lettered() == [(sent[place].sqs_message_id, ErrorCode.HANDLER_CRASHED)]
    assert world.row(sent[place]).attempts_spent == 3
    innocent = [one for one in sent if one is not sent[place]]
    assert [world.effects(one) for one in innocent] == [1] * 9
    assert max(world.row(one).attempts for one in innocent) <= 2


@pytest.mark.parametrize("max_attempts", [2, 5])
def test_a_crash_among_ten_concurrent_handlers_dead_letters_only_the_culprit(world: Fakes, max_attempts: int) -> None:
    """Side by side; all ten attempts are left open, and only one of them is to blame."""
    sent = [world.send() for _ in range(10)]
    culprit = sent[4]
    inside, dead = threading.Semaphore(0), threading.Event()

    def handler(message: Message, _tx: Transaction) -> None:
        if message.message_id != culprit.envelope.message_id:
            inside.release()
            assert dead.wait(60)
            raise Crash
        for _ in range(9):
            assert inside.acquire(timeout=60)
        world.faults.fail(None, Crash(), times=UNLIMITED)
        dead.set()
        raise Crash

    with pytest.raises(Crash):
        world.deliver(world.consumer(handler, concurrency=10))
    assert [world.row(one).state for one in sent] == ["IN_PROGRESS"] * 10
    world.faults._plans.clear()
    for _ in range(20):
        if not world.queued():
            break
        world.pass_time()
        deliver_to_mortal(world, deadly(culprit.envelope.message_id), concurrency=10, max_attempts=max_attempts)
    assert world.dead_lettered() == [(culprit.sqs_message_id, ErrorCode.HANDLER_CRASHED)]
    assert world.row(culprit).attempts_spent == max_attempts
    assert [world.effects(one) for one in sent if one is not culprit] == [1] * 9


@pytest.mark.parametrize("concurrency", [1, 4])
def test_two_crashing_records_are_dead_lettered_and_the_rest_of_the_batch_succeeds(
    world: Fakes, concurrency: int
) -> None:
    sent = [world.send() for _ in range(10)]
    culprits = {sent[2].envelope.message_id, sent[7].envelope.message_id}

    def handler(message: Message, tx: Transaction) -> None:
        if message.message_id in culprits:
            raise Crash
        documents(message, tx)

    for _ in range(30):
        if not world.queued():
            break
        world.pass_time()
        deliver_to_mortal(world, handler, max_attempts=3, concurrency=concurrency)
    assert {sqs_message_id for sqs_message_id, _ in world.dead_lettered()} == {
        sent[2].sqs_message_id,
        sent[7].sqs_message_id,
    }
    assert sum(world.effects(one) for one in sent) == 8
