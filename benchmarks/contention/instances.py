"""Runs a consumer in a process of its own, as an instance of a Lambda function.

As in Lambda, a function's process is killed at its timeout, and is replaced whenever it dies. The instance's temporary
folder outlives the process.
"""

import multiprocessing
import os
import signal
import tempfile
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection, wait
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

import claim_check
from benchmarks.figure import BenchmarkError
from benchmarks.pipeline import HANDLING_SECONDS, VISIBILITY_SECONDS, record
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from multiprocessing.sharedctypes import Synchronized

    from benchmarks.contention.queue import Queue
    from benchmarks.contention.workloads import Workload
    from claim_check.handler.signatures import Handler

START_SECONDS: Final = 60.0
FORK: Final = multiprocessing.get_context("fork")

_READY: Final = "ready"
"""Sent by each new process. In place of a response, it shows that the previous process has died."""


@dataclass(frozen=True, slots=True)
class Setting:
    """How the consumer runs: in how many processes, in which mode, and with which timeout."""

    processes: int = 1
    concurrency: int = SQS_MAX_BATCH_ENTRIES
    one_message: bool = False
    timeout_seconds: float = HANDLING_SECONDS


class Instance:
    """A context manager for one instance of a function.

    Attributes:
        deaths: How many of its invocations ended with the death of their process.
    """

    def __init__(self, workload: Workload, setting: Setting, calls: Synchronized[int]) -> None:
        def handle(message: claim_check.Message, tx: Any) -> None:
            with calls.get_lock():
                calls.value += 1
            workload.handler(message, tx)

        self.deaths = 0
        self._setting = setting
        self._poller: threading.Thread | None = None
        self._folder = tempfile.TemporaryDirectory(prefix="claim-check-bench-", ignore_cleanup_errors=True)
        self._pipe, theirs = FORK.Pipe()
        serve = partial(_serve_as_function, handle, theirs, setting.timeout_seconds)
        self._process = FORK.Process(target=_keep_running, args=[serve, self._folder.name])

    def __enter__(self) -> Instance:  # noqa: PYI034 - has no subclasses
        self._process.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.join()
        self._folder.cleanup()

    def wait_until_ready(self) -> None:
        if not self._pipe.poll(START_SECONDS):
            raise BenchmarkError("A consumer didn't start; see above.")
        self._pipe.recv()

    def start(self, queue: Queue) -> None:
        self._poller = threading.Thread(target=self._poll, args=[queue], daemon=True)
        self._poller.start()

    def wait_for_last_invocation(self) -> None:
        """Wait until ``deaths`` is final. Other instances may drain the queue while this one replaces its process."""
        if self._poller:
            self._poller.join(self._setting.timeout_seconds + START_SECONDS)

    def check_is_alive(self) -> None:
        if not self._process.is_alive():
            raise BenchmarkError(f"A consumer ended with {self._process.exitcode}; see above.")

    def _poll(self, queue: Queue) -> None:
        """Act as Lambda's poller. Its own calls to SQS take no time, because Lambda receives ahead."""
        batch_size = 1 if self._setting.one_message else SQS_MAX_BATCH_ENTRIES
        while not queue.drained.is_set():
            messages = queue.receive(batch_size, VISIBILITY_SECONDS, wait_seconds=1)
            if not messages:
                continue
            self._pipe.send({"Records": [_lambda_record(message) for message in messages]})
            failed = self._pipe.recv()
            if failed == _READY:
                self.deaths += 1
                continue
            for message in messages:
                if message["MessageId"] not in failed:
                    queue.delete(message["ReceiptHandle"])


def _lambda_record(message: dict[str, Any]) -> dict[str, Any]:
    received = {"receiptHandle": message["ReceiptHandle"], "attributes": message["Attributes"]}
    return record(message["Body"], message["MessageId"]) | received


def _parent() -> multiprocessing.Process:
    return cast("multiprocessing.Process", multiprocessing.parent_process())


def _keep_running(serve: Callable[[], None], temporary_folder: str) -> None:
    """Run ``serve`` in one process after another. This process has no threads, so it can safely fork."""
    os.environ |= {"AWS_LAMBDA_FUNCTION_NAME": "bench", "TMPDIR": temporary_folder}
    tempfile.tempdir = None
    while _parent().is_alive():
        process = FORK.Process(target=_until_orphaned, args=[serve])
        process.start()
        wait([process.sentinel, _parent().sentinel])
    os._exit(1)


def _until_orphaned(serve: Callable[[], None]) -> None:
    def exit_with_parent() -> None:
        _parent().join()
        os._exit(1)

    threading.Thread(target=exit_with_parent, daemon=True).start()
    serve()


def _serve_as_function(handler: Handler, pipe: Connection, timeout_seconds: float) -> None:
    function = claim_check.lambda_handler(handler)
    context: Any = SimpleNamespace(get_remaining_time_in_millis=lambda: signal.getitimer(signal.ITIMER_REAL)[0] * 1000)
    pipe.send(_READY)
    while True:
        event = pipe.recv()
        signal.setitimer(signal.ITIMER_REAL, timeout_seconds)  # with no signal handler, the kernel ends the process
        failed = {failure["itemIdentifier"] for failure in function(event, context)["batchItemFailures"]}
        signal.setitimer(signal.ITIMER_REAL, 0)
        pipe.send(failed)
