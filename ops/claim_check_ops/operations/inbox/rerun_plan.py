"""Selects the events of ``inbox rerun``, previews or sends them as a redrive does, and names those left undone."""

import json
import secrets
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from claim_check.aws.session import shared
from claim_check.errors import InvalidSetting, ReadRefused
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import is_fifo
from claim_check.settings import ConsumerSettings, OutboxSettings, WebhookSettings
from claim_check.spec.tables import inbox_key
from claim_check.webhooks import delivery_id
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_ops.discovery.components import Consumer, Webhooks
from claim_check_ops.operations.dlq.order import with_waiting_groups
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import Planned
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Observer
from claim_check_ops.operations.dlq.redrive import Preview, Progress
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.sending import Redrive, RedriveOptions
from claim_check_ops.operations.dlq.views import Document
from claim_check_ops.operations.dlq.wording import Order
from claim_check_ops.operations.events.advice import how_to_finish, how_to_republish, what_stays
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.inbox.rerun import CompletedEvents, KeptMessages, RerunPlanner, warn_of
from claim_check_ops.operations.inbox.restore.recovery import (
    FormerMessages,
    RecoveryPlanner,
    find_missing,
    restore_records,
    warn_of_risks,
)
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted

_GET_A_COPY: Final = (
    "if the message is still queued, wait for its next attempt, which saves a copy. "
    "If it is in the DLQ, first run `claim-check dlq export`, because a redrive deletes a message that is too large to "
    "copy, and then redrive it to save a copy. Then try again. If the message is gone, "
)


@dataclass(frozen=True)
class RerunPlan:
    """A redrive from inbox rows, which isn't announced, as it holds no dead letter. ``notes`` has what is left out."""

    source: KeptMessages
    planner: RerunPlanner
    limit: Limit
    notes: Document
    leaves_work_undone: bool

    def preview(self) -> Preview:
        steps = self.planner.plan(self.source.messages())
        preview = Preview(steps=with_waiting_groups(steps, fifo=self.planner.queue.fifo))
        _name_unsent(preview.with_action("stay"), self.source)
        return preview

    def run(self, progress: Progress) -> Report:
        source = self.source
        options = RedriveOptions(selection=Selection(), limit=self.limit)
        with progress(len(source.rows)) as on_progress:
            redrive = Redrive(source.dlq, self.planner, options, run=secrets.token_hex(6), on_progress=on_progress)
            report = redrive.run_from(source)
        _name_unsent(report.stayed, source)
        is_unfinished = isinstance(source, FormerMessages) and _name_unfinished(report, source)
        report.leaves_work_undone = self.leaves_work_undone or is_unfinished
        return report


def plan_rerun(
    consumer: Consumer, wanted: CompletedEvents, limit: Limit, observer: Observer, *, former: str | None, dry_run: bool
) -> RerunPlan:
    """Find the events in the live inbox or in a ``former`` one, whose records it copies unless it's a dry run."""
    settings = consumer.settings
    dlq = replace(DeadLetterQueue.of(settings, url=settings.dlq_url or settings.queue_url), observer=observer)
    is_named = bool(wanted.selection.ids)
    notes = {}
    if former is None:
        rows, unknown = _find_in_live_inbox(wanted, dlq)
        leaves_work_undone = wanted.before is None and not rows
        if is_named and (webhooks := Webhooks.among([consumer.function])):
            leaves_work_undone |= _name_delivered(rows, dlq, webhooks[0].settings)
    else:
        missing = find_missing(former, wanted, dlq)
        rows, unknown = missing.rows, missing.unknown_ids
        notes["leftOut"] = warn_of(observer, "left out:", missing.left_out)
        stages_events = OutboxSettings.variable("table") in consumer.function.variables
        leaves_work_undone = warn_of_risks(missing, dlq, stages_events=stages_events)
        leaves_work_undone |= not restore_records(missing.records, dlq, dry_run=dry_run)
        leaves_work_undone |= missing.risks_loss_or_repeat or (is_named and bool(missing.left_out))
    for name in unknown:
        observer.warn(f"--id {name}: no such event is selected. Fix: check its ID, tenant, and type")
    notes["notKept"] = _name_not_kept(rows, dlq, is_former=former is not None)
    leaves_work_undone |= bool(notes["notKept"] or unknown)
    readable = [row for row in rows if row.kept_message.is_readable]
    source = KeptMessages(dlq, readable) if former is None else FormerMessages(dlq, readable, missing.replaced)
    planner = RerunPlanner(source) if former is None else RecoveryPlanner(source)
    return RerunPlan(source, planner, limit, notes, leaves_work_undone)


