"""Writes from a frozen owner or a heartbeat that arrive after a load has moved on.

The frozen owner's clock does not show that its lease has ended, so nothing but the store can stop it.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import Any

from claim_check.inbox import Guard, InboxRow, Lease
from claim_check.messages.envelope_codec import decode
from claim_check.testing.faults import Crash, When
from claim_check.testing.inbox import InMemoryInbox
from tests.support.crash_points import LOAD_ITEMS, Run, Store, finish, loader, start
from tests.support.harness import Fakes

SUCCESSORS = {"finishes": None, "dies": Crash, "fails": RuntimeError}
"""How the worker that takes over ends its attempt: by finishing, or with an error at its fourth item."""

type Elsewhere = Callable[[Fakes], Any]
"""Returns a pipeline's inbox table, as another process would open it."""


def _same_table(world: Fakes) -> Any:
    return world.table


def freeze_at_item(item: int, successor: str, store: Store = InMemoryInbox, elsewhere: Elsewhere = _same_table) -> None:
    """Another worker continues the load while its owner is about to write an item."""
    run = start("load", store)
    frozen: list[int] = []

    def freeze(number: int) -> None:
        if number == item and not frozen:
            frozen.append(number)
            _take_over(run.world, successor, elsewhere(run.world))

    run.expected.handler = loader(run.world, before_item=freeze)
    finish(run, "load", f"frozen at item {item},", store)
    assert frozen
    assert "LostLease" in repr(run.world.telemetry), "the former owner has tried to commit"


def freeze_at_call(index: int, when: When, successor: str) -> None:
    """Another worker continues the load while its owner is in a call."""
    run = start("load")
    run.world.faults.on(None, lambda: _take_over(run.world, successor, run.world.table), when=when, skip=index)
    finish(run, "load", f"frozen {when} call {index},")


def _take_over(world: Fakes, successor: str, table: Any) -> None:
    """End the lease, and deliver a second message of the event to another worker."""
    for row in list(world.table.rows.values()):
        if row.state == "IN_PROGRESS":
            assert table.replace(replace(row, lease_until=1.0), guard=Guard(owner=row.owner, state=row.state)) is None
    handled = count(1)

    def end(_: int) -> None:
        error = SUCCESSORS[successor]
        if error and next(handled) >= 4:
            raise error

    world.send(decode(world.queued()[0].message.body))
    with suppress(Crash):
        world.deliver(world.consumer(loader(world, before_item=end), table=table))


def beat_late(store: Store = InMemoryInbox, elsewhere: Elsewhere = _same_table) -> None:
    """Before each item, heartbeats arrive with all earlier states of the row. Then the owner dies."""
    run: Run = start("load", store)
    world = run.world
    seen: list[InboxRow] = []

    def beat(number: int) -> None:
        if run.deaths:
            return
        (row,) = world.table.rows.values()
        seen.append(row)
        for earlier in reversed(seen):  # the oldest arrives last, so that no newer one hides its effect
            world.inbox(table=elsewhere(world)).extend(Lease(earlier, possibly_crashing=False), seconds=30)
        (after,) = world.table.rows.values()
        assert (after.owner, after.position) == (row.owner, row.position)
        if number == LOAD_ITEMS:
            raise Crash

    run.expected.handler = loader(world, before_item=beat)
    finish(run, "load", "delayed heartbeats", store)
    assert run.deaths == 1
    assert len({row.position for row in seen}) >= 3, "heartbeats from before two commits have arrived"
