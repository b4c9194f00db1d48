"""Helpers for tests in which several messages download to one path."""

from claim_check.sharing import paths
from tests.support.worker_world import wait_for


def send_distinct(world, count, *, size=0, inline=False):
    """Send the events ``"0"``, ``"1"``, and so on. Each payload is its event's ID, padded with spaces."""
    names = map(str, range(count))
    return [world.send(world.envelope(name.encode().ljust(size), identity=name, inline=inline)) for name in names]


def wait_for_waiters(count, *, aborted=False):
    """Wait until this many messages are waiting for a path, either in their handlers or after being aborted."""
    users = paths._users.get()

    def waiters():
        with users.changed:
            return sum(bool(one._awaited) and one._is_in_download != aborted for one in users.messages)

    wait_for(lambda: waiters() >= count, f"{count} messages that wait for a path")
