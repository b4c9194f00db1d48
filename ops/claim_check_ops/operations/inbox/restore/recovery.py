"""Finds the events that a restore has undone, names those that can't come back safely, and resends the rest.

The messages come from the former inbox. An event that the live inbox has completed isn't resent.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, Literal

from claim_check import inbox_stores
from claim_check.errors import AccessDenied, ClaimCheckError, InvalidSetting, ReadRefused
from claim_check.inbox import InboxRow, InboxStore
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.publish.parallel import ParallelCalls
from claim_check.spec.tables import is_database_url
from claim_check_ops.operations.dlq import uploads
from claim_check_ops.operations.dlq.planner import Planned
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.wording import Why
from claim_check_ops.operations.events.advice import how_to_finish
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.inspector import PARALLEL
from claim_check_ops.operations.events.payload_checks import PayloadCheck
from claim_check_ops.operations.inbox.rerun import CompletedEvents, KeptMessages, RerunPlanner, warn_of
from claim_check_ops.operations.inbox.restore.former import InboxComparison, MissingEvents
from claim_check_ops.operations.inbox.restore.outboxes import (
    OutboxComparison,
    compare_with_outboxes,
    has_delayed_events,
)
from claim_check_ops.operations.notes import Note
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted
lazy from claim_check.sql.connecting import database, parse_url
lazy from claim_check.sql.other_database import IDENTITY

_IS_LIVE: Final = (
    "--from: the consumer still uses this inbox. Fix: deploy the consumer with the restored database first, and pass "
    "the one that it used before"
)
_TWO_TUNNELS: Final = (
    ". PGHOSTADDR redirects both connections. If you use it, point your tunnel at the restored server, open a second "
    "one to the former server, and add its local port to this URL, such as with &port=5433"
)
_NOTHING_UNDONE: Final = (
    "Warning: The restore seems to have undone no completed event. If it should have, don't delete anything yet: check "
    "that the consumer's settings and tunnel lead to the restored database, and --from to the former one."
)
_MAY_BE_LIVE: Final = (
    "--from: this may be the live inbox or a replica of it, because the two have completed the same events. Fix: pass "
    "the former table's name, or the URL of the former database's writer"
)
_ERASED_SINCE: Final = (
    "Warning: An event that you erased or deleted after the restore can come back, because the live inbox had no row "
    "in which to record that. If there are any, select only the other events with --tenant or --id."
)
_STAGES_EVENTS: Final = (
    "Warning: This consumer stages events, so its outbox must be restored too, or its handler gets AlreadyStaged. Keep "
    "the relay stopped, and repair this consumer before those that it sends to. An event that's staged without an ID "
    "gets a new one, so a consumer that wasn't restored applies it twice."
)
_DELAYED_EVENTS: Final = (
    "Warning: An outbox holds delayed events for this consumer. If you restored it, any that you discarded or erased "
    "since the restore point are back, and will be sent. Fix: before you start the relay, find them with `{}`, and "
    "discard them."
)
_NOT_IN_OUTBOX: Final = (
    "not in the live outbox. If a handler staged them, repair that consumer first, and leave out any that are still "
    "listed, or they may be applied twice. Send those that were published without the outbox, or that your application "
    "will stage again with the same IDs. Fix: to leave events out, select the others with --type or --id"
)

Sameness = Literal["same", "different", "unknown"]


def find_missing(former: str, wanted: CompletedEvents, dlq: DeadLetterQueue) -> MissingEvents:
    """Compare the former inbox with the live one, and with the outboxes that send to its consumer."""
    if not former:
        raise InvalidSetting("--from: is empty. Fix: pass the former inbox's table name or database URL")
    relation = sameness(former, dlq.settings.inbox_table)
    if relation == "same":
        raise InvalidSetting(_IS_LIVE + (_TWO_TUNNELS if is_database_url(former) else ""))
    with dlq.observer.reading() as show:
        comparison = InboxComparison(dlq.settings, wanted, now=dlq.runtime.now(), on_progress=show)
        missing = comparison.missing(inbox_stores.inbox_table(former), dlq.inbox)
        if relation == "unknown" and not (missing.undone or missing.rows or missing.left_out):
            raise InvalidSetting(_MAY_BE_LIVE)
        outboxes = compare_with_outboxes(missing, dlq, is_named=bool(wanted.selection.ids), on_progress=show)
        _warn_of_outboxes(outboxes, dlq)
        return replace(outboxes.missing, overtaken=comparison.overtaken(outboxes.missing, dlq.inbox))


def _warn_of_outboxes(outboxes: OutboxComparison, dlq: DeadLetterQueue) -> None:
    if outboxes.read_error is not None:
        dlq.observer.warn(
            f"Warning: An event that an outbox has staged again may be applied twice. {outboxes.read_error}"
        )
    if outboxes.failed_count:
        failed = counted(outboxes.failed_count, "message")
        retry = suggest("outbox retry --all", selector="")
        dlq.observer.warn(f"Warning: The outbox has given up on {failed} for this consumer. Fix: run `{retry}`")
    if has_delayed_events(dlq.settings):
        dlq.observer.warn(_DELAYED_EVENTS.format(suggest("outbox list", state="SCHEDULED", selector="")))


def warn_of_risks(missing: MissingEvents, dlq: DeadLetterQueue, *, stages_events: bool) -> bool:
    """Say what can go wrong if the missing events are sent. Return whether particular events are at risk."""
    if not missing.undone:
        dlq.observer.warn(_NOTHING_UNDONE)
    if missing.rows or any(row.kept_message.is_readable for row in missing.records):
        dlq.observer.warn(_ERASED_SINCE)
    if missing.rows and stages_events:
        dlq.observer.warn(_STAGES_EVENTS)
    warn_of(dlq.observer, _NOT_IN_OUTBOX, [(row, f"{row.event_type} has no outbox row") for row in missing.unstaged])
    for row, newer in missing.overtaken:
        dlq.observer.warn(
            f"Warning: The FIFO group {row.group_id} loses its order: {row.message_id} runs after {newer.message_id}, "
            "which is newer and already completed. Fix: check the group's data afterward, or leave its events out by "
            "selecting the others with --tenant or --id."
        )
    _warn_of_excluded(missing, dlq)
    return bool(missing.unstaged or missing.overtaken)


def _warn_of_excluded(missing: MissingEvents, dlq: DeadLetterQueue) -> None:
    """Name each FIFO group in which the filters pass over an earlier event. That's safe if it's never sent."""
    for group_id, last in {row.group_id: row for row in missing.rows}.items():
        earlier = missing.first_excluded.get(group_id)
        if earlier is not None and earlier.updated_at < last.updated_at:
            dlq.observer.warn(
                f"Warning: In the FIFO group {group_id}, {last.message_id} would run before {earlier.message_id}, "
                "which is older and isn't selected. Fix: select that event too, unless it's never to be processed."
            )


def restore_records(records: Sequence[InboxRow], dlq: DeadLetterQueue, *, dry_run: bool) -> bool:
    """Copy the records of erased, skipped, and deleted events to the live inbox. Return whether none was too late."""
    if not records:
        return True
    kinds = "of erased, skipped, or deleted events"
    if dry_run:
        dlq.observer.warn(f"With --go, {counted(len(records), 'record')} {kinds} will be copied to the live inbox.")
        return True
    too_late = _copy_records(records, dlq.inbox)
    dlq.observer.warn(f"Copied {counted(len(records) - len(too_late), 'record')} {kinds} to the live inbox.")
    reason = f"it has just arrived again, and may have been processed. Fix: check it with `{suggest('find')}`"
    warn_of(dlq.observer, "could not be recorded:", [(row, reason) for row in too_late])
    return not too_late


class FormerMessages(KeptMessages):
    """The messages that the former inbox keeps. For ``replaced``, see `MissingEvents`."""

    def __init__(self, dlq: DeadLetterQueue, rows: Sequence[InboxRow], replaced: Mapping[str, InboxRow]) -> None:
        super().__init__(dlq, rows)
        self._replaced = replaced

    def needs_replacement(self, message: DeadLetteredMessage) -> bool:
        return message.row is not None and message.is_conflict and message.row == self._replaced.get(message.row.key)

    def prepare(self, message: DeadLetteredMessage) -> None:
        """Repeat a ``dlq replace`` that the restore has undone, or the new payload would be rejected as a conflict."""
        if message.row is not None and message.envelope is not None and self.needs_replacement(message):
            self.dlq.inbox_changes.record_replaced(message.row)
            self.dlq.inbox_changes.replace_payload(message.row, message.envelope, exists=True)

    def _is_first_completion(self, message: DeadLetteredMessage) -> bool:  # noqa: ARG002 - overrides a method
        return True


class RecoveryPlanner(RerunPlanner):
    _events: FormerMessages

    def _decide_kept(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        if message.row is not None and message.row.is_completed:
            return Planned(message, "stay", None, Note(Why.COMPLETED))
        if self._events.needs_replacement(message):
            return self._decide_without_row(message, payload)
        return self._decide_as_redrive(message, payload)

    def _with_other_uploads(self, step: Planned) -> Planned:
        step = super()._with_other_uploads(step)
        if step.action == "send" and self._would_be_dropped(step.message):
            return replace(step, action="stay", why=Note(Why.OVERWRITTEN_BEFORE_RESTORE))
        return step

    def _would_be_dropped(self, message: DeadLetteredMessage) -> bool:
        """Return whether the consumer would take a file's message for the late notification of an earlier upload."""
        claim = message.claim
        if not isinstance(claim, PinnedClaim) or not uploads.is_by_name(self._dlq.settings, message):
            return False
        if message.row is not None and (not message.is_conflict or self._events.needs_replacement(message)):
            return False
        with suppress(AccessDenied):  # the consumer may have access, and otherwise the event is reported as unfinished
            current = uploads.current_upload(self._dlq, claim)
            return current is not None and current.claim.etag != claim.etag
        return False

    def _remedy(self, message: DeadLetteredMessage) -> str:
        return how_to_finish(self._events.row_with(message))


