"""The options and output of ``claim-check dlq replace``."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, cast

import typer
lazy from rich.table import Table

from claim_check_ops.cli.dlq.options import Identity, Queue
from claim_check_ops.cli.targets import ConsumerTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import DryRun, age_option
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import AsJson
from claim_check_ops.shell.text import counted, format_size
lazy from claim_check_ops.cli.dlq.queue import exit_if_incomplete, opened
lazy from claim_check_ops.operations.dlq.replacement import Outcome, Replacement, Result, find_messages
lazy from claim_check_ops.operations.events.advice import committed_items

_FOLLOW: Final = "To follow it, use `{follow}`."
_OUTCOMES: Final[dict[Outcome, str]] = {
    "completed": "The file was replaced, and the event is completed.",
    "loading": f"The file was replaced, and its load continues. {_FOLLOW}",
    "waiting": f"The file was replaced, but the consumer has not reported an outcome yet. {_FOLLOW}",
    "retrying": (
        "The file was replaced, but its latest attempt failed. The consumer retries it if it has attempts left, and "
        f"otherwise dead-letters it. {_FOLLOW}"
    ),
    "dead-lettered": "The event was dead-lettered again with the new file. You can replace that one, too.",
    "overtaken": "Another operator has replaced the file in the meantime, so the event continues with theirs.",
    "skipped": (
        "The file was replaced, but an operator skipped the event before it was completed. "
        "To process it after all, use `{rerun}`."
    ),
    "erased": "The file was replaced, but an operator erased the event, so its outcome is not known.",
}


@with_option_groups
def replace_(
    identity: Identity,
    file: Annotated[
        Path, typer.Argument(help="The corrected or restored file.", metavar="FILE", exists=True, dir_okay=False)
    ],
    *,
    tenant: Annotated[str | None, typer.Option(help="The event's tenant, if others may use the same ID.")] = None,
    dry_run: DryRun = True,
    content_type: Annotated[
        str | None,
        typer.Option(
            help="Media type. Default: the event's, unless the file's extension implies another. Required if the "
            "event's has a charset other than UTF-8."
        ),
    ] = None,
    settle: Annotated[float, age_option("How long to wait for the outcome.")] = cast("float", "2m"),
    target: ConsumerTarget,
    queue: Queue,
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
    with opened(target, queue) as dlq:
        sample = find_messages(dlq, identity, tenant)
        with Replacement.of(dlq, sample.messages, file, content_type=content_type) as replacement:
            table = _replacement_table(replacement)
            warnings = [f"WARNING: {text}" for text in replacement.warnings]
            if dry_run:
                start = "Nothing was changed. To replace the file, add --go."
                lines = [*map(str, replacement.consequences()), *warnings, start]
                terminal.show(lambda: {"dryRun": True, **replacement.document()}, table, *lines, as_json=as_json)
                return
            for warning in warnings:  # before the upload, so that the operator can still interrupt it
                terminal.warn(warning)
            try:
                with terminal.progress() as on_step:
                    result = replacement.run(settle_seconds=settle, on_step=on_step)
            except KeyboardInterrupt:
                terminal.warn("The replacement may be unfinished. To finish it, run the same command again.")
                raise
        terminal.show(partial(_result_document, replacement, result), table, *_result_lines(result), as_json=as_json)
        exit_if_incomplete(sample, failed=not result.succeeded)


def _replacement_table(replacement: Replacement) -> Table:
    event = replacement.new
    old = replacement.old.payload
    items = committed_items(replacement.row)
    return terminal.fields(
        {
            "event": event.message_id,
            "type": event.event_type,
            "tenant": event.tenant_id,
            "old file": f"{format_size(old.content_length)}, {old.content_type}",
            "new file": f"{format_size(event.payload.content_length)}, {event.payload.content_type}",
            "already committed": items and counted(items, "item"),
        }
    )


def _result_document(replacement: Replacement, result: Result) -> dict[str, Any]:
    return {
        "dryRun": False,
        **replacement.document(),
        "outcome": result.outcome,
        "error": result.error,
        "notDeleted": list(result.not_deleted),
    }


def _result_lines(result: Result) -> Iterator[str]:
    yield _OUTCOMES[result.outcome].format(follow=suggest("inbox list"), rerun=suggest("inbox rerun --id ID"))
    if result.error:
        yield result.error
    if result.not_deleted:
        command = suggest("dlq redrive", id=list(result.not_deleted))
        yield (
            f"The old message was not deleted: {', '.join(result.not_deleted)}. "
            f"`{command}` removes it once the event is completed."
        )
