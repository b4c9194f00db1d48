"""The ``claim-check dlq`` commands."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial, reduce
from itertools import compress
from pathlib import Path
from typing import Annotated, Any, Final, cast

import typer
from rich.console import Console
lazy from rich.table import Table
lazy from rich.text import Text

from claim_check.errors import ErrorCode
from claim_check_ops.cli.targets import ConsumerOrIngestTarget, ConsumerTarget, OptionGroup, with_option_groups
from claim_check_ops.discovery.catalog import Target
from claim_check_ops.operations.dlq.listing import (
    DEFAULT_SAMPLE,
    ConsumerListing,
    ListedMessage,
    Listing,
    list_consumer,
    list_messages,
    several_consumers,
    show_message,
)
from claim_check_ops.operations.dlq.queue import AT_LIMIT, DeadLetterQueue, Observer, Sample, find_dlq
from claim_check_ops.operations.dlq.redrive import DEFAULT_RATE, Estimate, Plan, Preview, plan_document
from claim_check_ops.operations.dlq.replacement import Outcome, Replacement, Result, find_messages
from claim_check_ops.operations.dlq.selecting import NoSuchMessage, unmatched_ids
from claim_check_ops.operations.dlq.sending import OnProgress, RedriveOptions
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, Unreadable, without_values
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import (
    BytesPerSecond,
    DryRun,
    Note,
    Rate,
    Tenants,
    Types,
    parse_duration,
    parse_since,
)
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import AsJson, wrapped, wrapped_command
from claim_check_ops.shell.text import camel_case, common_text, counted, format_duration, format_size
lazy from claim_check.dead_letters.exported import ENVELOPE_FILE, MESSAGE_FILE, UNVERIFIED_PAYLOAD_FILE
lazy from claim_check_ops.operations.dlq import views
lazy from claim_check_ops.operations.dlq.announcement import stop_all
lazy from claim_check_ops.operations.dlq.deletion import Deleted, delete, inbox_warning
lazy from claim_check_ops.operations.dlq.export import Export, check_new, export_message, find_message
lazy from claim_check_ops.operations.dlq.groups import Group, Replaceable, suggests_replace
lazy from claim_check_ops.operations.dlq.pace import Limit
lazy from claim_check_ops.operations.dlq.planner import Planned, RedrivePlanner
lazy from claim_check_ops.operations.dlq.redrive import plan as plan_redrive
lazy from claim_check_ops.operations.dlq.report import Report, Stayed
lazy from claim_check_ops.operations.dlq.role import ConsumerRole
lazy from claim_check_ops.operations.dlq.summaries import (
    PARTICIPLES,
    REDRIVE_NEEDS_A_CHANGE,
    by_cause,
    estimate_in_words,
    group_facts,
    report_lines,
    why_it_stays,
)
lazy from claim_check_ops.operations.dlq.views import Verb
lazy from claim_check_ops.operations.events.advice import committed_items

app = typer.Typer(
    help="Inspect and redrive dead-lettered messages. Run `list` to see why they failed, and fix the cause. Then "
    "preview the redrive with `redrive`, and start it with `redrive --go`.",
    short_help="Inspect and redrive dead-lettered messages.",
    no_args_is_help=True,
)

Identity = Annotated[str, typer.Argument(help="Event ID or SQS message ID.", metavar="ID")]
DlqUrl = Annotated[str | None, typer.Option(help="URL of the dead-letter queue. Default: the consumer's.")]

_MAX_CAUSES: Final = 20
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


def _repeatable(flag: str, description: str) -> Any:
    return typer.Option(flag, help=f"{description} Repeatable.")


def _time(description: str) -> Any:
    return typer.Option(parser=parse_since, metavar="TIME", help=description)


def _age(description: str) -> Any:
    return typer.Option(parser=parse_duration, metavar="AGE", help=description)


def _selection(
    *,
    reason: Annotated[list[str] | None, _repeatable("--reason", "Only this reason, as printed by `list`.")] = None,
    error: Annotated[
        list[str] | None, _repeatable("--error", "Only errors that contain these whole words, such as `orders.py:42`.")
    ] = None,
    cause: Annotated[
        list[str] | None, _repeatable("--cause", "Only the group with this ID, as printed by `list`.")
    ] = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Annotated[
        list[str] | None, _repeatable("--id", "Event ID or SQS message ID. Add --tenant if several tenants use it.")
    ] = None,
    # These are float | datetime | None, but Typer doesn't support unions.
    older_than: Annotated[Any, _time("Only messages dead-lettered before then: 15m, 3d, 2026-07-06T10:00Z.")] = None,
    since: Annotated[Any, _time("Only messages dead-lettered since then: 2h, 3d, 2026-07-06T10:00Z.")] = None,
) -> Selection:
    return Selection(
        reasons=reason or (),
        errors=error or (),
        causes=cause or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=since,
    )


@dataclass(frozen=True, kw_only=True)
class _QueueOptions:
    dlq_url: DlqUrl = None
    source_queue: Annotated[
        str | None,
        typer.Option(
            help="Name of the queue that the messages came from, such as a former one. Default: the consumer's."
        ),
    ] = None
    archive: Annotated[bool, typer.Option("--archive/--no-archive", help="Include archived messages.")] = True
    archive_bucket: Annotated[str | None, typer.Option(help="Archive bucket. Default: the deployed one.")] = None


Filters = Annotated[Selection, OptionGroup(_selection)]
Queue = Annotated[_QueueOptions, OptionGroup(_QueueOptions)]


class Terminal(Observer):
    def warn(self, text: str, command: str = "") -> None:
        for line in (text, *wrapped_command(command, indent=2)):
            terminal.warn(line)

    def reading(self) -> AbstractContextManager[Callable[[str], object]]:
        return terminal.progress(Console(stderr=True), "")


@contextmanager
def _exit_codes() -> Iterator[None]:
    with terminal.exit_codes(), exit_on_sigterm():
        try:
            yield
        except NoSuchMessage as error:
            terminal.warn(str(error))
            raise typer.Exit(terminal.FAILED) from None
        except KeyboardInterrupt:
            terminal.warn("Interrupted. The messages that this command was holding are visible again.")
            raise typer.Exit(terminal.INTERRUPTED) from None


@contextmanager
def _opened(target: Target, queue: _QueueOptions, *, required: bool = True) -> Iterator[DeadLetterQueue]:
    with terminal.exit_codes(), exit_on_sigterm():
        dlq = find_dlq(target, queue.dlq_url, queue.archive_bucket, archive=queue.archive, required=required)
        name_account(dlq.url)
    with _exit_codes():
        yield replace(dlq, source_queue=queue.source_queue, observer=Terminal())


def _exit_if_incomplete(sample: Sample, *, failed: bool = False) -> None:
    """Exit with 1 if the command failed, or couldn't end the visibility timeout of some messages that it received."""
    if failed or sample.hidden:
        raise typer.Exit(terminal.FAILED)


