"""The first half of ``inbox rerun --from``: finds the missing events, and names those that can't come back safely."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from rich.console import Console

from claim_check.aws import wiring
from claim_check.errors import InvalidSetting
from claim_check.inbox.kept_messages import has_message
from claim_check.spec.tables import is_database_url
from claim_check_ops.operations.inbox.rerun_views import name_events
from claim_check_ops.operations.inbox.restore.former import InboxComparison
from claim_check_ops.operations.inbox.restore.outbox_check import OutboxComparison, compare_with_outboxes
from claim_check_ops.operations.inbox.restore.recovery import copy_records
from claim_check_ops.operations.inbox.restore.same_inbox import sameness
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check_ops.operations.inbox.rerun import CompletedEvents, KeptMessages
    from claim_check_ops.operations.inbox.restore.former import MissingEvents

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
_NOT_IN_OUTBOX: Final = (
    "not in the live outbox. If a handler staged them, repair that consumer first, and leave out any that are still "
    "listed, or they may be applied twice. Send those that were published without the outbox, or that your application "
    "will stage again with the same IDs. Fix: to leave events out, select the others with --type or --id"
)


def find_missing(former: str, wanted: CompletedEvents, events: KeptMessages) -> MissingEvents:
    """Compare the former inbox with the live one, and with the outboxes that send to its consumer.

    Raises:
        InvalidSetting: ``former`` is empty, or is the live inbox.
    """
    if not former:
        raise InvalidSetting("--from: is empty. Fix: pass the former inbox's table name or database URL")
    relation = sameness(former, events.settings.inbox_table)
    if relation == "same":
        raise InvalidSetting(_IS_LIVE + (_TWO_TUNNELS if is_database_url(former) else ""))
    with terminal.progress(Console(stderr=True), "") as show:
        comparison = InboxComparison(events.settings, wanted, now=events.runtime.now(), on_progress=show)
        missing = comparison.missing(wiring.inbox_table(former), events.inbox)
        if relation == "unknown" and not (missing.undone or missing.rows or missing.left_out):
            raise InvalidSetting(_MAY_BE_LIVE)
        outboxes = compare_with_outboxes(missing, events, is_named=bool(wanted.selection.ids), on_progress=show)
        _warn_of_outboxes(outboxes)
        return replace(outboxes.missing, overtaken=comparison.overtaken(outboxes.missing, events.inbox))


def _warn_of_outboxes(outboxes: OutboxComparison) -> None:
    if outboxes.read_error is not None:
        terminal.echo(
            f"Warning: An event that an outbox has staged again may be applied twice. {outboxes.read_error}", err=True
        )
    if outboxes.failed_count:
        failed = counted(outboxes.failed_count, "message")
        retry = suggest("outbox retry --all", selector="")
        terminal.echo(f"Warning: The outbox has given up on {failed} for this consumer. Fix: run `{retry}`", err=True)


def warn_of_risks(missing: MissingEvents, *, stages_events: bool) -> bool:
    """Print what can go wrong if the missing events are sent. Return whether particular events are at risk."""
    if not missing.undone:
        terminal.echo(_NOTHING_UNDONE, err=True)
    if missing.rows or any(map(has_message, missing.records)):
        terminal.echo(_ERASED_SINCE, err=True)
    if missing.rows and stages_events:
        terminal.echo(_STAGES_EVENTS, err=True)
    name_events(_NOT_IN_OUTBOX, [(row, f"{row.event_type} has no outbox row") for row in missing.unstaged])
    for row, newer in missing.overtaken:
        terminal.echo(
            f"Warning: The FIFO group {row.group_id} loses its order: {row.message_id} runs after {newer.message_id}, "
            "which is newer and already completed. Fix: check the group's data afterward, or leave its events out by "
            "selecting the others with --tenant or --id.",
            err=True,
        )
    _warn_of_excluded(missing)
    return bool(missing.unstaged or missing.overtaken)


def _warn_of_excluded(missing: MissingEvents) -> None:
    """Name each FIFO group in which the filters pass over an earlier event. That's safe if it's never sent."""
    for group_id, last in {row.group_id: row for row in missing.rows}.items():
        earlier = missing.first_excluded.get(group_id)
        if earlier is not None and earlier.updated_at < last.updated_at:
            terminal.echo(
                f"Warning: In the FIFO group {group_id}, {last.message_id} would run before {earlier.message_id}, "
                "which is older and isn't selected. Fix: select that event too, unless it's never to be processed.",
                err=True,
            )


def restore_records(records: Sequence[InboxRow], events: KeptMessages, *, dry_run: bool) -> bool:
    """Copy the records of erased, skipped, and deleted events to the live inbox. Return whether none was too late."""
    if not records:
        return True
    kinds = "of erased, skipped, or deleted events"
    if dry_run:
        terminal.echo(
            f"With --go, {counted(len(records), 'record')} {kinds} will be copied to the live inbox.", err=True
        )
        return True
    too_late = copy_records(records, events.inbox)
    terminal.echo(f"Copied {counted(len(records) - len(too_late), 'record')} {kinds} to the live inbox.", err=True)
    reason = f"it has just arrived again, and may have been processed. Fix: check it with `{suggest('find')}`"
    name_events("could not be recorded:", [(row, reason) for row in too_late])
    return not too_late
