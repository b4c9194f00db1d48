"""Puts the library and the CLI on a clock that the test moves."""

import time
from types import SimpleNamespace

from claim_check.runtime import Runtime

MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR


def install(monkeypatch, clock, *, sleep):
    """Replace the time of day, and the defaults of every `Runtime`. Sockets and threads keep their real timeouts."""
    _replace_default(monkeypatch, "now", clock.now)
    _replace_default(monkeypatch, "monotonic", clock.monotonic)
    _replace_default(monkeypatch, "sleep", sleep)
    monkeypatch.setattr(time, "time", clock.now)
    monkeypatch.setattr("claim_check_ops.operations.send_outcomes.time", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr("claim_check.sql.outbox.PostgresOutbox.wait", lambda *_: False)  # a sweep makes one pass


def _replace_default(monkeypatch, field, replacement):
    """Many instances exist already, as default arguments, so the field is replaced when it's read."""
    default = getattr(Runtime(), field)
    slot = vars(Runtime)[field]

    def read(runtime):
        value = slot.__get__(runtime)
        return replacement if value is default else value

    monkeypatch.setattr(Runtime, field, property(read, slot.__set__))