def _warn_of_unseen(sample: Sample, *, as_json: bool) -> None:
    """Say on standard error that SQS withheld some messages, if JSON takes the place of the summary."""
    if as_json and sample.complete and sample.unseen:
        terminal.warn(views.summary(sample))


# --- Inspecting -----------------------------------------------------------------------------------------------------


@app.command("list")
@with_option_groups
def list_(
    *,
    selection: Filters,
    limit: Annotated[int, typer.Option(min=1, help="Maximum number of messages to read.")] = DEFAULT_SAMPLE,
    everything: Annotated[bool, typer.Option("--all", help="Read all messages.")] = False,
    messages: Annotated[bool, typer.Option("--messages", help="Also print a line for each message.")] = False,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print the names of the messages' files.")] = False,
    target: ConsumerOrIngestTarget,
    queue: Queue,
    as_json: AsJson = False,
) -> None:
    """List dead-lettered messages, grouped by error, with the next command to run for each error.

    Listing changes nothing. Messages are received and made visible again right away, even after Ctrl-C. From a FIFO
    queue, SQS returns at most ten messages per message group ID.

    If you have several consumers and name none, each one's messages are listed, up to --limit. The JSON then has
    `consumers`, a list in which each entry also has the consumer's `name`, and an `error` if it couldn't be read. To
    list an ingest's messages, pass --ingest.

    The filters are the same as for `redrive`, and apply only to the messages that were read (see --all).

    For each error, about ten messages are checked to see whether they can be redriven. To check every message, run
    `redrive` without --go. In the JSON, `canBeSentBack` is `yes` or `no` only if no message is `unchecked`. Otherwise,
    it's `some` or `unknown`. A message whose event has since been completed is obsolete, so a redrive deletes it
    without sending it.

    If SQS itself dead-lettered a message, the reason comes from the inbox. The reason is `Untraced` if the inbox has no
    record of the message. Its age counts from its last attempt if the inbox still has that time, and otherwise from
    when it was sent.

    Redrive a message before its deadline, which is when it's deleted from the dead-letter queue or the archive, or
    becomes too old for a redrive. In the JSON, `redriveLeftDays` counts down to that deadline, whereas
    `retentionLeftDays` is how long the payload and the inbox row are kept.

    Your handler's errors are grouped by type and line, and other errors by their message. An S3 ingest has no inbox, so
    only error codes are shown for its messages.

    With --reveal, the first ten files are named for each error, and --messages names the file of every message. Names
    are shown for files uploaded to a load_from location, an S3 ingest's objects, and other producers' objects. They
    aren't shown for payloads that the library has stored.

    For a large archive, the oldest messages are read, and the count is a minimum (`countedAll` is false in the JSON).
    Pass --all to count everything. A FIFO archive may have to be read in full first.

    In the JSON, `complete` means that no limit ended the read. SQS can still withhold messages that wait behind others
    in their FIFO group, or that another reader holds. `unseen` is the approximate number of messages that weren't read,
    so also check that it's 0. It's based on SQS's count, which can lag by a minute.

    Exits with 0 on success, 1 if an AWS request fails or the list ends at SQS's limit of about 120,000 messages in
    flight, and 2 on a usage error.
    """
    read = partial(
        list_messages,
        selection=selection,
        limit=None if everything else limit,
        each=messages or as_json,
        check_payloads=messages,
        reveal=reveal,
    )
    describe = partial(_listing_parts, is_filtered=selection != Selection(), reveal=reveal)
    with terminal.exit_codes():
        names_queue = not target.is_empty or queue != _QueueOptions(archive=queue.archive)
        consumers = [] if names_queue else several_consumers()
    if consumers:
        with _exit_codes():
            listings = [list_consumer(one, read, Terminal(), archive=queue.archive) for one in consumers]
        _show_consumers(listings, describe, selection, as_json=as_json)
        return
    with _opened(target, queue) as dlq:
        found = read(dlq)
        terminal.show(found.document(), *describe(found), as_json=as_json)
        unmatched_ids(dlq.observer, selection, found.seen_ids, is_partial=found.sample.is_partial)
        _warn_of_unseen(found.sample, as_json=as_json)
        _exit_if_incomplete(found.sample, failed=found.sample.at_limit)


