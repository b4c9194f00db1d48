"""The output of ``claim-check inbox rerun``: its preview, and warnings about unsent and failed events."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from claim_check.inbox.kept_messages import has_message, why_not_kept
from claim_check.inbox.rows import is_dead_letter, was_skipped
from claim_check.messages.delivery import is_fifo
from claim_check_ops.operations.dlq.order import OVERTAKES_DEAD_LETTERS
from claim_check_ops.operations.events.loads import what_stays
from claim_check_ops.operations.events.lookup import tenant_of
from claim_check_ops.operations.events.republishing import how_to_finish, how_to_republish
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted, iso, wrapped_command

if TYPE_CHECKING:
    from rich.table import Table

    from claim_check.inbox import InboxRow
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.dlq.planner import Planned
    from claim_check_ops.operations.dlq.report import Report, Stayed
    from claim_check_ops.operations.inbox.rerun import KeptMessages

_LISTED: Final = 20
_GET_A_COPY: Final = (
    "if the message is still queued, wait for its next attempt, which saves a copy. "
    "If it is in the DLQ, first run `claim-check dlq export`, because a redrive deletes a message that is too large to "
    "copy, and then redrive it to save a copy. Then try again. If the message is gone, "
)


def name_events(heading: str, events: Sequence[tuple[InboxRow, str]]) -> list[dict[str, str | None]]:
    """Print a line for each event with its reason, and return the same information for the JSON output."""
    if events:
        terminal.echo(f"{counted(len(events), 'event')} {heading}", err=True)
    for row, reason in events:
        terminal.echo(f"{row.message_id or row.key} of tenant {tenant_of(row)}: {reason}", err=True)
    return [{"messageId": row.message_id, "tenantId": tenant_of(row), "reason": reason} for row, reason in events]


def name_not_kept(rows: Sequence[InboxRow], events: KeptMessages) -> list[dict[str, str | None]]:
    """Print the events that can't be rerun because the inbox didn't store their SQS messages.

    The output says how to process the events another way, such as by publishing them again. Returns the same events for
    the JSON output.
    """
    lost = [row for row in rows if not has_message(row)]
    unfinished = [row for row in lost if events.is_former or is_dead_letter(row)]
    completed = [row for row in lost if not (events.is_former or is_dead_letter(row))]
    by_advice: dict[tuple[str, str], list[InboxRow]] = defaultdict(list)
    for row in completed:
        awaits_copy = was_skipped(row) and row.message is None and events.settings.keep_messages
        first_try = _GET_A_COPY if awaits_copy and events.settings.dlq_url else ""
        by_advice["processed again", first_try + how_to_republish(row)].append(row)
    redrive = "" if events.is_former else "redrive it or, if it has expired, "
    for row in unfinished:
        by_advice["sent", redrive + how_to_finish(row)].append(row)
    named = []
    for (verb, fix), some in by_advice.items():
        heading = f"cannot be {verb}, because the inbox has not kept the message. Fix: {fix}"
        named += name_events(heading, [(row, why_not_kept(row)) for row in some])
    if warning := what_stays(completed, replaceable=False):
        terminal.echo(warning, err=True)
    if events.is_former:
        warn_of_gaps(rows, lost, events.settings)
    return named


def name_unsent(staying: Sequence[Planned | Stayed], events: KeptMessages) -> None:
    """Print the events that ``inbox rerun --from`` can't send, and warn if their FIFO groups lose their order.

    ``--from`` resends events from the old inbox after a database was restored from a backup. Other commands read only
    the restored inbox, so they wouldn't show that these events are missing.
    """
    if events.is_former:
        unsent = [(events.row_with(entry.message), entry.text) for entry in staying]
        name_events("cannot be sent:", unsent)
        warn_of_gaps(events.rows, [row for row, _ in unsent], events.settings)


def name_unfinished(report: Report, events: KeptMessages) -> bool:
    """Print the events that were sent after a restore and aren't completed. Return whether there are any."""
    rows = {row.key: row for row in events.rows}
    states = {"open": "it may still be waiting or running"}
    unfinished = [
        (rows[copy.inbox_key], states.get(copy.outcome, copy.outcome_text))
        for copy in report.moved
        if copy.outcome != "completed" and copy.inbox_key in rows
    ]
    name_events("sent, but not completed. Fix: check the consumer's status, and run this command again", unfinished)
    return any(copy.outcome != "completed" for copy in report.moved)


