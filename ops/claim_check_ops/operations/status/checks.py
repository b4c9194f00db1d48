"""The health checks behind ``status``, with one function for each kind of finding.

No check reads from AWS or reads the clock. Each check yields a finding if its condition holds. A component is unhealthy
if any of its findings has the severity ``problem``, which is the default. A ``note`` is only informational.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from operator import attrgetter
from typing import Final

from claim_check.aws.webhooks import deliver
from claim_check.errors import WAITING, ErrorCode
from claim_check.inbox import InboxRow, Status
from claim_check.messages.delivery import is_fifo
from claim_check.settings import ConsumerSettings
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check.webhooks.endpoints import FAILURES, Endpoint
from claim_check_ops.operations.events.advice import MAY_BE_MOVED, blocks_its_group, held_group, how_to_finish
from claim_check_ops.operations.status.causes import extrapolated, inbox_causes, outbox_causes
from claim_check_ops.operations.status.facts import (
    MAX_ROWS,
    WINDOW,
    WINDOW_MINUTES,
    Alarm,
    FailedRead,
    FunctionFacts,
    Metrics,
    OutboxFacts,
    QueueFacts,
)
from claim_check_ops.operations.status.model import Finding, RetryNote
from claim_check_ops.shell.suggestions import suggest, suggest_aws
from claim_check_ops.shell.text import counted, first_names, format_duration, iso
lazy from claim_check.outbox.rows import OutboxRow
lazy from claim_check_ops.operations.dlq.announcement import Running
lazy from claim_check_ops.shell.aws import Queue

MAX_LAG_SECONDS: Final = 60
"""The age at which a pending outbox row counts as late. Sending normally takes a second, and a sweep retries misses."""

SWEEP_SECONDS: Final = 60
"""How much longer a delayed event can take, because it waits for the next sweep."""

_POLLING: Final = frozenset({"Creating", "Enabled", "Enabling", "Updating"})
"""The event source mapping states in which Lambda is polling the queue, or soon will be."""

_QUIET_MINUTES: Final = 3
"""A consumer counts as stalled after this many minutes of metrics in which messages wait and none is deleted."""

_WORKER_START_MINUTES: Final = 5
"""The time allowed for a worker service to scale from zero: for the metric, the alarm, and the container's start."""

_COUNT_LAG_SECONDS: Final = 120
"""The time allowed for SQS to include a message in its approximate counts. AWS says this can take a minute or more."""

_LOOP_MESSAGES: Final = 16
_LOOP_SHARE: Final = 0.75
"""A handler counts as looping if it publishes to its own queue for this share of messages, and `_LOOP_MESSAGES`."""

_HANDLER_DID_NOT_RETURN: Final = frozenset({ErrorCode.HANDLER_CRASHED, ErrorCode.DEADLINE_EXCEEDED})


# --- The functions of every component -------------------------------------------------------------------------------


def check_functions(facts: FunctionFacts) -> Iterator[Finding]:
    yield from unknown(facts.failed_reads)
    yield from polling_is_off(facts)
    if facts.metrics is not None:
        for function in facts.names:
            yield from failed_invocations(facts.metrics, function)
            yield from loop_stopped_by_lambda(facts.metrics, function)


def unknown(failed_reads: Iterable[FailedRead]) -> Iterator[Finding]:
    """Report each failed read with the severity ``unknown``, which counts as neither healthy nor unhealthy."""
    for read in failed_reads:
        yield Finding(f"{read.what} unknown: {read.error}", severity="unknown")


def polling_is_off(facts: FunctionFacts) -> Iterator[Finding]:
    if facts.mappings is None or any(mapping.state in _POLLING for mapping in facts.mappings):
        return
    command = None
    if facts.mappings:
        command = suggest_aws("aws lambda update-event-source-mapping --uuid {} --enabled", facts.mappings[0].uuid)
    yield Finding("polling is off: no event source mapping is enabled", command)