def _copy_records(records: Sequence[InboxRow], live: InboxStore) -> list[InboxRow]:
    """Copy rows to the live inbox, and return the rows that were refused because their event already has a row."""
    with ParallelCalls(PARALLEL) as pool:
        replies = pool.map(partial(live.replace, guard=None), records)
    return [
        record
        for record, refused in zip(records, replies, strict=True)
        if refused is not None and (refused.row is None or refused.row.token != record.token)
    ]


def sameness(former: str, live: str) -> Sameness:
    """Compare two inboxes, to which tunnels, proxies, secrets, and ARNs can give several names.

    The result is unknown for a read replica, and for an ARN with the live table's name.
    """
    if former == live:
        return "same"
    if is_database_url(former) and is_database_url(live):
        return _ask_servers(former, live)
    return "unknown" if former.rpartition(":table/")[2] == live.rpartition(":table/")[2] else "different"


def _ask_servers(former_url: str, live_url: str) -> Sameness:
    former = database(former_url)
    live = database(live_url)
    if former.dsql or live.dsql:  # there is no single server to ask, but the host name starts with the cluster's ID
        clusters = {parse_url(url).options.get("host", "").lower().partition(".")[0] for url in (former_url, live_url)}
        return "same" if len(clusters) == 1 else "different"
    try:
        identity = former.execute(IDENTITY.encode(), refused=ReadRefused)
        ((is_replica,),) = former.execute(b"SELECT pg_is_in_recovery()", refused=ReadRefused)
    except ClaimCheckError as error:
        raise type(error)(f"--from: {error}") from None
    if identity == live.execute(IDENTITY.encode(), refused=ReadRefused):
        return "same"
    return "unknown" if is_replica else "different"