def _show_consumers(
    listings: Sequence[ConsumerListing],
    describe: Callable[[Listing], Iterable[Table | str]],
    selection: Selection,
    *,
    as_json: bool,
) -> None:
    parts: list[Table | str] = []
    for one in listings:
        if one.error:
            parts += [f"Consumer {one.name} could not be read. {one.error}", ""]
        elif one.listing is None:
            parts += [f"Consumer {one.name} has no dead-letter queue: a message that fails blocks its group.", ""]
        else:
            parts += [f"Consumer {one.name}:", *describe(one.listing), ""]
    terminal.show({"consumers": [one.document() for one in listings]}, *parts[:-1], as_json=as_json)
    found = [one.listing for one in listings if one.listing is not None]
    has_error = any(one.error for one in listings)
    seen_ids = {identity for one in found for identity in one.seen_ids}
    unmatched_ids(Terminal(), selection, seen_ids, is_partial=has_error or any(one.sample.is_partial for one in found))
    for one in listings:
        if as_json and one.listing and one.listing.sample.complete and one.listing.sample.unseen:
            terminal.warn(f"{one.name}: {views.summary(one.listing.sample)}")
    if has_error or any(one.sample.at_limit or one.sample.hidden for one in found):
        raise typer.Exit(terminal.FAILED)


def _listing_parts(found: Listing, *, is_filtered: bool, reveal: bool) -> Iterator[Table | str]:
    for group in found.groups:
        yield from group_lines(group)
    if found.messages:
        yield messages_table(found.messages)
    matching = f"{counted(found.selected, 'message matches', 'messages match')}. " if is_filtered else ""
    yield matching + views.summary(found.sample)
    if found.has_files and not reveal:
        yield "To see the names of files, add --reveal."


