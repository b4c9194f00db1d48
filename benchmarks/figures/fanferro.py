"""Compares a worker on ten threads with fanferro, an SQS library whose core is written in Rust.

Both sides drain a backlog of 1 KiB messages, ten at a time, with three pollers. SQS responds in 80 ms and DynamoDB in
20 ms. fanferro is given a DynamoDB inbox built on aiobotocore, so both make two conditional writes per message. It
needs Python 3.12 or newer.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from benchmarks import child
from benchmarks.backlog import WORKER, work_off
from benchmarks.figure import Figure
from benchmarks.page_rows import Row, Section, Topic, Unit

if TYPE_CHECKING:
    from benchmarks.stand import Stand

VERSION: Final = "0.5.0"
AIOBOTOCORE_VERSION: Final = "3.10.0"
MESSAGES: Final = 600
SLOWDOWN: Final = 4
"""The factor by which latencies are increased. At real latencies, a single core would limit both consumers."""

POLLERS: Final = 3
"""The number of pollers that the worker uses at a concurrency of 10."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Benchmark this library's worker against the fanferro SQS library, on message rate and CPU time per message."""
    consumer = [install(stand), "-m", "benchmarks.fanferro_consumer"]
    stand.say("the worker and fanferro")
    ours = work_off(stand, [*WORKER, "--concurrency", "10"], MESSAGES, slowdown=SLOWDOWN)
    theirs = work_off(stand, [*consumer, str(POLLERS)], MESSAGES, slowdown=SLOWDOWN)
    how = f"fanferro {VERSION} has a core in Rust. Both sides handle ten messages at a time, with a DynamoDB inbox."
    topic = Topic(Section.CONSUMING, "A worker vs. fanferro", "fanferro")
    peer = "fanferro with a DynamoDB inbox"
    rate = Row("Messages per second", Unit.RATE, ours.rate, theirs.rate)
    name = f"messages/s of a worker : {peer}, both ten at a time"
    yield Figure.at_least(name, round(rate.ratio, 2), 0.9, unit="x", how=how).on_page(topic, rate)
    cpu = Row("CPU time per message", Unit.MILLISECONDS, ours.cpu_seconds * 1000, theirs.cpu_seconds * 1000)
    name = f"CPU for a message in a worker : {peer}"
    yield Figure.at_most(name, round(cpu.ratio, 2), 1, unit="x", how=how).on_page(topic, cpu)


def install(stand: Stand) -> str:
    """Install fanferro in a virtual environment, once per run, and return the path of its Python.

    Raises:
        BenchmarkError: Python 3.12 or newer isn't on the path or in pyenv, or the packages aren't available.
    """
    home = stand.folder / "fanferro"
    if not home.exists():
        stand.say("installing fanferro")
        _uv(stand, "venv", "--no-python-downloads", "--python", ">=3.12", str(home))
        packages = (f"fanferro=={VERSION}", f"aiobotocore=={AIOBOTOCORE_VERSION}")
        _uv(stand, "pip", "install", "--python", str(home), *packages)
    return str(home / "bin" / "python")


def _uv(stand: Stand, *arguments: str) -> None:
    path = os.pathsep.join([*map(str, Path.home().glob(".pyenv/versions/*/bin")), os.environ["PATH"]])
    child.execute(
        [str(Path(sys.executable).with_name("uv")), *arguments],
        environment=os.environ | {"PATH": path},
        timeout=child.TIMEOUT_SECONDS,
        what="Installing fanferro, which needs Python 3.12 or newer,",
        given="",
        log=stand.folder,
    )
