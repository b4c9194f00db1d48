"""A message that starts late, because earlier messages of its batch took turns, spends no attempt on a timeout."""

from concurrent.futures import wait
from threading import Event

import pytest

from claim_check.consume import batch
from claim_check.handler.unit_of_work import unit_of
from claim_check.sharing import turns
from tests.support.harness import Fakes
from tests.support.worker_world import PATIENCE_SECONDS, wait_for


def row_of_late_message(monkeypatch, handle_late, *, last_wait, seconds=100):
    """Deliver a message that takes ``seconds``, and then another. A turn was awaited ``last_wait`` seconds in."""
    world = Fakes()
    monkeypatch.setattr(turns, "monotonic", world.clock.monotonic)

    def handle(message, tx):
        if message.message_id == "late":
            handle_late(tx)
        else:
            consumer.processor._permits.line.get().waited_at = world.clock.monotonic() + last_wait
            world.clock.advance(seconds)

    consumer = world.consumer(handle)
    _, late = [world.send(world.envelope(b"a file", identity=name)) for name in ("early", "late")]
    assert len(world.deliver(consumer, remaining=1000)) == 1
    return lambda: world.row(late)


@pytest.mark.parametrize("last_wait, attempts", [(5, 0), (-5, 1)], ids=["in this batch", "in an earlier batch"])
def test_only_turns_in_its_own_batch_excuse_a_message(monkeypatch, last_wait, attempts):
    row = row_of_late_message(monkeypatch, lambda tx: unit_of(tx).deadline.close(), last_wait=last_wait)
    assert (row().last_code, row().attempts) == ("DeadlineExceeded", attempts)


@pytest.mark.parametrize("seconds, state, attempts", [(100, "FAILED", 0), (10, "IN_PROGRESS", 1)])
def test_a_handler_that_is_still_running_is_excused_if_it_lost_much_time(monkeypatch, seconds, state, attempts):
    hangs, resumes = Event(), Event()

    def hang(_):
        hangs.set()
        resumes.wait(2 * PATIENCE_SECONDS)

    def time_out_once_it_hangs(running, **_):
        assert hangs.wait(PATIENCE_SECONDS)
        return wait(running, timeout=0)

    monkeypatch.setattr(batch, "wait", time_out_once_it_hangs)
    try:
        row = row_of_late_message(monkeypatch, hang, last_wait=5, seconds=seconds)
        wait_for(lambda: row().state == state, f"the row is {state}")
        assert row().attempts == attempts
    finally:
        resumes.set()
