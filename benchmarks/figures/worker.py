"""Compares the worker's message rate with the limits that SQS and DynamoDB latencies impose."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from benchmarks.backlog import QUEUE_URL, WORKER, latencies, work_off
from benchmarks.far_services import DYNAMODB_SECONDS, SQS_SECONDS
from benchmarks.figure import Figure
from benchmarks.page_rows import Row, Section, Topic, Unit
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SLOWDOWN: Final = 15
"""The factor by which latencies are increased. At real latencies, one core would limit the rate before polling did."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure a worker's messages per second, first at concurrency 100 and then on a FIFO queue with one group.

    The first run also counts SQS requests.
    """
    stand.say("the worker at concurrency 100")
    run = work_off(stand, [*WORKER, "--concurrency", "100"], 1500, slowdown=SLOWDOWN)
    one_poller = SQS_MAX_BATCH_ENTRIES / (SQS_SECONDS * SLOWDOWN)
    how = f"A backlog of 1 KiB messages; {latencies(SLOWDOWN)}. One poller receives ten messages in each round trip."
    name = "messages/s of a worker at concurrency 100 : limit of one poller"
    yield Figure.at_least(name, round(run.rate / one_poller, 2), 2, unit="x", how=how).as_goal()
    name = "SQS requests of a worker : a full receive and a full delete for ten messages"
    yield Figure.at_most(name, round(run.requests * SQS_MAX_BATCH_ENTRIES / 2, 2), 1.1, unit="x", how=how)

    stand.say("one FIFO group")
    run = work_off(stand, WORKER, 400, slowdown=1, queue_url=f"{QUEUE_URL}.fifo")
    batch_seconds = SQS_SECONDS + SQS_MAX_BATCH_ENTRIES * 2 * DYNAMODB_SECONDS
    how = (
        f"The worker drains a backlog in a single message group; {latencies(1)}. The limit assumes no CPU time at all, "
        "only the calls that must run in sequence: two inbox writes for each of ten messages, and one round trip to "
        "SQS. The next receive is already waiting when the delete arrives, so those two calls overlap."
    )
    name = "messages/s of a worker in one FIFO group : limit of sequential calls"
    row = Row("Messages per second", Unit.RATE, run.rate, SQS_MAX_BATCH_ENTRIES / batch_seconds)
    topic = Topic(Section.CONSUMING, "One FIFO group vs. the theoretical limit", "Limit")
    yield Figure.at_least(name, round(row.ratio, 2), 0.7, unit="x", how=how).on_page(topic, row)
