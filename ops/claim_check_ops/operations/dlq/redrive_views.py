"""Formats the plan and the report of a redrive or a rerun."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import compress
from typing import TYPE_CHECKING, Final

from rich.filesize import decimal

from claim_check_ops.operations.dlq.queue import AT_LIMIT
from claim_check_ops.operations.dlq.views import (
    NAMES_SHOWN,
    WHY_UNSEEN,
    Document,
    Verb,
    other_queues_left_out,
)
from claim_check_ops.operations.events.dead_letters import without_values
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted, format_duration

if TYPE_CHECKING:
    from rich.table import Table

    from claim_check_ops.operations.dlq.pace import Limit
    from claim_check_ops.operations.dlq.planner import Planned
    from claim_check_ops.operations.dlq.report import Report, Stayed

_PARTICIPLES: Final = {"redrive": "redriven", "rerun": "rerun"}


def plan(planned: Sequence[Planned], limit: Limit) -> Document:
    """Return a redrive's plan as a JSON document."""
    sizes = [step.message.payload_bytes for step in planned if step.action == "send"]
    return {
        "messages": len(sizes),
        "payloadBytes": sum(sizes),
        "seconds": round(limit.seconds(messages=len(sizes), payload_bytes=sum(sizes)), 3),
        "rate": None if limit.rate == float("inf") else limit.rate,
        "maxBytesPerSecond": limit.bytes_per_second,
        "plan": [
            {
                "sqsMessageId": step.message.id,
                "messageId": step.message.event_id,
                "reason": step.message.reason,
                "action": step.action,
                "why": step.code or None,
                "text": step.text or None,
                "queue": None if step.destination is None else step.destination.name,
                "payloadBytes": step.message.payload_bytes,
            }
            for step in planned
        ],
    }


def plan_table(document: Document, verb: Verb = "redrive") -> Table:
    """Return a table that counts messages by action, queue, and cause, with the first explanation for each row."""
    groups: dict[tuple[str, str | None, str | None, str], list[Document]] = {}
    actions = {"send": verb, "stay": "leave", "done": "delete"}
    for step in document["plan"]:
        queue = step["queue"] if step["action"] == "send" else None
        key = actions[step["action"]], step["why"], queue, without_values(step["text"] or "")
        groups.setdefault(key, []).append(step)
    rows = [
        (action, why, queue, len(steps), decimal(sum(step["payloadBytes"] for step in steps)), steps[0]["text"])
        for (action, why, queue, _), steps in sorted(groups.items(), key=lambda item: -len(item[1]))
    ]
    headings = "action", "why", "queue", ">messages", ">payload", "explanation"
    is_used = [not rows or any(row[column] for row in rows) for column in range(len(headings))]
    return terminal.table("Plan", compress(headings, is_used), (compress(row, is_used) for row in rows))


def dry_run(document: Document, verb: Verb = "redrive") -> str:
    """Return a dry run's closing line, which says what would happen and how to start it."""
    completed = sum(step["action"] == "done" for step in document["plan"])
    if document["messages"]:
        return f"Nothing was sent. {estimate(document, verb)} To start, add --go."
    if completed:
        return f"There is nothing to send. To delete {counted(completed, 'obsolete message')}, add --go."
    return "There is nothing to send."


def estimate(document: Document, verb: Verb = "redrive") -> str:
    """Describe how much a redrive would send, and the minimum time that it would take."""
    limits = [] if document["rate"] is None else [f"{document['rate']:.15g} per second"]
    if document["maxBytesPerSecond"] is not None:
        limits.append(f"{decimal(int(document['maxBytesPerSecond']))}/s")
    messages = f"{counted(document['messages'], 'message')} ({decimal(document['payloadBytes'])} of payload)"
    sentence = f"{messages} would be {_PARTICIPLES[verb]}."
    if document["seconds"] < 1:
        return sentence
    return f"{sentence} At {' and '.join(limits)}, that takes at least {format_duration(document['seconds'])}."


