"""What ``claim-check inbox rerun`` says before it sends, and about events that fail again."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from claim_check.consume.inbox.rows import was_skipped
from claim_check.messages.delivery import is_fifo
from claim_check_ops import terminal
from claim_check_ops.deployments import for_consumer
from claim_check_ops.terminal import counted, iso, wrapped_command

if TYPE_CHECKING:
    from rich.table import Table

    from claim_check.consume.inbox import InboxRow
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.dlq.planner import Planned
    from claim_check_ops.dlq.report import Report
    from claim_check_ops.inbox.rerun import KeptMessages

_LISTED: Final = 20


def preview(planned: Sequence[Planned], settings: ConsumerSettings) -> Iterator[Table | str]:
    """The events that would be rerun, and what that does."""
    steps = [step for step in planned if step.action == "send"]
    if not steps:
        return
    yield terminal.table(None, ("!event", "tenant", "type", "state", "!since"), map(_cells, steps[:_LISTED]))
    if len(steps) > _LISTED:
        yield f"These are the first {_LISTED} of {len(steps):,} events. To list all, add --json."
    if completed := sum(not _was_skipped(step.message.row) for step in steps):
        yield (
            f"Your handler has completed {counted(completed, 'event')} before, and would run again in full: counters "
            "are incremented again, and a load starts over from its first item."
        )
    if is_fifo(settings.queue_url):
        yield f"An event that fails again blocks its message group {_until(settings)}."


def warn_of_blocked_groups(report: Report, events: KeptMessages) -> None:
    """Print the FIFO groups that wait for a rerun that has failed, and how to free them."""
    settings = events.settings
    if not is_fifo(settings.queue_url) or not report.failed:
        return
    for row in events.inbox.rows([copy.inbox_key for copy in report.failed]).values():
        if row.state == "FAILED":
            text = (
                f"{row.message_id} now blocks the message group {row.group_id}, including its new messages, "
                f"{_until(settings)}. To free the group, deploy a handler that succeeds, or skip the event:"
            )
            skip = for_consumer(f"inbox skip {shlex.quote(row.key)} --note REASON --go", settings)
            for line in (text, *wrapped_command(skip, indent=2)):
                terminal.echo(line, err=True)


def _until(settings: ConsumerSettings) -> str:
    return "until it succeeds or is skipped" if settings.dlq_url is None else "until it succeeds or is dead-lettered"


def _was_skipped(row: InboxRow | None) -> bool:
    """A rejected message that was skipped has no row of its event."""
    return row is None or was_skipped(row)


def _cells(step: Planned) -> tuple[object, ...]:
    message = step.message
    state = "skipped" if _was_skipped(message.row) else "completed"
    since = None if message.row is None else iso(message.row.updated_at)
    return message.event_id or message.id, message.known_tenant, message.known_type, state, since