def failed_invocations(metrics: Metrics, function: str) -> Iterator[Finding]:
    if errors := sum(metrics.errors[function]):
        what = f"{counted(round(errors), 'invocation')} failed in the last {WINDOW_MINUTES} minutes"
        yield Finding(what, read_log(function))


def loop_stopped_by_lambda(metrics: Metrics, function: str) -> Iterator[Finding]:
    if dropped := sum(metrics.dropped_invocations[function]):
        yield Finding(
            f"the handler triggers itself: Lambda stopped {counted(round(dropped), 'invocation')}", read_log(function)
        )


# --- Consumers and ingests ------------------------------------------------------------------------------------------


def check_queue(facts: QueueFacts) -> Iterator[Finding]:
    yield from check_functions(facts.functions)
    yield from running_redrives(facts.redrives, facts.functions.selector)
    yield from files_do_not_arrive(facts)
    yield from handler_triggers_itself(facts)
    yield from no_worker_polls(facts)
    yield from (Finding(held_group(row), severity="note") for row in facts.skipped)
    yield from stalled(facts)
    most_in_one_state = max(Counter(row.display.state for row in facts.rows).values(), default=0)
    for check in (
        stuck_messages,
        lost_messages,
        handler_hangs,
        blocked_groups,
        retried_messages,
        running_retries,
        paused_loads,
        waiting_handlers,
    ):
        yield from _as_lower_bounds(check(facts), most_in_one_state)
    yield from old_messages(facts)
    yield from backlog(facts)
    yield from dead_lettered_messages(facts)
    yield from archived_dead_letters(facts)
    yield from moved_messages(facts)
    yield from _as_lower_bounds(expired_dead_letters(facts), len(facts.dead_rows))


def _as_lower_bounds(findings: Iterable[Finding], rows_read: int) -> Iterator[Finding]:
    """Yield the findings, rewording their counts as "at least N" if there may be more rows than were read."""
    for finding in findings:
        what = re.sub(r"(?=\d)", "at least ", finding.what, count=1)
        remark = f"(only {MAX_ROWS:,} rows of each state were read)"
        yield replace(finding, what=f"{what} {remark}") if rows_read >= MAX_ROWS else finding


def running_redrives(redrives: Iterable[Running], selector: str) -> Iterator[Finding]:
    for redrive in redrives:
        yield Finding(f"running: {redrive}", suggest("dlq stop", selector=selector), severity="note")


def files_do_not_arrive(facts: QueueFacts) -> Iterator[Finding]:
    """Report faults that stop uploaded files from reaching the queue. A part that can't be read is only a note."""
    for fault in facts.route_faults:
        yield Finding(fault.text, fault.command, severity="problem" if fault.is_certain else "note")
    if any(fault.is_certain for fault in facts.route_faults):
        command = facts.functions.suggest("catch-up")
        yield Finding("uploads are being missed; load them after you repair their route", command, severity="note")


def handler_triggers_itself(facts: QueueFacts) -> Iterator[Finding]:
    """Report an ongoing loop, in which the handler publishes to its own queue for most messages."""
    settings = facts.settings
    if isinstance(settings, ConsumerSettings) and str(settings.handler).startswith(deliver.__module__):
        return  # the webhook handler queues one delivery per endpoint by design
    triggered = sum(facts.metrics.self_triggered)
    threshold = max(_LOOP_MESSAGES, _LOOP_SHARE * sum(facts.metrics.deleted))
    if facts.waiting and triggered >= threshold:
        yield Finding(
            f"the handler triggers itself: it published to its own queue for {triggered:,.0f} messages", _own_log(facts)
        )


