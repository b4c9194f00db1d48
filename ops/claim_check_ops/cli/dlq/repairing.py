"""The ``dlq replace`` and ``dlq delete`` commands, for messages that a redrive can't fix."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Annotated, cast

import typer
from rich.console import Console

from claim_check.errors import ClaimCheckError
from claim_check_ops.cli.dlq.invocation import (
    Identity,
    checked_selection,
    exit_if_incomplete,
    ids_of,
    messages_with_id,
    open_dlq,
    receive_sample,
    report_unmatched,
    unambiguous,
    warn_of_unseen,
)
from claim_check_ops.cli.dlq.options import (
    Archive,
    ArchiveBucket,
    Causes,
    DlqUrl,
    Errors,
    Ids,
    Ingest,
    Older,
    Reasons,
    Since,
    SourceQueue,
)
from claim_check_ops.operations.dlq.deletion import Deletion, only_in_inbox
from claim_check_ops.operations.dlq.deletion_views import (
    deletion_document,
    describe_deletion,
    event_warnings,
    inbox_warning,
)
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample, selected_messages
from claim_check_ops.operations.dlq.replacement import Replacement
from claim_check_ops.operations.dlq.replacement_views import show_plan, show_result, show_warnings
from claim_check_ops.operations.dlq.tenants import require_certain_tenant
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import (
    Consumer,
    DryRun,
    Function,
    Note,
    Tenants,
    Types,
    parse_duration,
)
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import AsJson


def replace_(
    identity: Identity,
    file: Annotated[
        Path, typer.Argument(help="The corrected or restored file.", metavar="FILE", exists=True, dir_okay=False)
    ],
    *,
    tenant: Annotated[str | None, typer.Option(help="The event's tenant, if others may use the same ID.")] = None,
    dry_run: DryRun = True,
    content_type: Annotated[
        str | None, typer.Option(help="Media type. Default: the event's, unless the file's extension implies another.")
    ] = None,
    settle: Annotated[
        float, typer.Option(parser=parse_duration, metavar="AGE", help="How long to wait for the outcome.")
    ] = cast("float", "2m"),
    function: Function = None,
    consumer: Consumer = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Give a dead-lettered event a corrected or restored file. Without --go, print what would be done.

    Always pass the whole file, because you can't add rows to a completed event. The preview warns you if the new file
    is much smaller than the old one. If the old file came from a partner (an outside party that uploads to a load_from
    location), the preview also warns you about any newer upload with the same key. Warnings don't stop --go.

    The event keeps its IDs, tenant, type and version, occurredAt, domainRef, attributes, and message group. It also
    keeps `message.effect_token`, the idempotency key that handlers pass to external systems. On a FIFO queue, the event
    runs after the messages that are already in its group. Other consumers are not affected, so repeat the command for
    each one that needs the new file.

    The old message is deleted, along with its payload if the payload is inline. An old payload in S3 stays until it
    expires.

    The old message can arrive again, for example if its producer resends it. Until the event is completed, that message
    is dead-lettered as `Conflict`. Afterward, the message counts as a duplicate, and a redrive deletes it.

    A partial load resumes after its committed items. Items are the values that the handler loads, such as CSV rows. The
    new file must begin with the committed items, in the same order, and you can change anything after them. If the
    committed items differ, the consumer writes nothing and dead-letters the event as `InvalidPayload`, and you can
    replace the file again. In detail:

    - With `message.rows()`, the column names and the cells of the accepted rows are compared. If the load has already
      rejected a row and moved past it, that row has to stay rejected, so send its correction separately.
    - Committed dates and numbers must keep their values. If a correction turns `01/02/2026` in an earlier row from
      February into January, the file is rejected.
    - If the handler runs several loads, the finished ones can't change at all.
    - Other items must contain the file's data: rows from `csv.reader`, dicts, dataclasses, pydantic models, named
      tuples, pandas chunks, or groups and pairs that contain these. Lines work too, if the handler passes
      `message.open()` or `message.open_text()` directly to `tx.load`.
    - If the items are just offsets, keys, or other plain values, or tuples of them, the load continues only with the
      file that it started with. Make the handler correct or skip the bad item, deploy, and pass the original file.
    - Only the items are compared. The `apply` callback of `tx.load` may also use other data, such as a document's
      header. If you change that data, only the remaining items get the new value.

    If a partner uploaded the file to a load_from location, the partner's bucket isn't changed. The handler reads the
    new content, but `message.payload` still names the partner's object, so a handler that fetches that object itself
    gets the old content. `find` and `erase` still report the partner's object, unless the consumer has
    `keep_messages=False`.

    You can't replace the file of:

    - An event that is running, completed, skipped, or erased, or so old that the inbox has forgotten it.
    - A message that the consumer would reject with any file, or whose queue or event is unknown.
    - A message that was rejected as `Conflict` because it reused the ID of an event with different content.
    - A webhook delivery, an S3 ingest's notification, or an uploaded file whose consumer has `payload_access="none"`.
    - A load that `tx.resumable` started, unless the file is identical to the original.

    The new file can't be empty, too large, or of the wrong type for the consumer, and the consumer's role must be
    able to read it.

    Event IDs are unique only within a tenant. Without --tenant, the command searches the inbox, and stops unless it
    can rule out other tenants. An SQS message ID never needs --tenant.

    If the command is interrupted, run it again. If two operators replace the same file at once, the later replacement
    wins, unless the consumer has already received the earlier one. The operator who loses sees "overtaken" or an error.

    The command needs the permissions of `redrive`, those of a publisher, and write access to the inbox.

    Exits with 0 if the event is completed or its load is advancing; 1 if it was not found, failed again, has no outcome
    yet, or an AWS request fails; 2 if the file cannot be replaced and nothing was changed; and 130 if interrupted.
    """
    with open_dlq(function, consumer, None, dlq_url, archive_bucket, archive=archive, source_queue=source_queue) as dlq:
        sample = receive_sample(
            dlq, None, keep=lambda message: identity in message.ids and tenant in {None, message.known_tenant}
        )
        if not sample.messages:
            outcome = suggest("find", id=identity, consumer=dlq.settings.service)
            terminal.echo(f"If you have already replaced its file, `{outcome}` shows the outcome.", err=True)
        named = messages_with_id(dlq, sample, identity, tenant=tenant)
        if tenant is None:
            require_certain_tenant(dlq, identity, named, unseen=sample.unseen)
        with Replacement.of(dlq, named, file, content_type=content_type) as replacement:
            if dry_run:
                show_plan(replacement, as_json=as_json)
                return
            show_warnings(replacement)
            try:
                with terminal.progress(Console(stderr=True), "") as on_step:
                    result = replacement.run(settle_seconds=settle, on_step=on_step)
            except KeyboardInterrupt:
                terminal.echo("The replacement may be unfinished. To finish it, run the same command again.", err=True)
                raise
        show_result(replacement, result, as_json=as_json)
        exit_if_incomplete(sample, failed=not result.succeeded)