def group_lines(group: Group) -> Iterator[str]:
    yield from wrapped(": ".join(filter(None, (f"{group.messages:,} {group.reason}", group.error))))
    for line in group_facts(group):
        yield from wrapped(line, indent=4)
    for address in group.files or ():
        yield f"    File: {address}"
    if group.files and group.has_more_files:
        yield from wrapped("There are more files; --messages lists all.", indent=4)
    if group.replaceable and group.file_is_at_fault:
        which = "the file" if group.messages == 1 else "each file (--messages lists their IDs)"
        yield from wrapped(f"Correct {which} and replace it.", indent=4)
        yield from _replace_lines(group, group.replaceable)
        if group.can_be_sent_back != "no":
            yield from wrapped(REDRIVE_NEEDS_A_CHANGE, indent=4)
    yield from wrapped_command(group.next_command, indent=6)
    if group.messages > 1 and group.next_command != group.preview_command:  # `show` explains only one of them
        yield from wrapped_command(group.preview_command, indent=6)
    if group.replaceable and not group.file_is_at_fault:
        yield from wrapped("If the file is at fault, replace it with a corrected or restored one.", indent=4)
        yield from _replace_lines(group, group.replaceable)
    if group.messages > 1:
        yield from _load_lines(group)


def _replace_lines(group: Group, event: Replaceable) -> Iterator[str]:
    if group.messages > 1:  # another event's file would be loaded as this one's
        file = f" ({event.file})" if event.file else ""
        yield from wrapped(f"For {event.event_id} of tenant {event.tenant_id}{file}:", indent=4)
    yield from wrapped_command(event.command, indent=6)


def _load_lines(group: Group) -> Iterator[str]:
    for load in group.loads:
        items = counted(load.committed_items, "item")
        event = f"{load.event_id or load.sqs_message_id} of tenant {load.tenant_id}"
        yield from wrapped(f"Partly loaded: {event}, {items} committed. {load.error or ''}".rstrip(), indent=4)
        if load.replace_command:
            yield from wrapped_command(load.replace_command, indent=6)
    if group.loads and (more := group.partly_loaded - len(group.loads)) > 0:
        yield from wrapped(f"{counted(more, 'more is', 'more are')} partly loaded; --messages lists all.", indent=4)


def messages_table(messages: Sequence[ListedMessage]) -> Table:
    columns: dict[str, list[object]] = {
        "!ID": [one.sqs_message_id for one in messages],
        "event": [one.message_id for one in messages],
        "reason": [one.reason for one in messages],
        "tenant": [one.tenant_id for one in messages],
        "type": [one.event_type for one in messages],
        ">attempts": [one.attempts for one in messages],
        ">payload": [format_size(one.payload_bytes) for one in messages],
        ">age": [format_duration(one.age_seconds) for one in messages],
        ">retention left": [_time_left(one) for one in messages],
    }
    if any(one.committed_items for one in messages):
        columns[">committed items"] = [one.committed_items and f"{one.committed_items:,}" for one in messages]
    if any(one.files for one in messages):
        columns["!file"] = [", ".join(one.files or ()) for one in messages]
    return terminal.table(None, columns, zip(*columns.values(), strict=True))


def _time_left(message: ListedMessage) -> Text | str | None:
    if message.payload_missing:
        return Text("payload missing", style="red")
    days = message.redrive_left_days
    if days is None:
        return None
    return Text(views.format_days(days), style="red") if days < 1 else views.format_days(days)


def _export_lines(message: DeadLetteredMessage, written: Export, folder: Path) -> Iterator[str]:
    files = ", ".join(filter(None, (MESSAGE_FILE, ENVELOPE_FILE, written.payload_file)))
    if message.known_tenant is not None:
        yield f"Exported {message.event_id or message.id} of tenant {message.known_tenant}."
    yield f"Wrote {files} to {folder}. The message stays where it is."
    if written.problem is not None:
        yield f"The payload could not be saved, so you can't run a handler on this export. {written.problem}."
        return
    if written.payload_file == UNVERIFIED_PAYLOAD_FILE:
        yield "The payload is not verified: its producer recorded no SHA-256."
    yield "To run your handler on it:"
    yield "    from claim_check.testing import run_exported"
    yield f"    run_exported(handler, {str(folder)!r})"


