"""The plan, the progress, and the report of ``dlq redrive`` and ``inbox rerun``, which differ only in their verb."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import reduce
from itertools import compress
from typing import Final

import typer
lazy from rich.table import Table

from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import Planned
from claim_check_ops.operations.dlq.queue import AT_LIMIT
from claim_check_ops.operations.dlq.redrive import Estimate, Preview
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.sending import OnProgress
from claim_check_ops.operations.dlq.summaries import PARTICIPLES, by_cause, estimate_in_words, report_lines
from claim_check_ops.operations.dlq.views import Verb
from claim_check_ops.operations.events.redaction import without_values
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import offer
from claim_check_ops.shell.text import common_text, counted, first_names, format_size

_CAUSES_OFFERED: Final = 5


def plan_table(planned: Sequence[Planned], verb: Verb = "redrive") -> Table:
    """Build a table with one row for the messages that are treated alike for the same reason, largest first."""
    groups: dict[tuple[str, str, str | None, str], list[Planned]] = {}
    actions = {"send": verb, "stay": "leave", "done": "delete"}
    for step in planned:
        queue = step.destination.name if step.destination and step.action == "send" else None
        groups.setdefault((actions[step.action], step.code, queue, without_values(step.text)), []).append(step)
    rows = []
    for (action, why, queue, _), steps in sorted(groups.items(), key=lambda item: -len(item[1])):
        size = format_size(sum(step.message.payload_bytes for step in steps))
        text = reduce(common_text, (step.text for step in steps))
        fifo_groups = first_names(sorted({step.message.fifo_group for step in steps if step.message.fifo_group}))
        rows.append((action, why, queue, fifo_groups, len(steps), size, text))
    headings = "action", "why", "queue", "groups", ">messages", ">payload", "explanation"
    is_used = [not rows or any(row[column] for row in rows) for column in range(len(headings))]
    return terminal.table("Plan", compress(headings, is_used), (compress(row, is_used) for row in rows))


def leads_to_staying(preview: Preview) -> Iterator[str]:
    """Say how to reach the dead letters that a plan's table only counts."""
    causes = by_cause(preview.with_action("stay"))
    for code, _, messages in causes[:_CAUSES_OFFERED]:
        purpose = f"To see {'the message' if len(messages) == 1 else 'one of those'} left as {code}:"
        yield from offer(purpose, suggest("dlq show", messages[0].id))
    if sum(len(cause.messages) for cause in causes) > min(len(causes), _CAUSES_OFFERED):
        yield "To list every message that is left, with its reason, add --json."


def how_to_start(preview: Preview, limit: Limit, verb: Verb = "redrive") -> str:
    estimate = Estimate.of(preview.steps, limit)
    if estimate.messages:
        return f"Nothing was sent. {estimate_in_words(estimate, verb)} To start, add --go."
    if completed := len(preview.with_action("done")):
        return f"There is nothing to send. To delete {counted(completed, 'obsolete message')}, add --go."
    return "There is nothing to send."


def show_report(report: Report, *, as_json: bool, verb: Verb = "redrive", **notes: object) -> None:
    """Print the report, with the ``notes`` as more keys of its JSON. Exit unless everything succeeded."""
    stayed = [_stayed_table(report.stayed, verb)] if report.stayed else []
    lines = report_lines(report, verb)
    advice = "To continue, run the same command again."
    if report.canary_lost_place:
        advice = "Run the same command again only once the canary is completed, or its group loses its order."
    interruption = ""
    if report.interrupted:
        interruption = f"The {verb} was interrupted. {advice}"
    elif report.stopped is not None or report.canary_lost_place:
        lines.append(advice)
    terminal.show(
        lambda: {"dryRun": False, **notes, **report.document()},
        *stayed,
        *lines,
        as_json=as_json,
        interruption=interruption,
    )
    if as_json and report.at_limit:
        terminal.warn(f"{AT_LIMIT}.")
    if report.interrupted:
        raise typer.Exit(terminal.INTERRUPTED)
    if report.unmatched_ids or not report.succeeded:
        raise typer.Exit(terminal.FAILED)


def _stayed_table(stayed: Sequence[Planned], verb: Verb) -> Table:
    rows = (
        (code, len(messages), text, ", ".join(message.id for message in messages[:3]))
        for code, text, messages in by_cause(stayed)
    )
    return terminal.table(f"Not {PARTICIPLES[verb]}", ("why", ">messages", "explanation", "first IDs"), rows)


@contextmanager
def sending_progress(total: int) -> Iterator[OnProgress]:
    with terminal.progress() as show:
        sent = 0

        def update(step: str, messages: int, _: int) -> None:
            nonlocal sent
            sent += messages
            count = f"Sent {sent:,} of about {counted(max(sent, total), 'message')}"
            show(count if step == "sent" else f"{count} ({step})")

        yield update