def delete(
    *,
    reason: Reasons = None,
    error: Errors = None,
    cause: Causes = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    since: Since = None,
    dry_run: DryRun = True,
    note: Note = "",
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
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
    "Start a load over" in the runbook.

    Exits with 0 on success; 1 if some messages could not be received or deleted, an --id matches nothing, or an AWS
    request fails; 2 on a usage error, before anything is deleted; and 130 if interrupted.
    """
    selection = Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=since,
    )
    if selection == Selection():
        raise typer.BadParameter("select the messages to delete, for example with --reason or --id")
    with open_dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue
    ) as dlq:
        began_at = dlq.runtime.now()
        # With --no-archive, a message that seems to have expired could still be archived.
        find_expired = partial(only_in_inbox, dlq, selection if archive else Selection(), now=began_at)
        exact = selection if dry_run else unambiguous(dlq, selection, now=began_at, further=find_expired)
        deletion = Deletion(dlq, exact, note, now=began_at)
        with _reporting_if_interrupted(deletion):
            sample, expired = _find_and_delete(dlq, deletion, find_expired, dry_run=dry_run)
        if dry_run:
            selected = checked_selection(dlq, sample, exact, began_at)
        else:
            selected = selected_messages(sample, exact, began_at)
        unmatched = report_unmatched(selection, ids_of(selected), is_partial=sample.is_partial)

        about_events = list(event_warnings(dlq, selected, deleted=not (dry_run or deletion.refused)))
        about_inbox = inbox_warning(deletion)
        document = deletion_document(deletion, selected, unmatched, unseen=sample.unseen, dry_run=dry_run)
        document["warnings"] = list(filter(None, [*about_events, about_inbox.removeprefix("Warning: ")]))
        parts = describe_deletion(deletion, sample, selected, about_events, only_in_inbox=len(expired), dry_run=dry_run)
        terminal.show(document, *parts, as_json=as_json)
        warn_of_unseen(sample, as_json=as_json)
        if about_inbox:
            terminal.echo(about_inbox, err=True)
        exit_if_incomplete(sample, failed=bool(unmatched) or _may_have_left_some(deletion, sample, selected))


def _find_and_delete(
    dlq: DeadLetterQueue,
    deletion: Deletion,
    find_expired: Callable[[Sample], Sequence[DeadLetteredMessage]],
    *,
    dry_run: bool,
) -> tuple[Sample, Sequence[DeadLetteredMessage]]:
    """Return everything that was found, and the part of it that only the inbox still had."""
    visit = None if dry_run else deletion.visit
    sample = receive_sample(dlq, None, visit=visit, bodies=False, arrivals=bool(deletion.selection.ids))
    if not dry_run:
        deletion.finish(sample)
    expired = find_expired(sample)
    sample.messages += expired
    if not dry_run:
        deletion.remove_from_inbox(expired)
    return sample, expired


@contextmanager
def _reporting_if_interrupted(deletion: Deletion) -> Iterator[None]:
    try:
        yield
    except (KeyboardInterrupt, ClaimCheckError):
        if deletion.copies.exists():
            terminal.echo(f"Copies of the deleted messages are in {deletion.copies}.", err=True)
            terminal.echo("Some selected messages may remain. To see them, repeat the command without --go.", err=True)
        else:
            terminal.echo("Nothing was deleted.", err=True)
        raise


def _may_have_left_some(deletion: Deletion, sample: Sample, selected: Sequence[DeadLetteredMessage]) -> bool:
    if deletion.refused or deletion.inbox_failure:
        return True
    named = set(deletion.selection.ids)
    found_all = named and named <= {message.id for message in selected}
    return sample.unseen > 0 and not found_all
