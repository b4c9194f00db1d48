"""Runs handlers on the contention benchmark's instances of a function, which get one message in each invocation.

Each payload is its message's number, and each handler that commits adds one to the total.
"""

import json
import os
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from claim_check import PermanentError, Table
from claim_check.consume.visibility import Visibility
from claim_check.settings import ConsumerSettings
from tests.support.benchmark_code import FORK, TABLE, WORKLOADS, Setting, Stand, Workload, child, run
from tests.support.waiting import wait_until

TOTALS = Table(TABLE, "pk")
QUICK_MESSAGES = 5
SLOW_MESSAGES = 2
COMPETING_PROCESSES = 4

_shortened = set()
"""The numbers of the messages whose visibility timeout this process has shortened."""

_all_started = FORK.Event()
_starting = FORK.Barrier(COMPETING_PROCESSES, action=_all_started.set)


def add(_, tx):
    if threading.current_thread() is not threading.main_thread():
        raise PermanentError("the handler runs in a thread pool")
    tx.update(TOTALS, {"pk": "all"}, "ADD amount :n", values={":n": 1})


def compute(*_):
    while True:
        pass


def _download_and(die, message, tx):
    if list(Path(tempfile.gettempdir()).rglob("input.pdf")):
        raise PermanentError("an earlier download is still there")
    with tempfile.TemporaryDirectory() as folder:
        message.download(f"{folder}/input.pdf")
        if message.attempt == 1:
            die()
    add(message, tx)


def time_out_once(message, tx):
    _download_and(threading.Event().wait, message, tx)


def run_out_of_memory_once(message, tx):
    def die():
        (number,) = message.json()
        # If the process died any sooner, the message would stay hidden for the queue's whole visibility timeout.
        wait_until(lambda: number in _shortened, what="a shorter visibility timeout")
        os.kill(os.getpid(), signal.SIGKILL)

    _download_and(die, message, tx)


def exit_after_quick_messages(message, tx):
    if message.json() == [QUICK_MESSAGES] and message.attempt == 1:
        sys.exit(0)
    add(message, tx)


def slow_among_quick(message, tx):
    if not _all_started.is_set():  # or the slow handlers could finish before a quick one has started
        _starting.wait(45)
    if message.json()[0] >= SLOW_MESSAGES:
        add(message, tx)
        return
    total = tx.get(TOTALS, {"pk": "all"}) or {"pk": "all", "amount": 0}
    time.sleep(0.25)  # the handler's work
    tx.put(TOTALS, total | {"amount": total["amount"] + 1})


@dataclass(frozen=True)
class Drained:
    result: run.Result
    log: str

    @property
    def counts(self):
        counts = Counter()
        for line in self.log.splitlines():
            if line.startswith("{") and "_aws" in (fields := json.loads(line)):
                for metric in fields["_aws"]["CloudWatchMetrics"][0]["Metrics"]:
                    value = fields[metric["Name"]]
                    counts[metric["Name"]] += sum(value) if isinstance(value, list) else value
        return counts


def drain(handler, *, messages, processes, timeout=60, **settings):
    """Process a backlog with one of this module's handlers. ``settings`` are fields of `ConsumerSettings`."""
    variables = {ConsumerSettings.variable(name): str(value) for name, value in settings.items()}
    with tempfile.NamedTemporaryFile("r") as log:
        fields = child.run(
            f"{__name__}:drain_here",
            environment=Stand.bare_environment() | variables | {"PYTHONUNBUFFERED": "1"},
            handler=handler.__name__,
            messages=messages,
            processes=processes,
            seconds=timeout,
            log=log.name,
        )
        return Drained(run.Result(**fields), log.read())


def _recording_shortened_messages():
    shorten = Visibility.shorten

    def shorten_and_record(visibility, deliveries, *arguments):
        shorten(visibility, deliveries, *arguments)
        _shortened.update(int(delivery.sqs_message_id) for delivery in deliveries)

    return mock.patch.object(Visibility, "shorten", shorten_and_record)


def drain_here(handler, messages, processes, seconds, log):
    os.dup2(os.open(log, os.O_WRONLY | os.O_APPEND), sys.stdout.fileno())
    WORKLOADS["test"] = Workload("DynamoDB", globals()[handler], lambda number: [number], 1, 0)
    run.SETTINGS["test"] = Setting(processes=processes, one_message=True, timeout_seconds=seconds)
    with (
        mock.patch("claim_check.handler.call_loop.MAX_CALLS", 2),  # twenty calls of a slow handler take 15 seconds
        _recording_shortened_messages(),
    ):
        return run.drain_here("test", "test", messages, limit_seconds=240, url=None)