@app.command()
@with_option_groups
def show(
    identity: Identity,
    *,
    details: Annotated[
        bool, typer.Option("--details", help="Also print all fields of the message, its envelope and its inbox row.")
    ] = False,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print the body, with its payload or object key.")] = False,
    target: ConsumerOrIngestTarget,
    queue: Queue,
    as_json: AsJson = False,
) -> None:
    """Show why a message was dead-lettered, and what to run next.

    The payload and the object key are printed only with --reveal. For all other fields, use --details or --json.

    Exits with 0 on success, 1 if the message was not found, and 2 on a usage error.
    """
    with _opened(target, queue) as dlq:
        sample, found = show_message(dlq, identity)
        steps = [] if as_json else RedrivePlanner(dlq).plan(sample.messages)  # a plan needs more permissions
        parts: list[Table | str] = []
        for step, shown in zip(steps, found, strict=False):
            is_missing = step.code == ErrorCode.MISSING_PAYLOAD
            facts = views.main_facts(step.message, now=dlq.runtime.now(), deadline=step.deadline, is_missing=is_missing)
            parts += [views.headline(step.message), terminal.fields(facts)]
            if details:
                parts += ["", terminal.fields(dict(views.labeled(shown.document(reveal=reveal))))]
            elif reveal:
                parts += ["", terminal.fields({"body": shown.message.delivery.body})]
            parts += ["", *_next_commands(dlq, step), ""]
        if sample.hidden:
            parts.append(views.summary(sample))
        terminal.show({"messages": [shown.document(reveal=reveal) for shown in found]}, *parts, as_json=as_json)
        _exit_if_incomplete(sample)


def _next_commands(dlq: DeadLetterQueue, step: Planned) -> Iterator[str]:
    """Yield the commands to suggest for a message. All of them are safe to run, because they only read or preview."""
    message = step.message
    is_readable = not isinstance(message.refusal, Unreadable)
    if is_readable:
        yield from offer(*views.log_advice(dlq, message))
    if step.action == "stay":
        yield why_it_stays(step)
    elif step.action == "send" and step.is_about_uploads:
        yield f"Before you redrive it: {step.text}."
    if is_readable:
        lacks_payload = message.refusal or step.code in {ErrorCode.MISSING_PAYLOAD, ErrorCode.CHECKSUM_MISMATCH}
        purpose = "To save the message:" if lacks_payload else "To run your handler on it:"
        yield from offer(purpose, suggest("dlq export", message.id, "FOLDER"))
    replacing = []
    if suggests_replace(step):
        replacing = offer("To continue with a corrected or restored file:", suggest("dlq replace", message.id, "FILE"))
    redriving = []
    if step.action != "stay":
        purpose = "To preview a redrive:" if step.action == "send" else f"It is obsolete: {step.text}. To remove it:"
        redriving = offer(purpose, suggest("dlq redrive", "--id", message.id))
    elif step.needs_setting:
        redriving = offer("After the deployment, preview a redrive:", suggest("dlq redrive", "--id", message.id))
    if replacing and redriving and message.has_invalid_payload:
        yield from (*replacing, REDRIVE_NEEDS_A_CHANGE, *redriving)
    else:
        yield from (*redriving, *replacing)
    if step.stays_for_good and is_readable:  # a deletion needs a backup
        purpose = "If it doesn't belong here, preview deleting it:" if step.needs_setting else "To preview deleting it:"
        yield from offer(purpose, suggest("dlq delete", "--id", message.id))


def offer(purpose: str, command: str) -> list[str]:
    return [purpose, *wrapped_command(command, indent=4)]


@app.command()
@with_option_groups
def export(
    identity: Identity,
    folder: Annotated[Path, typer.Argument(help="A folder that does not exist yet.", metavar="FOLDER")],
    *,
    target: ConsumerOrIngestTarget,
    queue: Queue,
    as_json: AsJson = False,
) -> None:
    """Write a failed message and its payload to private files, so that you can run your handler on it.

    The message can be dead-lettered, blocking its FIFO group, or skipped with `inbox skip`. A blocking or skipped
    message is read from the inbox, so the order of the group and the message's receive count are not affected.

    The message stays where it is. The payload is read with your credentials, from locations that the consumer trusts,
    and is saved only if it matches its claim. Pass the folder to `claim_check.testing.run_exported`.

    The folder has a `.gitignore` that keeps it out of Git, and these files:

    - `message.json`: the body and attributes, as they were in SQS.
    - `envelope.json`: the fields that the handler saw, or a `problem` that explains why it can't run.
    - `payload`: the payload. It's named `unverified-payload` if the producer recorded no SHA-256, as with an Extended
      Client or an ingest.

    The payload file is left out if the consumer can't parse the body, if the payload is missing or doesn't match its
    claim, or if the claim points to a location that the consumer may not read. For an ingest, the payload file is also
    left out if the object has been replaced or removed, or if the notification isn't about exactly one object. If S3
    denies access or doesn't respond, nothing is written.

    From a FIFO dead-letter queue, you can export only the first ten messages of each group.

    If the pipeline has no dead-letter queue, the whole inbox is searched for an event ID. If several tenants have a
    blocking or skipped event with that ID, the command stops and lists their row keys. Pass a row key as the ID to
    choose one, or to avoid the search.

    Exits with 0 on success, 1 if the message was not found, its payload could not be saved, or an AWS request fails,
    2 on a usage error, and 130 if interrupted.
    """
    with terminal.exit_codes():
        check_new(folder)
    with _opened(target, queue, required=False) as dlq:
        sample, message = find_message(dlq, identity)
        with terminal.progress(Console(stderr=True), f"Exporting {format_size(message.payload_bytes)}"):
            written = export_message(dlq, message, folder)
        document = {
            "sqsMessageId": message.id,
            "tenantId": message.known_tenant,
            "folder": str(folder),
            **camel_case(asdict(written)),
        }
        lines = list(_export_lines(message, written, folder))
        if sample.hidden or sample.at_limit:
            lines.append(views.summary(sample))
        _warn_of_unseen(sample, as_json=as_json)
        terminal.show(document, *lines, as_json=as_json)
        _exit_if_incomplete(sample, failed=written.problem is not None)


