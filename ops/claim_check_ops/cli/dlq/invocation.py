"""Steps that the ``dlq`` commands share: opening the queue, finding the selected messages, and exiting."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Annotated, Any

import typer
from botocore.exceptions import ClientError
from rich.console import Console

from claim_check.errors import ClaimCheckError
from claim_check.inbox.rows import UNFINISHED, is_stuck
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops.operations.dlq import views
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample, find_dlq, selected_messages
from claim_check_ops.operations.dlq.tenants import check_other_tenants
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.lookup import find
from claim_check_ops.operations.events.row_advice import next_step
from claim_check_ops.operations.events.selection import Selection, if_expired
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest

Identity = Annotated[str, typer.Argument(help="Event ID or SQS message ID.", metavar="ID")]


@contextmanager
def open_dlq(
    function: str | None,
    consumer: str | None,
    ingest: str | None,
    url: str | None,
    archive_bucket: str | None,
    *,
    archive: bool,
    source_queue: str | None = None,
    required: bool = True,
) -> Iterator[DeadLetterQueue]:
    """Open the dead-letter queue that the options name, and turn errors in the block into exit codes."""
    with terminal.exit_codes(), exit_on_sigterm():
        dlq = find_dlq(function, consumer, url, archive_bucket, archive=archive, ingest=ingest, required=required)
        name_account(dlq.url)
        try:
            yield replace(dlq, source_queue=source_queue)
        except KeyboardInterrupt:
            terminal.echo("Interrupted. The messages that this command was holding are visible again.", err=True)
            raise typer.Exit(terminal.INTERRUPTED) from None


def receive_sample(
    dlq: DeadLetterQueue, limit: int | None, *, heartbeat: Callable[[], object] = lambda: None, **options: Any
) -> Sample:
    """Read up to ``limit`` messages while showing progress. ``heartbeat`` is called regularly, and may raise."""
    dlq.watch_fifo_archive(heartbeat)
    with terminal.progress(Console(stderr=True), "") as show:

        def on_progress(number: int, total: int) -> None:
            heartbeat()
            show(f"Receiving: {number} of {total}")

        return dlq.sample(limit, **options, on_progress=on_progress)


def exit_if_incomplete(sample: Sample, *, failed: bool = False) -> None:
    """Exit with 1 if the command failed, or couldn't end the visibility timeout of some messages that it received."""
    if failed or sample.hidden:
        raise typer.Exit(terminal.FAILED)


def warn_of_unseen(sample: Sample, *, as_json: bool) -> None:
    """Say on standard error that SQS withheld some messages, if JSON takes the place of the summary."""
    if as_json and sample.complete and sample.unseen:
        terminal.echo(views.summary(sample), err=True)


def messages_with_id(
    dlq: DeadLetterQueue, sample: Sample, identity: str, *, tenant: str | None = None
) -> list[DeadLetteredMessage]:
    """Return the messages that have this ID, or print an error and exit if there are none."""
    named = [message for message in sample.messages if identity in message.ids]
    if named:
        return named
    why = views.why_unseen(at_limit=sample.at_limit)
    unseen = f" About {sample.unseen:,} more could not be received: {why}." if sample.unseen else ""
    listing = suggest("dlq list --messages")
    fix = f" Fix: take an ID from `{listing}`" if sample.seen and not sample.at_limit else ""
    advice = _advice_if_unfinished(dlq, identity, tenant) or f"{if_expired()}{fix}"
    terminal.echo(
        f"{identity} is not among the dead-lettered messages ({sample.seen:,} searched).{unseen} {advice}", err=True
    )
    raise typer.Exit(terminal.FAILED)


def _advice_if_unfinished(dlq: DeadLetterQueue, identity: str, tenant: str | None) -> str | None:
    """Return the state of an event that the consumer is still working on, and the next step."""
    if dlq.ingest is not None:
        return None
    now = dlq.runtime.now()
    try:
        rows = find(dlq.inbox, identity, consumer=dlq.settings.consumer, tenant=tenant)
    except (ClaimCheckError, ClientError):  # permission to search the inbox is optional
        return None
    for row in rows:
        # The message of a stuck row may really have expired.
        if row.state in UNFINISHED and not is_stuck(row, now, after_seconds=DEFAULT_STUCK_SECONDS):
            return next_step(row, dlq.settings, now=now, then="run this command again once it's dead-lettered")
    return None


def report_unmatched(selection: Selection, seen_ids: Collection[str], *, is_partial: bool) -> list[str]:
    """Print and return the values of --id that selected nothing. After a partial read, they may still be right."""
    unmatched = selection.ids_not_among(seen_ids)
    problem = f"no selected message has this ID. {if_expired()} Fix: check the ID and the other options"
    if is_partial:
        problem = "is not among the messages that were read."
    for identity in unmatched:
        terminal.echo(f"--id {identity}: {problem}", err=True)
    return unmatched


def ids_of(messages: Iterable[DeadLetteredMessage]) -> set[str]:
    """Return every ID by which an operator can name these messages."""
    return {identity for message in messages for identity in message.ids}


def unambiguous(
    dlq: DeadLetterQueue,
    selection: Selection,
    *,
    now: float,
    further: Callable[[Sample], Iterable[DeadLetteredMessage]] = lambda _: (),
    heartbeat: Callable[[], object] = lambda: None,
) -> Selection:
    """Before anything is changed, check that ``--id`` values given without ``--tenant`` aren't ambiguous.

    The returned selection is narrowed to the messages that were found and checked. ``further`` is a function that
    returns more messages to consider, in addition to the messages received from the queue.
    """
    if not selection.can_be_ambiguous:
        return selection
    sample = receive_sample(dlq, None, bodies=False, heartbeat=heartbeat)
    sample.messages += further(sample)
    selected = checked_selection(dlq, sample, selection, now)
    return replace(selection, sqs_ids={message.id for message in selected} or selection.ids)


def checked_selection(
    dlq: DeadLetterQueue, sample: Sample, selection: Selection, now: float
) -> list[DeadLetteredMessage]:
    """Return the messages in a sample that match the selection, and warn if another tenant uses a selected ID.

    Raises:
        InvalidSetting: Another tenant has a dead-lettered event with the same ID, and the sample is incomplete. The
            operator may have meant that tenant's message.
    """
    selected = selected_messages(sample, selection, now)
    if selection.can_be_ambiguous:
        check_other_tenants(dlq, list(selection.ids), selected, unseen=sample.unseen)
    return selected
