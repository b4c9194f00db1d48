"""Summarizes a listing, a preview, and a redrive's report in words, for both the CLI and the console."""

from collections.abc import Iterable, Iterator, Mapping
from functools import reduce
from typing import Final, NamedTuple

from claim_check.errors import ErrorCode
from claim_check.spec.limits import DAY_SECONDS
from claim_check_ops.operations.dlq.groups import Group
from claim_check_ops.operations.dlq.planner import Planned
from claim_check_ops.operations.dlq.queue import AT_LIMIT
from claim_check_ops.operations.dlq.redrive import Estimate
from claim_check_ops.operations.dlq.remedies import remedy_for
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.views import NAMES_SHOWN, WHY_UNSEEN, Verb, other_queues_left_out
from claim_check_ops.operations.dlq.wording import ALREADY_COMPLETED, LOAD_GIVEN_UP, NEWER_UPLOAD, REPLACED, ROW_EXPIRED
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.redaction import without_values
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import common_text, counted, first_names, format_duration, format_size

REDRIVE_NEEDS_A_CHANGE: Final = "A redrive sends the same file, so it helps only after the handler has changed."
PARTICIPLES: Final = {"redrive": "redriven", "rerun": "rerun"}


# --- A listing --------------------------------------------------------------------------------------------------------


def why_it_stays(step: Planned) -> str:
    if step.needs_setting:
        return f"A setting must change first: {step.text}."
    return f"{'A redrive holds it back' if step.must_be_named else 'It cannot be redriven'}: {step.text}."


def what_to_do(step: Planned) -> str | None:
    """Return the advice that follows `why_it_stays`, unless that has its own."""
    remedy = None if step.needs_setting else remedy_for(step)
    return remedy.sentence if remedy else None


def group_facts(group: Group) -> Iterator[str]:
    names = ", ".join(group.tenant_ids) + (", …" if group.tenants > NAMES_SHOWN else "")
    times = " to ".join(dict.fromkeys((group.first_at, group.last_at)))
    yield times if names == "-" else f"{times}, {counted(group.tenants, 'tenant')} ({names})"
    if group.committed_items and group.messages == 1:
        items = counted(group.committed_items, "item is", "items are")
        yield f"Partly loaded: {items} committed. {group.load_advice}".strip()
    elif group.partly_loaded:
        events = counted(group.partly_loaded, "event is", "events are")
        details = "see below" if group.loads else "--messages lists all"
        yield f"{events} partly loaded, with items committed; {details}. {group.load_advice}".strip()
    yield from redrive_outlook(group)


def redrive_outlook(group: Group) -> Iterator[str]:
    """Say whether a group can be redriven, until when, and what's in the way."""
    yield from group.other_uploads
    if group.reason == ErrorCode.CONFLICT and not (group.error or group.other_uploads):
        yield "An earlier event has the same ID or idempotency key, but different content."
    why = f" ({', '.join(group.why)})" if group.why else ""
    if group.is_obsolete:
        yield f"A redrive sends nothing, and deletes the obsolete messages{why}."
        return
    if any(remedy.is_setting for remedy in group.remedies):
        why = f" with the consumer's current settings{why}"
    days = group.redrive_left_days
    is_too_late = group.can_be_sent_back == "no" and ErrorCode.MISSING_PAYLOAD in group.why
    expiry = ""
    if days is not None and days > 0 and not is_too_late:
        expiry = f" Retention ends in {format_duration(days * DAY_SECONDS)}."
    rest = f" The preview checks the other {group.unchecked:,}." if group.unchecked else ""
    yield f"{_verdict(group)}{why}.{rest}{expiry}"
    yield from (remedy.sentence for remedy in group.remedies)


def _verdict(group: Group) -> str:
    obstacles = set(group.why) - {ALREADY_COMPLETED, REPLACED}
    is_held_back = obstacles <= {NEWER_UPLOAD, LOAD_GIVEN_UP, ROW_EXPIRED}  # the operator can name these
    if group.unchecked:
        lead = f"Of the {group.checked} that were checked"
        if not group.staying:
            may_be_obsolete = group.why or group.other_uploads
            return f"{lead}, {'a redrive would leave none behind' if may_be_obsolete else 'all can be redriven'}"
        return f"{lead}, {group.staying} {'would be held back' if is_held_back else 'cannot be redriven'}"
    if group.can_be_sent_back == "no":
        return "Held back" if is_held_back else "Cannot be redriven"
    has_obsolete = obstacles != set(group.why)  # the JSON says "yes", because a redrive leaves none behind
    return "Some can be redriven" if has_obsolete or group.can_be_sent_back == "some" else "Can be redriven"


# --- A preview, and a report ------------------------------------------------------------------------------------------


def estimate_in_words(estimate: Estimate, verb: Verb = "redrive") -> str:
    limits = [] if estimate.rate is None else [f"{estimate.rate:.15g} per second"]
    if estimate.bytes_per_second is not None:
        limits.append(f"{format_size(int(estimate.bytes_per_second))}/s")
    messages = f"{counted(estimate.messages, 'message')} ({format_size(estimate.payload_bytes)} of payload)"
    sentence = f"{messages} would be {PARTICIPLES[verb]}."
    if estimate.seconds < 1:
        return sentence
    return f"{sentence} At {' and '.join(limits)}, that takes at least {format_duration(estimate.seconds)}."


class Cause(NamedTuple):
    """Messages that aren't sent for one reason. ``text`` has "…" where their explanations differ."""

    code: str
    text: str
    messages: list[DeadLetteredMessage]


def by_cause(unsent: Iterable[Planned]) -> list[Cause]:
    groups: dict[tuple[str, str], list[Planned]] = {}
    for entry in unsent:
        groups.setdefault((entry.code, without_values(entry.text)), []).append(entry)
    causes = [
        Cause(code, reduce(common_text, (one.text for one in entries)), [one.message for one in entries])
        for (code, _), entries in groups.items()
    ]
    return sorted(causes, key=lambda cause: -len(cause.messages))


def report_lines(report: Report, verb: Verb = "redrive") -> list[str]:
    names = [copy.message_id or copy.sqs_message_id for copy in report.failed]
    failed = [f"Failed again: {first_names(names)}{'' if names[NAMES_SHOWN:] else '.'}"] if names else []
    return [*outcome_lines(report, verb), *failed, *attention_lines(report, verb)]


def outcome_lines(report: Report, verb: Verb = "redrive") -> list[str]:
    took = f" in {format_duration(report.seconds)}" if report.seconds >= 1 else ""
    sent = f"{counted(len(report.moved), 'message')} ({format_size(report.payload_bytes)} of payload){took}"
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
