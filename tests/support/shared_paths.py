"""Helpers for tests in which several messages download to one path."""

from claim_check.sharing import paths
from tests.support.worker_world import wait_for


def send_distinct(world, count, *, size=0, inline=False):
    """Send the events ``"0"``, ``"1"``, and so on. Each payload is its event's ID, padded with spaces."""
    names = map(str, range(count))
    return [world.send(world.envelope(name.encode().ljust(size), identity=name, inline=inline)) for name in names]


_waiting = {}


def count_waiters(monkeypatch):
    """Make `waiters` and `wait_for_waiters` work in this test."""
    wait = paths.ReservedPaths._wait

    def counted(self, names, *, in_handler):
        _waiting[self] = in_handler
        try:
            return wait(self, names, in_handler=in_handler)
        finally:
            _waiting.pop(self, None)

    monkeypatch.setattr(paths.ReservedPaths, "_wait", counted)


def waiters(*, aborted=False):
    """Count the messages that are waiting for a path, either in their handlers or after being aborted."""
    return list(_waiting.values()).count(not aborted)


def wait_for_waiters(count, *, aborted=False):
    wait_for(lambda: waiters(aborted=aborted) >= count, f"{count} messages that wait for a path")
