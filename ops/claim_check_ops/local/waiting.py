"""Polls for a condition, or repeats a call in the background."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.errors import ClaimCheckError


def wait_until[Value](
    probe: Callable[[], Value | None], *, what: str, timeout: float = 30.0, interval: float = 0.05
) -> Value:
    """Call ``probe`` until it returns a truthy value, and return that. ``what`` names it in a `TimeoutError`."""
    deadline = time.monotonic() + timeout
    while not (value := probe()):
        if time.monotonic() >= deadline:
            raise TimeoutError(f"Timed out after {timeout:.15g} s waiting for {what}.")
        time.sleep(interval)
    return value


@contextmanager
def repeating(call: Callable[[], object], *, seconds: float) -> Iterator[None]:
    """Make a call on a background thread at this interval, until the block ends."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.wait(seconds):
            with suppress(ClaimCheckError, ClientError, BotoCoreError):  # a deployment can delete a resource mid-read
                call()

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