def by_cause(stayed: Sequence[Stayed]) -> list[list[Stayed]]:
    """Group the messages that weren't sent by their code and explanation, largest group first."""
    groups: dict[tuple[str, str], list[Stayed]] = {}
    for entry in stayed:
        groups.setdefault((entry.code, without_values(entry.text)), []).append(entry)
    return sorted(groups.values(), key=len, reverse=True)


def stayed_table(stayed: Sequence[Stayed], verb: Verb = "redrive") -> Table:
    """Return a table of the messages that weren't sent, with a row for each cause."""
    rows = (
        (entries[0].code, len(entries), entries[0].text, ", ".join(entry.message.id for entry in entries[:3]))
        for entries in by_cause(stayed)
    )
    return terminal.table(f"Not {_PARTICIPLES[verb]}", ("why", ">messages", "explanation", "first IDs"), rows)


def report_lines(report: Report, verb: Verb = "redrive") -> list[str]:
    """Describe the results of a redrive in sentences."""
    names = [copy.message_id or copy.sqs_message_id for copy in report.failed]
    failed = [f"Failed again: {', '.join(names[:NAMES_SHOWN])}{', …' if names[NAMES_SHOWN:] else '.'}"] if names else []
    return [*outcome_lines(report, verb), *failed, *attention_lines(report, verb)]


def outcome_lines(report: Report, verb: Verb = "redrive") -> list[str]:
    """Describe what a redrive has done."""
    took = f" in {format_duration(report.seconds)}" if report.seconds >= 1 else ""
    sent = f"{counted(len(report.moved), 'message')} ({decimal(report.payload_bytes)} of payload){took}"
    lines = [f"{verb.capitalize()} {report.run} sent {sent if report.moved else 'no messages'}."]
    if outcomes := report.outcomes():
        names = {"open": "not known yet"}
        counts = ", ".join(f"{number:,} {names.get(name, name)}" for name, number in outcomes.items())
        lines.append(f"Outcome: {counts}.")
    facts = {
        f"saved in the inbox, so that `{suggest('inbox rerun')}` can process what was skipped": report.saved,
        "deleted because the work is already completed": len(report.completed),
        "read but not selected": report.not_selected.total(),
    }
    return lines + _counted_facts(facts)


def attention_lines(report: Report, verb: Verb = "redrive") -> list[str]:
    """Describe what a redrive has left undone, and what the operator should check."""
    unhandled = "not found. Another operator may be reading the queue, or may have redriven or deleted messages"
    facts = {
        f"previewed but {'left in the dead-letter queue' if report.stopped else unhandled}": len(report.unhandled),
        "sent but not deleted; run the command again to finish": len(report.not_deleted),
        "left hidden until the visibility timeout ends": len(report.hidden),
    }
    lines = [*_counted_facts(facts), *_reordered_groups(report)]
    if report.unseen:
        why = AT_LIMIT if report.at_limit else f"{WHY_UNSEEN}. Run the command again"
        lines.append(f"About {report.unseen:,} more could not be received: {why}.")
    lines += other_queues_left_out(report.other_queues, verb)
    if report.stopped is not None:
        lines.append(f"Stopped: {report.stopped}.")
    return lines


def _counted_facts(facts: Mapping[str, int]) -> list[str]:
    return [f"{counted(number, 'message was', 'messages were')} {text}." for text, number in facts.items() if number]


def _reordered_groups(report: Report) -> Iterator[str]:
    if ahead := set(report.out_of_order()):
        groups = sorted({place.group or "-" for place in report.places if place.id in ahead})
        yield (
            f"Warning: {counted(len(ahead), 'message')} may be out of order, because an earlier event failed again, "
            f"was sent later, or was not sent. Check {counted(len(groups), 'FIFO group')}: {', '.join(groups)}."
        )
