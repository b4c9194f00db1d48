"""The options and output of ``claim-check dlq delete``."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import reduce
from typing import Final

import typer
lazy from rich.table import Table

from claim_check_ops.cli.dlq.options import Filters, Queue
from claim_check_ops.cli.targets import ConsumerOrIngestTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import DryRun, Note
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import AsJson
from claim_check_ops.shell.text import common_text, counted
lazy from claim_check_ops.cli.dlq.queue import exit_if_incomplete, opened, warn_of_unseen
lazy from claim_check_ops.operations.dlq import views
lazy from claim_check_ops.operations.dlq.deletion import Deleted, delete, inbox_warning
lazy from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
lazy from claim_check_ops.operations.events.selection import Selection

_MAX_CAUSES: Final = 20


@with_option_groups
def delete_(
    *,
    selection: Filters,
    dry_run: DryRun = True,
    note: Note = "",
    target: ConsumerOrIngestTarget,
    queue: Queue,
    as_json: AsJson = False,
) -> None:
    """Delete dead-lettered messages, including archived ones. Without --go, print what would be deleted.

    Each message is first backed up to a new JSON Lines file in the current folder. Payloads stay in S3 until they
    expire. If you have write access to the inbox, each message's row records the text of --note and expires after a
    day. The row of a partial load, or of a file uploaded to a load_from location, keeps its original expiry time.

    Messages that arrive while the command runs are left, unless you name them with --id. To also leave those that
    arrive after the preview, add the --older-than option that the preview prints. --older-than and --since count back
    from the start of the command.

    A message that SQS moves to the dead-letter queue can look older than it is, and be deleted even though it has just
    arrived. It can keep the time when it was sent, so the filters date it by its last attempt. They use only SQS's time
    if the inbox has no attempt for it, or if its event has since been completed, rerun, replaced, or received in
    another message.

    If a message has expired or was purged, name it with --id to delete the copy in its inbox row.

    Deleting a message doesn't undo the items that tx.load has committed, so sending the file again as a new event would
    load those items twice. Use `replace` to correct the file instead. To load the file again from the start, follow
    "Start a load over" in docs/operate/recovery.md.

    Exits with 0 on success; 1 if some messages could not be received or deleted, an --id matches nothing, or an AWS
    request fails; 2 on a usage error, before anything is deleted; and 130 if interrupted.
    """
    if selection == Selection():
        raise typer.BadParameter("select the messages to delete, for example with --reason or --id")
    with opened(target, queue) as dlq:
        deleted = delete(dlq, selection, note, dry_run=dry_run, sees_archive=queue.archive)
        terminal.show(
            lambda: {"dryRun": dry_run, **deleted.document()},
            *_deletion_parts(deleted, dry_run=dry_run),
            as_json=as_json,
        )
        warn_of_unseen(deleted.sample, as_json=as_json)
        if warning := inbox_warning(deleted.deletion):
            terminal.warn(warning)
        exit_if_incomplete(deleted.sample, failed=not deleted.succeeded)


def _deletion_parts(deleted: Deleted, *, dry_run: bool) -> Iterator[Table | str]:
    """Yield the result as text. A preview ends with what else ``--go`` could delete."""
    deletion = deleted.deletion
    selected = deleted.selected
    what_was_read = views.summary(deleted.sample, only_in_inbox=deleted.only_in_inbox)
    if not selected:
        yield what_was_read
        return
    rows = [(*kind, count) for kind, count in Counter(message.kind for message in selected).most_common()]
    yield terminal.table(None, ("reason", "tenant", "type", ">messages"), rows)
    yield from deleted.warnings
    if not dry_run:
        backup = f" A backup is in {deletion.copies}." if deletion.copies.exists() else ""
        yield what_was_read
        count = len(selected) - len(deletion.refused)
        yield f"Deleted {count:,} of {counted(len(selected), 'selected message')}.{backup}"
        return
    yield from _describe_causes(selected)
    yield what_was_read
    yield f"Nothing was deleted. To delete {counted(len(selected), 'message')}, add --go."
    if deleted.sample.unseen:
        yield "--go can also delete matching messages that this preview could not receive."
    if not deletion.selection.ids and not isinstance(deletion.selection.older_than, datetime):
        yield _how_to_keep_newer(selected)


def _describe_causes(selected: Sequence[DeadLetteredMessage]) -> Iterator[str]:
    """List the causes, most frequent first, unless the table's reasons already tell them apart."""
    counts = Counter(message.cause for message in selected)
    if len(counts) == len({message.reason for message in selected}):
        return
    yield f"These messages have {len(counts):,} causes. To delete only some of them, select those with --cause:"
    for cause, count in counts.most_common(_MAX_CAUSES):
        error = reduce(common_text, (views.headline(message) for message in selected if message.cause == cause))
        yield from terminal.wrapped(f"--cause {cause}  {counted(count, 'message')}  {error}", indent=2)
    if len(counts) > _MAX_CAUSES:
        yield f"  … and {len(counts) - _MAX_CAUSES:,} more. To see them, run `{suggest('dlq list --all')}`."


def _how_to_keep_newer(selected: Sequence[DeadLetteredMessage]) -> str:
    """Name a time just after the newest message. The current time would also select those that SQS moves later."""
    newest = datetime.fromtimestamp(max(message.arrived_at for message in selected), UTC)
    cutoff = (newest + timedelta(milliseconds=1)).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return f"To keep newer messages, also add --older-than {cutoff}"