def _find_in_live_inbox(wanted: CompletedEvents, dlq: DeadLetterQueue) -> tuple[list[InboxRow], list[str]]:
    if wanted.before is not None and wanted.before > dlq.runtime.now():
        raise InvalidSetting(
            "--before: is in the future, so the next call would select the same events again. "
            "Fix: pass the time when the corrected handler was deployed; without an offset it is in UTC"
        )
    rows, unknown, passed_over = wanted.find(dlq.inbox)
    for name, reason in passed_over.items():
        dlq.observer.warn(f"--id {name}: {reason}")
    return rows, unknown


def _name_not_kept(rows: Sequence[InboxRow], dlq: DeadLetterQueue, *, is_former: bool) -> list[dict[str, str | None]]:
    lost = [row for row in rows if not row.kept_message.is_readable]
    unfinished = [row for row in lost if is_former or row.is_dead_letter]
    completed = [row for row in lost if not (is_former or row.is_dead_letter)]
    by_advice: dict[tuple[str, str], list[InboxRow]] = defaultdict(list)
    for row in completed:
        awaits_copy = row.was_skipped and row.kept_message.is_missing and dlq.settings.keep_messages
        first_try = _GET_A_COPY if awaits_copy and dlq.settings.dlq_url else ""
        by_advice["processed again", first_try + how_to_republish(row)].append(row)
    redrive = "" if is_former else "redrive it or, if it has expired, "
    for row in unfinished:
        by_advice["sent", redrive + how_to_finish(row)].append(row)
    named = []
    for (verb, fix), some in by_advice.items():
        heading = f"cannot be {verb}, because the inbox has not kept the message. Fix: {fix}"
        named += warn_of(dlq.observer, heading, [(row, row.kept_message.why_unreadable) for row in some])
    if warning := what_stays(completed, replaceable=False):
        dlq.observer.warn(warning)
    if is_former:
        _warn_of_gaps(rows, lost, dlq)
    return named


def _name_unsent(staying: Sequence[Planned], source: KeptMessages) -> None:
    """Name the events that ``--from`` can't send. Other commands read only the live inbox, so none would show them."""
    if isinstance(source, FormerMessages):
        unsent = [(source.row_with(entry.message), entry.text) for entry in staying]
        warn_of(source.dlq.observer, "cannot be sent:", unsent)
        _warn_of_gaps(source.rows, [row for row, _ in unsent], source.dlq)


def _name_unfinished(report: Report, source: KeptMessages) -> bool:
    """Name the events that were sent after a restore and aren't completed. Return whether there are any."""
    rows = {row.key: row for row in source.rows}
    states = {"open": "it may still be waiting or running"}
    unfinished = [
        (rows[copy.inbox_key], states.get(copy.outcome, copy.outcome_text))
        for copy in report.moved
        if copy.outcome != "completed" and copy.inbox_key in rows
    ]
    heading = "sent, but not completed. Fix: check the consumer's status, and run this command again"
    warn_of(source.dlq.observer, heading, unfinished)
    return any(copy.outcome != "completed" for copy in report.moved)


def _warn_of_gaps(rows: Sequence[InboxRow], unsent: Sequence[InboxRow], dlq: DeadLetterQueue) -> None:
    """Warn if an event overtakes an unsent one of its FIFO group. ``rows`` must be in sending order."""
    if not is_fifo(dlq.settings.queue_url):
        return
    keys = {row.key for row in unsent}
    last_sent = {row.group_id: index for index, row in enumerate(rows) if row.key not in keys}
    for index, gap in enumerate(rows):
        if gap.key in keys and index < last_sent.pop(gap.group_id, 0):  # one warning for each group
            dlq.observer.warn(
                f"Warning: Later events of the FIFO group {gap.group_id} overtake {gap.message_id}. To keep the order, "
                f"first add --before {datetime.fromtimestamp(gap.updated_at, UTC).isoformat()}, then publish that "
                "event again, and then preview the rest. If there are several such times, start with the earliest."
            )


