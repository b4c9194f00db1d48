"""The values of the histories' ``mode`` fixture: without the flag ``claim-check:one-message``, and with it."""

from tests.support.effort import sampled

THREADS = "threads"
ONE_MESSAGE = "one message"
MODES = (THREADS, ONE_MESSAGE)


def in_both_modes(cases, *, every=4):
    """Put a mode before each case's parameters. All cases run on threads, and a sample runs with the flag."""
    rows = [case if isinstance(case, tuple) else (case,) for case in cases]
    return [(THREADS, *row) for row in rows] + [(ONE_MESSAGE, *row) for row in sampled(rows, every=every)]
