"""``RetryLater(waiting=True)`` delays a message without failing it."""

import copy
from unittest.mock import Mock

import pytest

from claim_check import Event, RetryLater
from claim_check.messages.delivery import QueueLimits
from claim_check.testing import run, run_batch, run_ingest
from claim_check.testing.faults import Crash
from tests.support.harness import DOCUMENTS, Fakes, documents
from tests.support.recorded_spans import recorded
from tests.support.worker_world import make_worker


def wait(seconds=60):
    return RetryLater("confidential", seconds=seconds, waiting=True)


def raising(*errors):
    """Return a handler that writes, raises each error in turn, and then succeeds."""
    check = Mock(side_effect=[*errors, None])

    def handle(message, tx):
        documents(message, tx)
        check()

    return handle


@pytest.fixture(params=["threads", "one message", "worker"])
def consume(request):
    def settle(world, handler, **options):
        if request.param == "worker":
            make_worker(world, handler, consumer=options).run()
        else:
            world.settle(lambda: world.consumer(handler, one_message=request.param == "one message", **options))

    return settle


def test_waiting_uses_no_attempt_and_logs_no_error(consume):
    world = Fakes()
    sent = world.send()
    began = world.clock.now()
    consume(world, raising(*[wait()] * 12), max_attempts=1)
    assert (world.effects(sent), world.row(sent).attempts, world.dead_lettered()) == (1, 1, [])
    assert world.clock.now() - began == 12 * 60
    assert world.telemetry.events("error") == world.telemetry.events("warning") == []
    assert world.telemetry.counts["Waiting"] == 12
    assert "confidential" not in str(world.telemetry.lines)


@pytest.mark.parametrize("fifo", [False, True])
def test_a_wait_at_the_last_receive_ends_as_a_dead_letter(consume, fifo):
    world = Fakes(fifo=fifo)
    sent = world.send()
    consume(world, raising(*[wait(1)] * 3), max_receive_count=3)
    assert world.dead_lettered() == [(sent.sqs_message_id, "Waiting")]
    assert (world.row(sent).state, world.effects(sent)) == ("DEAD_LETTERED", 0)
    [error] = world.telemetry.events("error")
    assert "maximum receive count" in error


def test_a_delayed_failure_at_the_last_receive_is_left_for_sqs_to_move(consume):
    world = Fakes()
    sent = world.send()
    consume(world, raising(*[RetryLater("busy", seconds=1)] * 3), max_receive_count=3)
    assert (world.dead_lettered(), world.effects(sent)) == ([], 1)  # this queue has no redrive policy


def test_a_receive_count_that_was_raised_on_the_queue_lets_the_wait_continue(consume):
    world = Fakes()
    sent = world.send()
    consume(world, raising(*[wait(1)] * 4), max_receive_count=3, read_limits=lambda: QueueLimits(receives=5))
    assert world.effects(sent) == 1


@pytest.mark.parametrize(
    "errors, code",
    [
        ([wait(3000)], None),
        ([wait(3590)], "Waiting"),
        ([wait(1500)] * 3, "Waiting"),
        ([RetryLater("confidential", seconds=3000)], None),
        ([wait(3560), RetryLater("confidential", seconds=10)], None),
        ([RetryLater("confidential", seconds=7200)], "HandlerFailed"),
    ],
)
def test_only_a_delay_that_would_outlast_the_retention_ends_as_a_dead_letter(consume, errors, code):
    world = Fakes()
    sent = world.send()
    began = world.clock.now()
    consume(world, raising(*errors), read_limits=lambda: QueueLimits(retention_seconds=3600))
    assert world.dead_lettered() == ([(sent.sqs_message_id, code)] if code else [])
    assert world.effects(sent) == (0 if code else 1)
    assert world.clock.now() - began < 3600
    assert "confidential" not in str(world.telemetry.lines)


def test_a_process_that_is_killed_while_it_asks_sqs_for_the_limits_has_still_only_waited():
    world = Fakes()
    sent = world.send()
    with pytest.raises(Crash):
        world.deliver(world.consumer(raising(wait(7200)), max_attempts=1, read_limits=Mock(side_effect=Crash)))
    world.settle(lambda: world.consumer(documents, max_attempts=1))
    assert (world.effects(sent), world.dead_lettered()) == (1, [])


@pytest.mark.parametrize("error, code", [(wait(7200), "Waiting"), (RetryLater("", seconds=7200), "HandlerFailed")])
def test_a_delay_that_ends_as_a_dead_letter_is_counted_once(consume, error, code):
    world = Fakes()
    sent = world.send()
    consume(world, raising(error), read_limits=lambda: QueueLimits(retention_seconds=3600))
    assert (world.row(sent).state, world.telemetry.counts[code]) == ("DEAD_LETTERED", 1)


@pytest.mark.parametrize("days, effects", [(4.1, 0), (5, 1)])
def test_an_age_that_only_a_recorded_event_can_have_does_not_end_a_delay(days, effects):
    world = Fakes()
    sent = world.send()
    world.clock.advance(days * 86_400)
    handler = raising(RetryLater("", seconds=5))
    world.settle(lambda: world.consumer(handler, read_limits=lambda: QueueLimits(retention_seconds=4 * 86_400)))
    assert (world.effects(sent), len(world.dead_lettered())) == (effects, 1 - effects)


