"""Describes what ``dlq delete`` would do, and what it has done."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from claim_check.messages.rerun import was_completed
from claim_check_ops.operations.dlq.uploads import is_by_name
from claim_check_ops.operations.dlq.views import headline, summary
from claim_check_ops.operations.events.loads import committed_items, what_stays
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import counted

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from rich.table import Table

    from claim_check_ops.operations.dlq.deletion import Deletion
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

MAY_DELETE_MORE: Final = "--go can also delete matching messages that this preview could not receive."
_MAX_CAUSES: Final = 20


def deletion_document(
    deletion: Deletion, selected: Sequence[DeadLetteredMessage], unmatched: Sequence[str], *, unseen: int, dry_run: bool
) -> dict[str, Any]:
    """Return the result as a JSON document."""
    return {
        "dryRun": dry_run,
        "unmatchedIds": unmatched,
        "messages": [message.id for message in selected],
        "notDeleted": sorted(deletion.refused),
        "unseen": unseen,
        "copies": str(deletion.copies) if deletion.copies.exists() else None,
    }


def describe_deletion(
    deletion: Deletion,
    sample: Sample,
    selected: Sequence[DeadLetteredMessage],
    warnings: Sequence[str],
    *,
    only_in_inbox: int,
    dry_run: bool,
) -> list[Table | str]:
    """Return the result as text. A preview ends with what else ``--go`` could delete."""
    what_was_read = summary(sample, only_in_inbox=only_in_inbox)
    if not selected:
        return [what_was_read]
    outcome = describe_outcome(deletion, len(selected), dry_run=dry_run)
    causes = _describe_causes(selected) if dry_run else ()
    rows = [(*kind, count) for kind, count in Counter(message.kind for message in selected).most_common()]
    table = terminal.table(None, ("reason", "tenant", "type", ">messages"), rows)
    parts: list[Table | str] = [table, *warnings, *causes, what_was_read, outcome]
    if dry_run and sample.unseen:
        parts.append(MAY_DELETE_MORE)
    if dry_run and not deletion.selection.ids and not isinstance(deletion.selection.older_than, datetime):
        parts.append(how_to_keep_newer(selected))
    return parts


def event_warnings(dlq: DeadLetterQueue, selected: Sequence[DeadLetteredMessage], *, deleted: bool) -> Iterator[str]:
    """Yield warnings about any partial loads and reruns among the selected messages."""
    given_up = [message for message in selected if not (message.is_conflict and is_by_name(dlq.settings, message))]
    by_name = all(is_by_name(dlq.settings, message) for message in given_up)
    own = {message.inbox_key for message in selected if not message.is_conflict}  # a conflict has another's row
    is_gone = deleted and all(message.inbox_key in own for message in given_up if committed_items(message.row))
    if warning := what_stays((message.row for message in given_up), by_name=by_name, deleted=is_gone):
        yield warning
    reruns = [message.row for message in selected if was_completed(message.delivery)]
    if reopened := {row.key for row in reruns if row is not None and row.state != "COMPLETED"}:
        yield (
            f"A rerun has reopened {counted(len(reopened), 'completed event')}, so a duplicate would be applied again. "
            f"To prevent that, run `{suggest('inbox skip ID')}` for each one within a day of deleting its message."
        )


def _describe_causes(selected: Sequence[DeadLetteredMessage]) -> Iterator[str]:
    """List the causes, most frequent first, unless the table's reasons already tell them apart."""
    examples = {message.cause: message for message in selected}
    if len(examples) == len({message.reason for message in selected}):
        return
    yield f"These messages have {len(examples):,} causes. To delete only some of them, select those with --cause:"
    for cause, count in Counter(message.cause for message in selected).most_common(_MAX_CAUSES):
        line = f"--cause {cause}  {counted(count, 'message')}  {headline(examples[cause])}"
        yield from terminal.wrapped(line, indent=2)
    if len(examples) > _MAX_CAUSES:
        yield f"  … and {len(examples) - _MAX_CAUSES:,} more. To see them, run `{suggest('dlq list --all')}`."


def describe_outcome(deletion: Deletion, count: int, *, dry_run: bool) -> str:
    """Say how many of the ``count`` selected messages were deleted."""
    if dry_run:
        return f"Nothing was deleted. To delete {counted(count, 'message')}, add --go."
    backup = f" A backup is in {deletion.copies}." if deletion.copies.exists() else ""
    return f"Deleted {count - len(deletion.refused):,} of {counted(count, 'selected message')}.{backup}"


def how_to_keep_newer(selected: Sequence[DeadLetteredMessage]) -> str:
    """Name a time just after the newest message. The current time would also select those that SQS moves later."""
    newest = datetime.fromtimestamp(max(message.arrived_at for message in selected), UTC)
    cutoff = (newest + timedelta(milliseconds=1)).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return f"To keep newer messages, also add --older-than {cutoff}"


def inbox_warning(deletion: Deletion) -> str:
    """Return a warning if the inbox couldn't be updated, and otherwise an empty string."""
    cause = deletion.inbox_failure or deletion.inbox_denial
    if cause is None:
        return ""
    left = "a copy" if deletion.inbox_keeps_copies else "the state"
    text = f"The inbox could not be updated ({cause}), so it keeps {left} of what you deleted until its rows expire."
    if deletion.inbox_keeps_copies:
        text += f" To remove a copy sooner, run `{_command_to_remove_copy(deletion)}` with its event ID."
        if not deletion.inbox_failure:
            text += " That can erase the event and its payload for every consumer, even one that hasn't processed it."
    if deletion.inbox_denial:
        text += " To prevent this, get InboxTable.grant_rerun, or a PostgreSQL connection that can write."
    return f"Warning: {text}"


def _command_to_remove_copy(deletion: Deletion) -> str:
    if deletion.inbox_failure:
        return suggest("dlq delete --id ID")
    tenants = list(deletion.selection.tenants)
    return suggest("erase --id ID", tenant=tenants[0] if len(tenants) == 1 else "TENANT")
