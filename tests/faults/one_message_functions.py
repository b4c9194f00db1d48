"""The contention benchmark's child process, with functions that get one message in each invocation."""

import os
import threading
from dataclasses import replace
from unittest import mock

from benchmarks.contention import run
from benchmarks.contention.queue import Queue
from benchmarks.contention.workloads import WORKLOADS
from claim_check import PermanentError
from claim_check.settings import ConsumerSettings


class _BatchesOfOne(Queue):
    def receive(self, _count, visibility_seconds, *, wait_seconds):
        return super().receive(1, visibility_seconds, wait_seconds=wait_seconds)


def drain_here(workload, **arguments):
    work = WORKLOADS[workload]

    def handle(message, tx):
        if threading.current_thread() is not threading.main_thread():
            raise PermanentError("the handler runs in a thread pool")
        work.handler(message, tx)

    with (
        mock.patch.dict(os.environ, {ConsumerSettings.variable("one_message"): "true"}),
        mock.patch.dict(WORKLOADS, {workload: replace(work, handler=handle)}),
        mock.patch.object(run, "Queue", _BatchesOfOne),
    ):
        return run.drain_here(workload, **arguments)