# --- Redriving ------------------------------------------------------------------------------------------------------


@app.command()
@with_option_groups
def redrive(
    context: typer.Context,
    *,
    selection: Filters,
    dry_run: DryRun = True,
    rate: Rate = DEFAULT_RATE,
    max_bytes_per_second: BytesPerSecond = None,
    limit: Annotated[int | None, typer.Option(min=1, help="Maximum number of messages to redrive.")] = None,
    to: Annotated[
        str | None, typer.Option(help="Name of the queue to send to. Default: the queue that each message came from.")
    ] = None,
    canary: Annotated[
        bool, typer.Option("--canary/--no-canary", help="Redrive one message first, and wait until it completes.")
    ] = True,
    # `parse_duration` parses the defaults, too.
    canary_timeout: Annotated[float, _age("How long the first message may take.")] = cast("float", "2m"),
    check_role: Annotated[bool, typer.Option(help="Ask IAM whether the consumer's role may read the payloads.")] = True,
    max_failures: Annotated[int, typer.Option(min=0, help="Stop when more messages than this fail again.")] = 5,
    settle: Annotated[float, _age("How long to wait for the outcome of the last messages.")] = cast("float", "30s"),
    target: ConsumerOrIngestTarget,
    queue: Queue,
    as_json: AsJson = False,
) -> None:
    """Redrive dead-lettered messages to the queues they came from. Without --go, print what would be done.

    A message stays in the dead-letter queue if the consumer would reject it before calling the handler, or if its
    payload is missing, inaccessible, changed, or about to expire. Messages whose events are already completed are
    deleted. A skipped event's message that SQS moved is first copied to the inbox, and stays if you can't write there.

    Messages that arrive during the redrive are listed and left, unless you name them with --id. They don't change the
    exit code. Those that SQS moves to the dead-letter queue can't be dated, and may be sent. If they arrive faster than
    --rate, add --limit so that the redrive ends.

    Each message is sent as a copy with the same body, attributes, trace header, and message group, except that the
    `redrive` attribute replaces `deadLettered`. The original is deleted once SQS has accepted the copy. To continue an
    interrupted redrive, run the same command again.

    By default, the command first redrives one message as a test (the canary), and waits until it completes. With
    --ingest, the command skips this test, and does not wait to see whether any message succeeds. If a message had
    crashed its process, another crash shows only when its lease runs out. The command waits for that too, unless you
    pass --settle or --no-canary.

    If several consumers share a dead-letter queue, the `dlq` commands select only the messages from your consumer's
    queue, and count the rest. If --dlq-url names a dead-letter queue other than the consumer's, all of its messages can
    be selected. The consumer's settings then decode them, but the outcome of those that go to another queue is unknown.
    A message has no known source queue if it was sent straight to the dead-letter queue, or was too large to carry its
    dead-letter reason. Such a message can be selected for any of the consumers.

    Archived messages are sent first, in order within each FIFO group. Each is removed from the archive once SQS has
    accepted its copy.

    A running redrive announces itself with a tag on the dead-letter queue. If the process is killed, `status` lists the
    redrive for five more minutes. The messages that it was holding also stay hidden for five minutes, during which
    another redrive can't receive them.

    --older-than and --since count back from the start of the command. A message that SQS moves to the dead-letter queue
    can keep the time when it was sent, so it's dated by its last attempt. Only SQS's time is used if the inbox has no
    attempt for it, or if its event has since been completed, rerun, replaced, or received in another message. It can
    then count as old even though it has just arrived.

    If the filters match nothing, the command lists the values that do exist, and exits with a usage error. An --id that
    several tenants use is also a usage error, unless you add --tenant.

    Exits with 0 if all selected messages were handled; 1 if some were left, failed, or could not be received, an --id
    matches nothing, or the redrive stopped; 2 on a usage error, before anything is changed; and 130 if interrupted.
    An outcome that is still unknown after --settle is not a failure, so check `claim-check status` afterward.
    """
    source = context.get_parameter_source("settle")
    options = RedriveOptions(
        selection=selection,
        limit=Limit(rate=rate, bytes_per_second=max_bytes_per_second),
        max_messages=limit,
        canary_seconds=canary_timeout if canary else None,
        max_failures=max_failures,
        settle_seconds=None if source is None or source.name == "DEFAULT" else settle,
        if_canary_is_slow="increase --canary-timeout",
    )
    with _opened(target, queue) as dlq:
        plan = plan_redrive(dlq if check_role else replace(dlq, role=ConsumerRole()), options, to=to)
        if dry_run:
            _show_preview(plan, plan.preview(), as_json=as_json)
        else:
            report = plan.run(sending_progress)
            show_report(report, as_json=as_json, unmatchedIds=report.unmatched_ids, warnings=plan.warnings)