def consequences(steps: Sequence[Planned], source: KeptMessages) -> Iterator[str]:
    settings = source.dlq.settings
    if completed := sum(former_state(step, source) == "completed" for step in steps):
        yield (
            f"Your handler has completed {counted(completed, 'event')} before, and would run again in full: counters "
            "are incremented again, and a load starts over from its first item."
        )
    if not isinstance(source, FormerMessages):  # a restore names the events that have been overtaken
        yield (
            "A rerun comes after newer events, even on a FIFO queue, and can overwrite what they have written. Unless "
            "your handler compares versions, leave out any event that a newer one has superseded."
        )
    if is_fifo(settings.queue_url):
        if settings.dlq_url is not None:
            yield Order.OVERTAKES_DEAD_LETTERS.sentence
        yield f"An event that fails again blocks its message group {_until(settings)}."


def warn_of_blocked_groups(report: Report, dlq: DeadLetterQueue) -> None:
    settings = dlq.settings
    if not is_fifo(settings.queue_url) or not report.failed:
        return
    for row in dlq.inbox.rows([copy.inbox_key for copy in report.failed]).values():
        if row.awaits_retry:
            text = (
                f"{row.message_id} now blocks the message group {row.group_id}, including its new messages, "
                f"{_until(settings)}. To free the group, deploy a handler that succeeds, or skip the event:"
            )
            skip = suggest("inbox skip", row.key, note="REASON", go=True, consumer=settings.service)
            dlq.observer.warn(text, skip)


def _until(settings: ConsumerSettings) -> str:
    return "until it succeeds or is skipped" if settings.dlq_url is None else "until it succeeds or is dead-lettered"


def former_state(step: Planned, source: KeptMessages) -> str:
    row = source.row_with(step.message)
    if row.is_dead_letter:
        return "dead-lettered"
    if isinstance(source, FormerMessages):
        return "missing"
    return "skipped" if row.was_skipped else "completed"


def _name_delivered(rows: Sequence[InboxRow], dlq: DeadLetterQueue, webhooks: WebhookSettings) -> bool:
    """Say how to repeat a webhook event's completed deliveries. Return whether any event would make no request.

    Its handler only queues one delivery for each endpoint, and the inbox drops a second one as a duplicate.
    """
    endpoints = DynamoDbEndpoints(shared().dynamodb, webhooks.table)
    selected = {row.key for row in rows}
    try:
        in_vain = [_name_deliveries_of(row, dlq, endpoints, selected) for row in rows if row.kept_message.rebuilt_body]
    except ReadRefused as error:
        dlq.observer.warn(f"Warning: An endpoint that already has the event gets no new request. {error}")
        return False
    return any(in_vain)


def _name_deliveries_of(
    row: InboxRow, dlq: DeadLetterQueue, endpoints: DynamoDbEndpoints, selected: Container[str]
) -> bool:
    event = json.loads(row.kept_message.rebuilt_body)
    endpoint_ids = {}
    for endpoint in endpoints.of(event["tenantId"]):
        if endpoint.wants(event["eventType"]):
            identity = delivery_id(event["idempotencyKey"], endpoint.endpoint_id)
            key = inbox_key(consumer=row.consumer, tenant_id=event["tenantId"], idempotency_key=identity)
            endpoint_ids[key] = endpoint.endpoint_id
    deliveries = dlq.inbox.rows([key for key in endpoint_ids if key not in selected]).values()
    completed = [delivery for delivery in deliveries if delivery.is_completed]
    for delivery in completed:
        text = (
            f"{row.message_id}: endpoint {endpoint_ids[delivery.key]} gets no new request, because its delivery is "
            "completed. To send the request again, with the same webhook-id, rerun the delivery:"
        )
        now = datetime.fromtimestamp(dlq.runtime.now(), UTC).isoformat()
        command = suggest("inbox rerun", id=delivery.key, before=now, go=True, consumer=dlq.settings.service)
        dlq.observer.warn(text, command)
    return bool(completed) and len(completed) == len(endpoint_ids)
