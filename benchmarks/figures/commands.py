"""Compares the CPU time of the operator's commands with that of the boto3 scripts in `plain_programs`.

Each command and each script runs once for each size, in a new process, so the time includes starting Python. Each gets
a pipeline of its own on the emulator, whose CPU time isn't counted. Both sides of a redrive must empty the dead-letter
queue. The command runs without its canary and its rate limit, which only wait.
"""

from __future__ import annotations

import resource
import sys
import uuid
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from benchmarks import child, pairs, plain_programs
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.pipeline import Pipeline, handle, small_event
from claim_check.aws.session import Clients, shared
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS, KIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SIZES: Final = (10, 200)

_COMMANDS: Final = {
    "send": ("--tenant bench --type Measured --sensitive --queue-url {0.queue_url} --bucket {0.bucket}", "send"),
    "find": ("--tenant bench --limit 1000", "find"),
    "dlq list": ("--all --no-archive", "list_dead_letters"),
    "dlq redrive": (
        "--go --to bench-{0.name} --rate 1000 --no-canary --no-check-role --no-archive --settle 0s",
        "redrive",
    ),
}
"""For each command, its options and the plain program that it's compared with."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Run each command and its script on a small and a large input."""
    for name in _COMMANDS:
        stand.say(name)
        yield from pairs.features({f"`{name}`, {size} events": _seconds(stand, name, size) for size in SIZES})


def _seconds(stand: Stand, name: str, size: int) -> list[float]:
    options, program = _COMMANDS[name]
    files = [stand.folder / f"{number}.txt" for number in range(size if name == "send" else 0)]
    for file in files:
        file.write_bytes(uuid.uuid4().bytes * KIB)
    seconds = []
    for is_ours in (True, False):
        pipeline = Pipeline.make(Clients(stand.aws.session), uuid.uuid4().hex)
        if name != "send":
            child.run(f"{__name__}:fill", environment=stand.environment(), name=pipeline.name, size=size, command=name)
        ours = [sys.executable, "-m", "claim_check_ops", *f"{name} {options.format(pipeline)}".split()]
        seconds.append(
            _run(stand, pipeline, [*(ours if is_ours else plain_programs.command(program)), *map(str, files)])
        )
        if name in {"send", "dlq redrive"} and (sent := _waiting(pipeline)) != size:
            raise BenchmarkError(f"{name}: {sent} of {size} messages arrived.")
    return seconds


def fill(name: str, size: int, command: str) -> None:
    """Give a pipeline completed events to find, or dead letters."""
    pipeline = Pipeline.find(shared(), name)
    target = pipeline if command == "find" else replace(pipeline, queue_url=pipeline.dlq_url)
    target.producer().publish_batch(small_event(KIB, str(number)) for number in range(size))
    if command == "find":
        consumer = pipeline.consumer()
        for record in pipeline.receive(size):
            handle(consumer, [record])
            pipeline.delete([record])


def _run(stand: Stand, pipeline: Pipeline, command: list[str]) -> float:
    environment = stand.environment() | ConsumerSettings.to_environment(
        consumer="bench",
        bucket=pipeline.bucket,
        queue_url=pipeline.queue_url,
        dlq_url=pipeline.dlq_url,
        inbox_table=pipeline.inbox,
        inbox_ttl_seconds=DAY_SECONDS,
    )
    before = _children_seconds()
    what = " ".join(command[2:5])
    child.execute(
        command, environment=environment, timeout=child.TIMEOUT_SECONDS, what=what, given="", log=stand.folder
    )
    return _children_seconds() - before


def _children_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _waiting(pipeline: Pipeline) -> int:
    response = pipeline.clients.sqs.get_queue_attributes(QueueUrl=pipeline.queue_url, AttributeNames=["All"])
    return int(response["Attributes"]["ApproximateNumberOfMessages"])