def no_worker_polls(facts: QueueFacts) -> Iterator[Finding]:
    """Report that messages are waiting and no worker polls. At first it's a note, because one may be starting."""
    minutes = _minutes_without_worker(facts)
    if not minutes:
        return
    duration = f"{'at least ' if minutes >= WINDOW_MINUTES else ''}{counted(minutes, 'minute')}"
    what = f"no worker has polled for {duration}, and {_messages_are(facts.waiting or 0)} waiting"
    command = revive_worker(facts.log_group, facts.functions.selector)
    if minutes < _WORKER_START_MINUTES:
        yield Finding(f"{what}; one may be starting", command, severity="note")
    else:
        yield Finding(what, command)


def _minutes_without_worker(facts: QueueFacts) -> int:
    return 0 if facts.functions.names else facts.unpolled_minutes


def skip_could_explain(facts: QueueFacts) -> bool:
    return _may_await_skipped_message(facts) and any((*stalled(facts), *old_messages(facts)))


def _may_await_skipped_message(facts: QueueFacts) -> bool:
    is_blocking = isinstance(facts.settings, ConsumerSettings) and not facts.settings.dlq_url
    return is_blocking and not facts.rows and facts.queue is not None and facts.queue.in_flight > 0


def _awaits_skipped_message(facts: QueueFacts) -> bool:
    """Return whether a skipped message, which stays until its next attempt, explains a stalled queue."""
    return bool(facts.skipped) and _may_await_skipped_message(facts)


def stalled(facts: QueueFacts) -> Iterator[Finding]:
    """Report a stalled consumer: messages have waited a while, none was deleted, and no handler holds a lease."""
    if facts.queue is None or facts.functions.metrics is None or _awaits_skipped_message(facts):
        return
    if _minutes_without_worker(facts) and not facts.rows:
        return  # reported by `no_worker_polls`
    due = facts.queue.visible + max(0, facts.queue.in_flight - len(_waiting_rows(facts)))
    batching_seconds = max((mapping.batching_seconds for mapping in facts.functions.mappings or ()), default=0)
    minutes = _QUIET_MINUTES + batching_seconds // 60
    progressing = any(facts.metrics.deleted[-minutes:])
    if due and not progressing and not facts.leased and _have_waited(facts, minutes):
        what = f"{_messages_are(due)} waiting, and none is being completed"
        if _may_await_skipped_message(facts):
            what += f"; if you just skipped one, its group continues within {DEFAULT_BACKOFF.cap / 60:.0f} minutes"
            what += ", unless the handler asked for a longer delay"
        yield Finding(what, _own_log(facts))


def _have_waited(facts: QueueFacts, minutes: int) -> bool:
    """Return whether messages have waited too long to be just new arrivals or recent retries."""
    metrics = facts.metrics
    if any(age >= WINDOW.total_seconds() for age in facts.row_ages):
        return True
    if not facts.rows and metrics.oldest_age and metrics.oldest_age[-1] >= 60 * minutes:
        return True
    depths = metrics.depths
    return len(depths) >= minutes and min(depths[-minutes:]) > len(facts.rows)


def stuck_messages(facts: QueueFacts) -> Iterator[Finding]:
    if stuck := _stuck_rows(facts):
        command = "inbox list --stuck"
        if facts.stuck_after != DEFAULT_STUCK_SECONDS:
            command += f" --stuck-after {facts.stuck_after:.15g}"
        yield Finding(
            f"{_messages_are(len(stuck))} stuck",
            facts.functions.suggest(command),
            causes=inbox_causes(stuck),
            messages=len(stuck),
        )


def _stuck_rows(facts: QueueFacts) -> list[InboxRow]:
    return [row for row in facts.rows if row.is_stuck(facts.now, after_seconds=facts.stuck_after)]


