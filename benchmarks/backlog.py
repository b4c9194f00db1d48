"""Runs a consumer process until it has drained a backlog, and measures it from outside."""

import json
import subprocess
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import urllib3

from benchmarks import child, cpu_log
from benchmarks.far_queue import STATISTICS
from benchmarks.far_services import DYNAMODB_SECONDS, SQS_SECONDS
from benchmarks.figure import BenchmarkError
from benchmarks.pipeline import QUEUE_URL, inline_record
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import KIB, SQS_MAX_BATCH_ENTRIES
from demo.waiting import wait_until

if TYPE_CHECKING:
    from benchmarks.stand import Stand

_SENDERS: Final = 32


@dataclass(frozen=True, slots=True)
class Run:
    """A consumer's results. The rate and CPU time exclude the first 20% and the last 10% of the backlog.

    Attributes:
        rate: Messages deleted per second.
        cpu_seconds: The process's CPU time per message.
    """

    rate: float
    cpu_seconds: float


def worker_variables() -> dict[str, str]:
    """Return the environment variables of a worker with default settings."""
    return ConsumerSettings.to_environment(
        consumer="bench",
        bucket="bench",
        queue_url=QUEUE_URL,
        dlq_url=f"{QUEUE_URL}-dlq",
        inbox_table="inbox",
        inbox_ttl_seconds=86_400,
    )


def work_off(stand: Stand, command: Sequence[str], messages: int, *, slowdown: int = 1, size: int = KIB) -> Run:
    """Run a consumer until it has deleted ``messages`` inline messages. Its handler must call `note_message`.

    ``slowdown`` multiplies the SQS and DynamoDB latencies, so that they limit the rate instead of the CPU.

    Raises:
        BenchmarkError: The consumer exited, or didn't handle each message exactly once.
    """
    with (
        stand.stand_ins(sqs_seconds=SQS_SECONDS * slowdown, other_seconds=DYNAMODB_SECONDS * slowdown) as variables,
        urllib3.connection_from_url(variables["AWS_ENDPOINT_URL"], maxsize=_SENDERS) as connections,
        tempfile.NamedTemporaryFile(dir=stand.folder) as log,
    ):
        _fill(connections, messages, size)
        environment = variables | worker_variables() | {cpu_log.VARIABLE: log.name}
        with subprocess.Popen(command, env=environment, cwd=child.ROOT, stdout=subprocess.DEVNULL) as process:  # noqa: S603 - runs this project's code

            def finished() -> Any:
                if process.poll() is not None:
                    raise BenchmarkError(f"The consumer ended with {process.returncode}; see above.")
                statistics = _call(connections, STATISTICS)
                return len(statistics["deletedAt"]) >= messages and statistics

            try:
                statistics = wait_until(finished, what="the consumer")
            finally:
                process.kill()
        cpu = sorted(map(float, Path(log.name).read_bytes().split()))
    if len(cpu) != messages:
        raise BenchmarkError(f"The handler was called {len(cpu)} times for {messages} messages.")
    return Run(1 / _step(statistics["deletedAt"]), _step(cpu))


def _step(values: Sequence[float]) -> float:
    """Return the average increase between consecutive sorted values, ignoring the run's start and end."""
    first = len(values) // 5
    last = len(values) * 9 // 10
    return (values[last] - values[first]) / (last - first)


def _fill(connections: urllib3.HTTPConnectionPool, messages: int, size: int) -> None:
    def send(start: int) -> None:
        names = map(str, range(start, min(messages, start + SQS_MAX_BATCH_ENTRIES)))
        entries = [{"Id": name, "MessageBody": inline_record(name, size)["body"]} for name in names]
        _call(connections, "SendMessageBatch", Entries=entries)

    with ThreadPoolExecutor(_SENDERS) as senders:
        list(senders.map(send, range(0, messages, SQS_MAX_BATCH_ENTRIES)))


def _call(connections: urllib3.HTTPConnectionPool, action: str, **request: object) -> Any:
    answer = connections.urlopen("POST", "/", body=json.dumps(request), headers={"X-Amz-Target": f"AmazonSQS.{action}"})
    return json.loads(answer.data)
