"""Waiting for a condition, with a deadline."""

import time
from collections.abc import Callable
from typing import TypeVar

_Value = TypeVar("_Value")


def wait_until(
    probe: Callable[[], _Value | None], *, what: str, timeout: float = 30.0, interval: float = 0.05
) -> _Value:
    """Call ``probe`` until it returns something true, and return that.

    Args:
        probe: Returns something false as long as there is nothing.
        what: What is waited for, for the error's text.
        timeout: Seconds.
        interval: Seconds between two calls.

    Raises:
        TimeoutError: Nothing came in time.
    """
    deadline = time.monotonic() + timeout
    while not (value := probe()):
        if time.monotonic() >= deadline:
            raise TimeoutError(f"Timed out after {timeout:.15g} s waiting for {what}.")
        time.sleep(interval)
    return value