def lost_messages(facts: QueueFacts) -> Iterator[Finding]:
    """Report events that are waiting for a retry, but whose messages are gone from the queue, as after a purge.

    SQS's counts are approximate, so the finding is only a note until the queue's CloudWatch metrics confirm the loss.
    """
    rows = _rows_without_messages(facts, at=facts.now, messages=facts.waiting)
    if not rows:
        return
    is_confirmed = False
    if facts.last_reported is not None:
        reported_at, depth = facts.last_reported
        is_confirmed = bool(_rows_without_messages(facts, at=reported_at, messages=depth))
    left = f"only {counted(facts.waiting, 'message')}" if facts.waiting else "no message"
    what = f"{counted(len(rows), 'unfinished event has', 'unfinished events have')} {left} left in the queue"
    remedies = dict.fromkeys(how_to_finish(row) for row in sorted(rows, key=attrgetter("is_of_file")))
    advice = f". Fix: if it was purged, {'. For a dropped file, '.join(remedies)}"
    yield Finding(
        what + (advice if is_confirmed else ", by SQS's approximate count; check again in a few minutes"),
        facts.functions.suggest("inbox list"),
        severity="problem" if is_confirmed else "note",
        causes=inbox_causes(rows),
        messages=len(rows),
    )


def _rows_without_messages(facts: QueueFacts, *, at: float, messages: float | None) -> list[InboxRow]:
    """Return the idle rows if, at time ``at``, the queue and its DLQ had fewer than half as many messages.

    SQS's counts are approximate, so a smaller gap proves nothing. The DLQ counts because a row stays unfinished when
    SQS moves its message. Stuck rows are left to `stuck_messages`.
    """
    if messages is None or (facts.settings.dlq_url and facts.dead is None):
        return []
    stuck = {row.key for row in _stuck_rows(facts)}
    idle = [row for row in facts.rows if row.key not in stuck and row.is_stuck(at, after_seconds=_COUNT_LAG_SECONDS)]
    return idle if messages + (facts.dead or 0) < len(idle) / 2 else []


def _rows_with_messages(facts: QueueFacts, rows: Iterable[InboxRow]) -> list[InboxRow]:
    lost = {row.key for row in _rows_without_messages(facts, at=facts.now, messages=facts.waiting)}
    return [row for row in rows if row.key not in lost]


def handler_hangs(facts: QueueFacts) -> Iterator[Finding]:
    """Report messages whose lease has expired, or whose last attempt crashed or hit its deadline."""
    if _stuck_rows(facts):
        return  # reported by `stuck_messages`
    if count := sum(_did_not_return(row) or row.is_overdue(facts.now) for row in facts.rows):
        yield Finding(
            f"the handler hangs or crashes on {counted(count, 'message')}", facts.functions.suggest("inbox list")
        )


def _did_not_return(row: InboxRow) -> bool:
    code_predates_redrive = row.redriven and row.status is Status.RUNNING and row.attempts <= 1
    return row.last_error is not None and row.last_error.code in _HANDLER_DID_NOT_RETURN and not code_predates_redrive


def blocked_groups(facts: QueueFacts) -> Iterator[Finding]:
    """Report FIFO groups that a rejected or exhausted message blocks, because there's no dead-letter queue."""
    if blocking := _blocking_rows(facts):
        groups = sorted(row.group_id for row in blocking if row.group_id)
        names = f" ({first_names(groups)})" if groups else ""
        yield Finding(
            f"{counted(len(blocking), 'message group is', 'message groups are')} blocked{names}. "
            "Fix: correct the cause before the queue's retention ends, or the messages are lost",
            facts.functions.suggest("inbox list --state FAILED"),
            causes=inbox_causes(blocking),
            messages=len(blocking),
        )


def _blocking_rows(facts: QueueFacts) -> list[InboxRow]:
    return [row for row in _failed_rows(facts) if blocks_its_group(row, facts.settings)]


def _failed_rows(facts: QueueFacts) -> list[InboxRow]:
    return [row for row in facts.rows if row.status in {Status.FAILED, Status.WAITING}]