def warn_of_gaps(rows: Sequence[InboxRow], unsent: Sequence[InboxRow], settings: ConsumerSettings) -> None:
    """Warn if an event is sent while an earlier event of the same FIFO group stays unsent.

    ``rows`` must be in sending order.
    """
    if not is_fifo(settings.queue_url):
        return
    keys = {row.key for row in unsent}
    last_sent = {row.group_id: index for index, row in enumerate(rows) if row.key not in keys}
    for index, gap in enumerate(rows):
        if gap.key in keys and index < last_sent.pop(gap.group_id, 0):  # one warning for each group
            terminal.echo(
                f"Warning: Later events of the FIFO group {gap.group_id} overtake {gap.message_id}. To keep the order, "
                f"first add --before {datetime.fromtimestamp(gap.updated_at, UTC).isoformat()}, then publish that "
                "event again, and then preview the rest. If there are several such times, start with the earliest.",
                err=True,
            )


def preview(planned: Sequence[Planned], events: KeptMessages) -> Iterator[Table | str]:
    """Yield a table of the events that would be rerun, followed by the consequences."""
    steps = [step for step in planned if step.action == "send"]
    if not steps:
        return
    settings = events.settings
    cells = [_cells(step, events) for step in steps[:_LISTED]]
    yield terminal.table(None, ("!event", "tenant", "type", "state", "!since"), cells)
    if len(steps) > _LISTED:
        yield f"These are the first {_LISTED} of {len(steps):,} events. To list all, add --json."
    if completed := sum(_state(step, events) == "completed" for step in steps):
        yield (
            f"Your handler has completed {counted(completed, 'event')} before, and would run again in full: counters "
            "are incremented again, and a load starts over from its first item."
        )
    if not events.is_former:  # a restore names the events that have been overtaken
        yield (
            "A rerun comes after newer events, even on a FIFO queue, and can overwrite what they have written. Unless "
            "your handler compares versions, leave out any event that a newer one has superseded."
        )
    if is_fifo(settings.queue_url):
        if settings.dlq_url is not None:
            yield OVERTAKES_DEAD_LETTERS
        yield f"An event that fails again blocks its message group {_until(settings)}."


def warn_of_blocked_groups(report: Report, events: KeptMessages) -> None:
    """Print the FIFO groups that a failed rerun now blocks, and how to unblock them."""
    settings = events.settings
    if not is_fifo(settings.queue_url) or not report.failed:
        return
    for row in events.inbox.rows([copy.inbox_key for copy in report.failed]).values():
        if row.state == "FAILED":
            text = (
                f"{row.message_id} now blocks the message group {row.group_id}, including its new messages, "
                f"{_until(settings)}. To free the group, deploy a handler that succeeds, or skip the event:"
            )
            skip = suggest("inbox skip", row.key, note="REASON", go=True, consumer=settings.service)
            for line in (text, *wrapped_command(skip, indent=2)):
                terminal.echo(line, err=True)


def _until(settings: ConsumerSettings) -> str:
    return "until it succeeds or is skipped" if settings.dlq_url is None else "until it succeeds or is dead-lettered"


def _state(step: Planned, events: KeptMessages) -> str:
    row = events.row_with(step.message)
    if is_dead_letter(row):
        return "dead-lettered"
    if events.is_former:
        return "missing"
    return "skipped" if was_skipped(row) else "completed"


def _cells(step: Planned, events: KeptMessages) -> tuple[object, ...]:
    message = step.message
    since = iso(events.row_with(message).updated_at)
    return message.event_id or message.id, message.known_tenant, message.known_type, _state(step, events), since
