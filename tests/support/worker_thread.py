"""Runs a worker for the emulator on a thread of the test's process."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from claim_check.worker.loop import Worker
from tests.support.worker_world import PATIENCE_SECONDS


@contextmanager
def working(worker: Worker) -> Iterator[None]:
    """Run a worker during the block. Its polls are short, because a stop can't interrupt them."""
    thread = threading.Thread(target=worker.run, daemon=True)
    with patch("claim_check.worker.queue.SQS_LONG_POLL_SECONDS", 1):
        thread.start()
        try:
            yield
        finally:
            worker.stop()
            thread.join(PATIENCE_SECONDS)
    assert not thread.is_alive(), "the worker didn't stop"