def retried_messages(facts: QueueFacts) -> Iterator[Finding]:
    if facts.waiting == 0:
        return  # reported by `lost_messages`, once the count can be trusted
    reported = {row.key for row in _stuck_rows(facts) + _blocking_rows(facts) + _waiting_rows(facts)}
    if retried := [row for row in _rows_with_messages(facts, _failed_rows(facts)) if row.key not in reported]:
        yield RetryNote(
            f"{counted(len(retried), 'message')} failed and will be retried",
            facts.functions.suggest("inbox list --state FAILED"),
            severity="note",
            causes=inbox_causes(retried),
            messages=len(retried),
        )


def running_retries(facts: QueueFacts) -> Iterator[Finding]:
    running = [row for row in facts.rows if row.status is Status.RUNNING and not row.is_overdue(facts.now)]
    if retried := [row for row in running if row.attempts > 1 and row.last_outcome in {None, Status.FAILED}]:
        yield RetryNote(
            f"{_messages_are(len(retried))} being retried now",
            facts.functions.suggest("inbox list --state IN_PROGRESS"),
            severity="note",
            causes=inbox_causes(row.released() for row in retried),
            messages=len(retried),
        )


def waiting_handlers(facts: QueueFacts) -> Iterator[Finding]:
    if waiting := _rows_with_messages(facts, _waiting_rows(facts)):
        yield Finding(
            f"{_messages_are(len(waiting))} waiting at the handler's request",
            facts.functions.suggest("inbox list", reason=WAITING),
            severity="note",
        )


def _waiting_rows(facts: QueueFacts) -> list[InboxRow]:
    blocking = {row.key for row in _blocking_rows(facts)}  # a handler's own error can have the same code
    return [row for row in facts.rows if row.status is Status.WAITING and row.key not in blocking]


def paused_loads(facts: QueueFacts) -> Iterator[Finding]:
    if paused := _rows_with_messages(facts, (row for row in facts.rows if row.status is Status.PAUSED)):
        yield Finding(
            f"{counted(len(paused), 'load is', 'loads are')} paused until the next delivery",
            facts.functions.suggest("inbox list --reason Paused"),
            severity="note",
        )


def old_messages(facts: QueueFacts) -> Iterator[Finding]:
    """Report a message older than ``--stuck-after``. It's only a note if workers are processing every message."""
    if _stuck_rows(facts):
        return  # reported by `stuck_messages`
    age = facts.oldest_seconds or 0
    if not facts.waiting or age <= facts.stuck_after or _awaits_skipped_message(facts):
        return
    command = _own_log(facts)
    if facts.functions.first is None and facts.leased >= facts.waiting:
        yield Finding(f"{counted(facts.waiting, 'long job is', 'long jobs are')} running", command, severity="note")
    else:
        yield Finding(f"{_messages_are(facts.waiting)} waiting, the oldest for {format_duration(age)}", command)


def backlog(facts: QueueFacts) -> Iterator[Finding]:
    """Yield a note on how to raise throughput, if the consumer completes messages but has fallen behind."""
    has_untried_messages = facts.queue is not None and facts.queue.visible > len(_failed_rows(facts))
    if not (has_untried_messages and any(facts.metrics.done[-_QUIET_MINUTES:]) and any(old_messages(facts))):
        return
    if facts.functions.first is None:
        remedies = "run more workers, or give each more threads if the handler is thread-safe"
    elif facts.settings.one_message:
        remedies = "raise max_concurrency, or set batch_size=10 to use threads if the handler is thread-safe"
    elif facts.settings.concurrency == 1:
        remedies = "raise max_concurrency, or set batch_size and concurrent_records to 10 if the handler is thread-safe"
    else:
        remedies = "raise max_concurrency (batches already run on threads)"
    if is_fifo(facts.settings.queue_url):
        remedies += "; each message group is still processed one message at a time"
    yield Finding(f"to clear the backlog faster, {remedies}", severity="note")


