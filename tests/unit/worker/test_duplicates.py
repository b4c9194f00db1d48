"""A duplicate waits for a long job without using up its receives."""

import pytest

from claim_check.spec.backoff import DEFAULT_BACKOFF, receive_count_for
from tests.support.harness import Fakes
from tests.support.worker_world import VISIBILITY_SECONDS, make_worker

pytestmark = pytest.mark.usefixtures("patient_worker")

RECEIVES = receive_count_for(DEFAULT_BACKOFF)
UNTIL_THE_LEASE_ENDS = VISIBILITY_SECONDS + 1


def in_a_worker(world):
    started = make_worker(world)
    started.polled.rounds = 0
    started.run()


def delays(world, receive, *, times, state="IN_PROGRESS", **row):
    """Return how long a message is hidden after each receive, while another consumer keeps extending its lease."""
    sent = world.send()
    seconds = []
    for _ in range(times):
        world.seed_row(sent, state, lease_until=world.clock.now() + VISIBILITY_SECONDS, **row)
        receive(world)
        seconds.append(world.hidden(sent.sqs_message_id))
        world.clock.advance(seconds[-1])
    return seconds


@pytest.mark.parametrize("fifo", [False, True])
def test_a_duplicate_outlasts_a_job_of_six_hours_even_with_the_shortest_delays(fifo, monkeypatch):
    monkeypatch.setattr("claim_check.spec.backoff.Backoff.pause", lambda self, failures, *_: self.ceiling(failures) / 2)
    seconds = delays(Fakes(fifo=fifo), in_a_worker, times=RECEIVES - 1, sqs_message_id="the-original")
    assert sum(seconds) > 6 * 3600
    assert seconds[0] == UNTIL_THE_LEASE_ENDS


@pytest.mark.parametrize(
    "receive, row",
    [
        (in_a_worker, {}),
        (in_a_worker, {"state": "DEAD_LETTERING", "sqs_message_id": "the-original"}),
        (Fakes.deliver, {"sqs_message_id": "the-original"}),
    ],
    ids=["a crashed worker's own message", "a redriven copy", "a duplicate in Lambda"],
)
def test_other_messages_wait_only_for_the_lease(receive, row):
    assert set(delays(Fakes(), receive, times=12, **row)) == {UNTIL_THE_LEASE_ENDS}
