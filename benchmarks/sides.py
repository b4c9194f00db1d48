"""Times the sides of a comparison in alternating rounds, each side in a process of its own.

In a shared process, one side's allocator settings and garbage would change the other's time. Alternating the rounds
spreads changes in the machine's speed over all sides.
"""

import json
import os
import pkgutil
import socket
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from benchmarks.child import ROOT, TAIL_CHARACTERS, TIMEOUT_SECONDS
from benchmarks.figure import BenchmarkError

type Round = Callable[[], float]
"""Runs one round, and returns its seconds."""


@dataclass(frozen=True, slots=True)
class Side:
    """One side of a comparison.

    Attributes:
        task: A context manager that warms up and provides a `Round`, as ``module:function``.
        environment: The process's complete environment.
        arguments: The task's keyword arguments, which must be JSON serializable.
    """

    task: str
    environment: Mapping[str, str]
    arguments: Mapping[str, Any]


def median_seconds(sides: Sequence[Side], rounds: int) -> list[float]:
    """Return the median time of each side's rounds."""
    return [statistics.median(side) for side in seconds_by_side(sides, rounds)]


def seconds_by_side(sides: Sequence[Side], rounds: int) -> list[tuple[float, ...]]:
    """Return the times of each side's rounds, in order.

    Raises:
        BenchmarkError: A side failed or timed out.
    """
    with ExitStack() as stack:
        processes = [stack.enter_context(_started(side)) for side in sides]
        for ask in processes:  # the sides warm up at the same time, and all must finish before the first round
            ask("ready")
        times = [[ask("round") for ask in processes] for _ in range(rounds)]
        for ask in processes:
            ask("end")
    return list(zip(*times, strict=True))


@contextmanager
def _started(side: Side) -> Iterator[Callable[[str], float]]:
    """Start a side's process, and provide a function that sends it a request and waits for the response."""
    command = [sys.executable, "-m", __name__, side.task, json.dumps(side.arguments)]
    connection, child_end = socket.socketpair()
    connection.settimeout(TIMEOUT_SECONDS)
    with connection, connection.makefile() as responses, tempfile.TemporaryFile() as log:

        def ask(request: str) -> float:
            try:
                connection.sendall(f"{request}\n".encode())
                return float(responses.readline())
            except (OSError, ValueError) as error:
                log.seek(0)
                tail = log.read().decode(errors="replace")[-TAIL_CHARACTERS:]
                raise BenchmarkError(f"{side.task} failed or timed out. Its output ends:\n{tail}") from error

        with child_end:
            process = subprocess.Popen(  # noqa: S603 - runs this project's code
                command, stdin=child_end.fileno(), stdout=log, stderr=log, cwd=ROOT, env=side.environment
            )
        with process:
            try:
                yield ask
            finally:
                process.kill()


def _serve(task: str, arguments: str) -> None:
    def respond(seconds: float = 0) -> None:
        os.write(sys.stdin.fileno(), f"{seconds}\n".encode())  # a socket, which leaves stdout to the task's logs

    with pkgutil.resolve_name(task)(**json.loads(arguments)) as run_round:
        for request in iter(input, "end"):
            respond(run_round() if request == "round" else 0)
    respond()


if __name__ == "__main__":
    _serve(*sys.argv[1:])