def dead_lettered_messages(facts: QueueFacts) -> Iterator[Finding]:
    """Report messages in the dead-letter queue, with their most frequent causes according to the inbox.

    Inbox rows outlive messages that expired or were purged or archived. If there are more rows than messages, only the
    newest rows are used, and the counts are marked as estimates. The counts are also estimates if only some rows were
    read.
    """
    if not facts.dead:
        return
    command = facts.functions.suggest("dlq list")
    rows = sorted((row for row in facts.dead_rows if row.status is not Status.DELETED), key=attrgetter("updated_at"))
    causes = inbox_causes(rows[-facts.dead :], estimated=len(rows) > facts.dead)
    is_sample = len(facts.dead_rows) >= MAX_ROWS
    if is_sample and facts.dead <= len(facts.dead_rows):
        causes = ()  # the oldest rows were read, and they may all be from an earlier incident
    elif is_sample and rows:
        causes = extrapolated(causes, sample=len(rows), total=facts.dead)
    yield Finding(f"dead-lettered messages: {facts.dead}", command, causes=causes, messages=facts.dead)


def archived_dead_letters(facts: QueueFacts) -> Iterator[Finding]:
    if facts.archived:
        at_least = "at least " if facts.archived >= MAX_ROWS else ""
        messages = counted(facts.archived, "dead-lettered message is", "dead-lettered messages are")
        command = facts.functions.suggest("dlq list")
        yield Finding(f"{at_least}{messages} waiting in the archive", command, severity="note")


def moved_messages(facts: QueueFacts) -> Iterator[Finding]:
    """Yield a note if there are idle events, and more dead letters than the consumer has recorded."""
    recorded = sum(row.status is not Status.DELETED for row in facts.dead_rows)
    has_others = len(facts.dead_rows) < MAX_ROWS and (facts.dead or 0) + (facts.archived or 0) > recorded
    if has_others and any(row.is_stuck(facts.now, after_seconds=_COUNT_LAG_SECONDS) for row in facts.rows):
        yield Finding(MAY_BE_MOVED, facts.functions.suggest("dlq list --messages"), severity="note")


def expired_dead_letters(facts: QueueFacts) -> Iterator[Finding]:
    """Yield a note about dead-lettered events whose messages have expired, and aren't in an archive."""
    if facts.dlq is None:
        return
    ages = [facts.now - row.updated_at for row in facts.dead_rows if row.is_dead_letter and row.ttl > facts.now]
    count = sum(age >= facts.dlq.retention_seconds for age in ages) - (facts.archived or 0)
    if count > 0:
        events = counted(count, "dead-lettered event was", "dead-lettered events were")
        fate = "expired or moved to an archive" if facts.archived is None else "expired from the dead-letter queue"
        command = f"find --before {iso(facts.now - facts.dlq.retention_seconds + 1)}"
        yield Finding(f"{events} never processed, and {fate}", facts.functions.suggest(command), severity="note")


def _messages_are(count: int) -> str:
    return counted(count, "message is", "messages are")


# --- Outboxes -------------------------------------------------------------------------------------------------------


def check_outbox(facts: OutboxFacts) -> Iterator[Finding]:
    yield from check_functions(facts.functions)
    yield from _as_lower_bounds(failed_outbox_rows(facts), len(facts.failed_rows))
    yield from _as_lower_bounds(late_outbox_rows(facts), len(facts.pending_rows))
    yield from _as_lower_bounds(retried_outbox_rows(facts), len(facts.pending_rows))


def failed_outbox_rows(facts: OutboxFacts) -> Iterator[Finding]:
    if failed := facts.failed_rows:
        yield Finding(
            f"{counted(len(failed), 'committed message')} cannot be sent",
            facts.functions.suggest("outbox list"),
            causes=outbox_causes(failed),
            messages=len(failed),
        )