def _show_preview(plan: Plan, preview: Preview, *, as_json: bool) -> None:
    sample = preview.sample
    document = {
        "dryRun": True,
        **plan_document(preview.steps, plan.options.limit),
        "unmatchedIds": preview.unmatched_ids,
        "outOfOrder": preview.out_of_order,
        "unseen": sample.unseen if sample.complete else 0,  # as with --go, messages beyond --limit don't count
        "otherQueues": dict(sample.other_queues),
        "warnings": list(filter(None, [*plan.warnings, plan.dlq.role.warning, *preview.fifo_warnings])),
    }
    tables = [plan_table(preview.steps)] if preview.steps else []
    summary = views.summary(sample, to_read_all="to preview them too, leave out --limit")
    role = [str(plan.dlq.role)] if preview.has_claims else []
    start = how_to_start(preview, plan.options.limit)
    terminal.show(document, *tables, summary, *role, *preview.fifo_warnings, start, as_json=as_json)
    _warn_of_unseen(sample, as_json=as_json)
    _exit_if_incomplete(sample, failed=not preview.succeeded)


def plan_table(planned: Sequence[Planned], verb: Verb = "redrive") -> Table:
    """Build a table with one row for the messages that are treated alike for the same reason, largest first."""
    groups: dict[tuple[str, str, str | None, str], list[Planned]] = {}
    actions = {"send": verb, "stay": "leave", "done": "delete"}
    for step in planned:
        queue = step.destination.name if step.destination and step.action == "send" else None
        groups.setdefault((actions[step.action], step.code, queue, without_values(step.text)), []).append(step)
    rows = []
    for (action, why, queue, _), steps in sorted(groups.items(), key=lambda item: -len(item[1])):
        size = format_size(sum(step.message.payload_bytes for step in steps))
        text = reduce(common_text, (step.text for step in steps))
        rows.append((action, why, queue, len(steps), size, text))
    headings = "action", "why", "queue", ">messages", ">payload", "explanation"
    is_used = [not rows or any(row[column] for row in rows) for column in range(len(headings))]
    return terminal.table("Plan", compress(headings, is_used), (compress(row, is_used) for row in rows))


def how_to_start(preview: Preview, limit: Limit, verb: Verb = "redrive") -> str:
    estimate = Estimate.of(preview.steps, limit)
    if estimate.messages:
        return f"Nothing was sent. {estimate_in_words(estimate, verb)} To start, add --go."
    if completed := len(preview.with_action("done")):
        return f"There is nothing to send. To delete {counted(completed, 'obsolete message')}, add --go."
    return "There is nothing to send."


