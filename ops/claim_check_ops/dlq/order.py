"""Works out how a redrive affects the order of FIFO message groups."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from claim_check_ops.terminal import counted

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claim_check_ops.dlq.planner import Planned
    from claim_check_ops.events.dead_letters import DeadLetteredMessage

GROUP_WAITS: Final = ("GroupWaits", "an earlier message in its group was not sent")


def with_waiting_groups(planned: Iterable[Planned], *, fifo: bool) -> list[Planned]:
    """Update a redrive plan so that it doesn't send messages whose FIFO group is blocked by an earlier message.

    The action of those messages changes from ``send`` to ``stay``, which leaves them dead-lettered. This makes the plan
    match the real redrive, which doesn't send them either.
    """
    code, text = GROUP_WAITS
    blocked = set[str | None]()
    steps = []
    for step in planned:
        group = step.message.delivery.group_id
        must_wait = step.action == "send" and group in blocked
        steps.append(replace(step, action="stay", code=code, text=text) if must_wait else step)
        if fifo and step.blocks_group:
            blocked.add(group)
    return steps


def out_of_order(messages: Iterable[DeadLetteredMessage], planned: Sequence[Planned]) -> list[str]:
    """Return the IDs of the messages that a plan would send out of order.

    A message is out of order if an earlier message in its FIFO group stays dead-lettered. ``messages`` must be every
    message that was read, whether selected or not, in queue order.
    """
    steps = {step.message.id: step for step in planned}
    left_behind = set[str | None]()
    blocked = set[str | None]()
    ahead = []
    for message in messages:
        group = message.delivery.group_id
        step = steps.get(message.id)
        if group in blocked:
            continue
        if step is not None and step.blocks_group:
            blocked.add(group)
        elif step is not None and step.action == "send":
            if group in left_behind and step.destination is not None and step.destination.fifo:
                ahead.append(message.id)
        elif not _is_obsolete(message):
            left_behind.add(group)
    return ahead


def order_warning(ahead: Sequence[str]) -> str:
    """Return a warning about the messages that `out_of_order` found, or an empty string if there are none."""
    if not ahead:
        return ""
    return (
        f"{counted(len(ahead), 'message')} would be processed out of order, because earlier messages in the same FIFO "
        "group stay dead-lettered. To keep the order, redrive those first or at the same time."
    )


def _is_obsolete(message: DeadLetteredMessage) -> bool:
    return message.replaced or (message.row is not None and message.row.state == "COMPLETED")