def late_outbox_rows(facts: OutboxFacts) -> Iterator[Finding]:
    if late := [row for row in facts.pending_rows if is_left_unsent(row, facts.now)]:
        yield Finding(
            _not_sent(len(late)),
            facts.functions.suggest("outbox list --state PENDING"),
            causes=outbox_causes(late),
            messages=len(late),
        )


def retried_outbox_rows(facts: OutboxFacts) -> Iterator[Finding]:
    if retried := [row for row in facts.pending_rows if row.last_code and not is_left_unsent(row, facts.now)]:
        yield RetryNote(
            f"{counted(len(retried), 'committed message')} could not be sent and will be retried",
            facts.functions.suggest("outbox list --state PENDING"),
            severity="note",
            causes=outbox_causes(retried),
            messages=len(retried),
        )


def _not_sent(count: int) -> str:
    return f"{counted(count, 'committed message has', 'committed messages have')} not been sent"


# --- Webhooks and alarms --------------------------------------------------------------------------------------------


def failing_endpoint(endpoint: Endpoint, selector: str) -> Iterator[Finding]:
    if endpoint.failures >= FAILURES:
        yield Finding(
            f"{endpoint.failures:,} deliveries in a row failed, the last one with {endpoint.last_answer}",
            suggest("webhooks list --failing", selector=selector),
        )


def active_alarms(alarms: Iterable[Alarm]) -> Iterator[Finding]:
    for alarm in alarms:
        yield Finding(f"{alarm.name} is in ALARM", f"follow its description, or read {alarm.runbook}")


# --- What removed components have left behind -----------------------------------------------------------------------


def unread_queue(queue: Queue, metrics: Metrics) -> Iterator[Finding]:
    """Report messages in a queue that no deployment uses, unless some other program is deleting them."""
    if queue.total and not any(metrics.deleted):
        what = f"{_messages_are(queue.total)} waiting, and no deployed consumer reads this queue"
        yield Finding(what, receive_from(queue.url))


def is_left_unsent(row: OutboxRow, now: float) -> bool:
    if row.state == "SCHEDULED":
        return now - row.due_at > SWEEP_SECONDS + MAX_LAG_SECONDS
    return row.state != "PENDING" or now - row.staged_at > MAX_LAG_SECONDS


def removed_destination(unsent: int) -> Iterator[Finding]:
    """Report unsent rows when no deployed outbox has their destination."""
    yield Finding(f"{_not_sent(unsent)}, because no deployed outbox has this destination. Fix: add it again")


def renamed_consumer(deployed_names: Iterable[str]) -> Iterator[Finding]:
    """Yield a note about the rows of a consumer that was renamed, or of a worker that ``status`` can't find."""
    yield Finding(
        f"has rows in the inbox of {', '.join(sorted(deployed_names))}, but no function. If it was renamed, duplicates "
        "and redriven messages of its completed events are processed again",
        severity="note",
    )


# --- The commands that findings suggest ------------------------------------------------------------------------------


def read_log(function: str | None, selector: str = "") -> str:
    """Return a command that prints a Lambda function's logs. For a worker, which has none, it lists the inbox."""
    if function is None:
        return suggest("inbox list", selector=selector)
    return suggest_aws(  # the log group's name may be too long to print, so the command looks it up
        'aws logs tail "$(aws lambda get-function-configuration --function-name {} '
        '--query LoggingConfig.LogGroup --output text)" --since 1h',
        function,
    )


def revive_worker(log_group: str | None, selector: str) -> str:
    """Return a command that prints a stopped worker's logs or, if it has no log group, starts a worker."""
    if log_group:
        return suggest_aws("aws logs tail {} --since 1h", log_group)
    return suggest("worker --handler MODULE:FUNCTION", selector=selector)


def receive_from(url: str) -> str:
    return suggest_aws(
        "aws sqs receive-message --queue-url {} --visibility-timeout 60 --message-attribute-names deadLettered", url
    )


def _own_log(facts: QueueFacts) -> str:
    return read_log(facts.functions.first, facts.functions.selector)