def show_report(report: Report, *, as_json: bool, verb: Verb = "redrive", **document: object) -> None:
    stayed = [_stayed_table(report.stayed, verb)] if report.stayed else []
    lines = report_lines(report, verb)
    advice = "To continue, run the same command again."
    if report.canary_lost_place:
        advice = "Run the same command again only once the canary is completed, or its group loses its order."
    interruption = ""
    if report.interrupted:
        interruption = f"The {verb} was interrupted. {advice}"
    elif report.stopped is not None or report.canary_lost_place:
        lines.append(advice)
    result = {"dryRun": False, **document, **report.document()}
    terminal.show(result, *stayed, *lines, as_json=as_json, interruption=interruption)
    if as_json and report.at_limit:
        terminal.warn(f"{AT_LIMIT}.")
    if report.interrupted:
        raise typer.Exit(terminal.INTERRUPTED)
    if report.unmatched_ids or not report.succeeded:
        raise typer.Exit(terminal.FAILED)


def _stayed_table(stayed: Sequence[Stayed], verb: Verb) -> Table:
    rows = (
        (code, len(messages), text, ", ".join(message.id for message in messages[:3]))
        for code, text, messages in by_cause(stayed)
    )
    return terminal.table(f"Not {PARTICIPLES[verb]}", ("why", ">messages", "explanation", "first IDs"), rows)


@contextmanager
def sending_progress(total: int) -> Iterator[OnProgress]:
    with terminal.progress(Console(stderr=True), "") as show:
        sent = 0

        def update(step: str, messages: int, _: int) -> None:
            nonlocal sent
            sent += messages
            count = f"Sent {sent:,} of about {counted(max(sent, total), 'message')}"
            show(count if step == "sent" else f"{count} ({step})")

        yield update


# --- Repairing ------------------------------------------------------------------------------------------------------


@app.command("replace")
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
    settle: Annotated[float, _age("How long to wait for the outcome.")] = cast("float", "2m"),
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
    with _opened(target, queue) as dlq:
        sample = find_messages(dlq, identity, tenant)
        with Replacement.of(dlq, sample.messages, file, content_type=content_type) as replacement:
            document = {"dryRun": dry_run, **replacement.document()}
            table = _replacement_table(replacement)
            warnings = [f"WARNING: {text}" for text in replacement.warnings]
            if dry_run:
                start = "Nothing was changed. To replace the file, add --go."
                terminal.show(document, table, *map(str, replacement.consequences()), *warnings, start, as_json=as_json)
                return
            for warning in warnings:  # before the upload, so that the operator can still interrupt it
                terminal.warn(warning)
            try:
                with terminal.progress(Console(stderr=True), "") as on_step:
                    result = replacement.run(settle_seconds=settle, on_step=on_step)
            except KeyboardInterrupt:
                terminal.warn("The replacement may be unfinished. To finish it, run the same command again.")
                raise
        document |= {"outcome": result.outcome, "error": result.error, "notDeleted": list(result.not_deleted)}
        terminal.show(document, table, *_result_lines(result), as_json=as_json)
        _exit_if_incomplete(sample, failed=not result.succeeded)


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


@app.command()
@with_option_groups
def stop(*, target: ConsumerOrIngestTarget, dlq_url: DlqUrl = None, as_json: AsJson = False) -> None:
    """Stop all redrives from a dead-letter queue, including those that other operators started.

    The redrives stop within seconds, release the messages that they hold, and print their reports. To list the running
    redrives, use `claim-check status`.

    Exits with 0 on success, 1 if an AWS request fails, and 2 on a usage error.
    """
    with _opened(target, _QueueOptions(dlq_url=dlq_url, archive=False)) as dlq:
        try:
            redrives = stop_all(dlq)
        except KeyboardInterrupt:
            terminal.warn("Some redrives may still be running. To stop them, run the same command again.")
            raise
    lines = [f"Stopping {redrive}." for redrive in redrives] or ["No redrive is running."]
    terminal.show({"stopping": [asdict(redrive) for redrive in redrives]}, *lines, as_json=as_json)


@app.command("delete")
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
    with _opened(target, queue) as dlq:
        deleted = delete(dlq, selection, note, dry_run=dry_run, sees_archive=queue.archive)
        document = {"dryRun": dry_run, **deleted.document()}
        terminal.show(document, *_deletion_parts(deleted, dry_run=dry_run), as_json=as_json)
        _warn_of_unseen(deleted.sample, as_json=as_json)
        if warning := inbox_warning(deleted.deletion):
            terminal.warn(warning)
        _exit_if_incomplete(deleted.sample, failed=not deleted.succeeded)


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
