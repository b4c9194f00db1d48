"""Compares the worker with a plain boto3 loop, and its rate with the limits that SQS and DynamoDB impose.

With default settings, the worker handles one message at a time. The loop in `plain_programs` does the same: it receives
ten messages, makes two conditional writes for each, and deletes them together.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from benchmarks import pairs, plain_programs
from benchmarks.backlog import QUEUE_URL, WORKER, latencies, work_off
from benchmarks.far_services import DYNAMODB_SECONDS, SQS_SECONDS
from benchmarks.figure import Figure
from claim_check.spec.limits import KIB, SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SLOWDOWN: Final = 15
"""The factor by which latencies are increased. At real latencies, one core would limit the rate before polling did."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure a worker's CPU time, and then its rate at concurrency 100 and on a FIFO queue with one group."""
    stand.say("the worker and a plain loop")
    commands = (WORKER, plain_programs.command("work"))
    yield from pairs.features(
        {
            f"The worker, a message of {size} KiB": [
                work_off(stand, command, 200, slowdown=1, size=size * KIB).cpu_seconds for command in commands
            ]
            for size in (1, 200)
        }
    )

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
    how = f"{latencies(1)}. The limit allows for two inbox writes per message, and one call to SQS per ten."
    name = "messages/s of a worker in one FIFO group : limit of sequential calls"
    ratio = round(run.rate * batch_seconds / SQS_MAX_BATCH_ENTRIES, 2)
    yield Figure.at_least(name, ratio, 0.7, unit="x", how=how).as_goal()