def test_a_redrive_uses_a_retention_that_was_just_raised():
    world = Fakes()
    sent = world.send()
    read_limits = Mock(side_effect=[QueueLimits(3600), QueueLimits(86_400)])
    consumer = world.consumer(raising(wait(7200), wait(7200)), read_limits=read_limits)
    world.deliver(consumer)
    world.clock.advance(60)
    assert len(world.redrive()) == 1
    world.settle(lambda: consumer)
    assert world.effects(sent) == 1


@pytest.mark.parametrize("limits", [QueueLimits(), None])
@pytest.mark.parametrize("seconds, requests", [(10, 0), (3000, 1)])
def test_short_waits_cost_no_request_and_long_ones_share_one(seconds, requests, limits):
    world = Fakes()
    for _ in range(3):
        world.send()
    read_limits = Mock(return_value=limits)
    world.deliver(world.consumer(raising(*[wait(seconds)] * 3), read_limits=read_limits))
    assert (world.telemetry.counts["Waiting"], read_limits.call_count) == (3, requests)


def test_without_a_dlq_a_wait_is_never_ended(consume):
    world = Fakes(fifo=True)
    sent = world.send()
    consume(world, raising(wait(7200)), dead_letter=False, read_limits=lambda: QueueLimits(3600, 1))
    assert (world.effects(sent), world.telemetry.events("error")) == (1, [])


def test_failures_between_waits_still_count(consume):
    world = Fakes()
    sent = world.send()
    consume(world, raising(KeyError, wait(), wait(), KeyError), max_attempts=2)
    assert world.dead_lettered() == [(sent.sqs_message_id, "HandlerFailed")]
    assert len(world.telemetry.events("error")) == world.telemetry.counts["Waiting"] == 2


def test_waiting_does_not_start_the_clock_of_retry_for(consume):
    world = Fakes()
    sent = world.send()
    consume(world, raising(wait(3600), wait(3600), KeyError, KeyError), max_attempts=1, retry_for_seconds=600)
    assert world.effects(sent) == 1
    assert world.telemetry.counts["FailingForSeconds"] < 60


@pytest.mark.parametrize("one_message", [True, False])
def test_crashes_after_a_wait_get_the_whole_of_retry_for(one_message):
    world = Fakes()
    sent = world.send()
    handler = raising(wait(7200), Crash, Crash, KeyError, KeyError)

    def consumer():
        return world.consumer(handler, one_message=one_message, max_attempts=3, retry_for_seconds=3600)

    for _ in range(2):
        with pytest.raises(Crash):
            world.settle(consumer)
    world.settle(consumer)
    assert (world.effects(sent), world.dead_lettered()) == (1, [])


@pytest.mark.parametrize("dead_letter", [True, False])
def test_a_waiting_message_holds_up_only_its_own_fifo_group(consume, dead_letter):
    world = Fakes(fifo=True)
    for name in ("a1", "a2", "b1"):
        world.send(world.envelope(identity=name), group=name[0])
    check = Mock(side_effect=[wait()] * 7 + [None])
    order = []

    def handle(message, _tx):
        if message.message_id == "a1":
            check()
        order.append(message.message_id)

    consume(world, handle, dead_letter=dead_letter)
    assert order == ["b1", "a1", "a2"]
    assert "GroupBlocked" not in world.telemetry.counts


def test_a_load_resumes_after_a_wait(consume):
    world = Fakes()
    world.send()
    check = Mock(side_effect=[None, wait(), wait(), None, None])

    def save(names, tx):
        tx.put(DOCUMENTS, {"pk": names[0]})
        check()

    consume(world, lambda _, tx: tx.load(["a", "b", "c"], save, size=1), max_attempts=1)
    assert [item["pk"] for item in world.table.items(DOCUMENTS.name)] == ["a", "b", "c"]


def test_a_handlers_own_error_with_the_same_code_is_still_a_failure(capsys):
    class NotReady(RetryLater):
        code = "Waiting"
        waiting = True

    assert run(raising(NotReady("", seconds=1)), max_attempts=1).dead_lettered == "HandlerFailed"
    assert "An attempt failed" in capsys.readouterr().err


@pytest.mark.parametrize("error", [copy.copy(wait()), ExceptionGroup("", [wait()])], ids=["copy", "group"])
def test_a_wait_can_come_from_another_process_or_task(error, capsys):
    assert run(raising(error), max_attempts=1).dead_lettered is None
    assert capsys.readouterr().err == ""


def test_a_wait_is_not_an_error_in_a_trace():
    with recorded() as spans:
        run(raising(wait()))
    assert {span.status.is_ok for span in spans.all()} == {True}


def test_an_ingest_can_wait(capsys):
    check = Mock(side_effect=[wait()] * 7 + [None])
    result = run_ingest(lambda *_: check(), lambda *_: None, ("a.txt", b"a"))
    assert (result.attempts, result.dead_lettered, capsys.readouterr().err) == (8, None, "")


def test_an_ingest_that_waits_forever_ends_the_test_run():
    result = run_ingest(lambda *_: Mock(side_effect=wait())(), lambda *_: None, ("a.txt", b"a"))
    assert (result.attempts, result.dead_letters) == (57, {"a.txt": "Waiting"})


@pytest.mark.parametrize("group_id", [None, "g"])
def test_a_handler_that_waits_forever_ends_the_test_run(group_id):
    def handle(message, tx):
        if message.message_id == "a":
            raise ExceptionGroup("", [wait()])
        documents(message, tx)

    events = [Event("Job", tenant_id="t", payload=b"", message_id=name, group_id=group_id) for name in "ab"]
    result = run_batch(handle, events, max_receive_count=20)
    assert (result.dead_letters, result.attempts, len(result.writes)) == ({"a": "Waiting"}, 21, 1)
