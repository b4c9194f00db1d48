"""The ``dlq list``, ``dlq show``, and ``dlq export`` commands, which don't change any messages."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer
from rich.console import Console
from rich.filesize import decimal
from rich.table import Table

from claim_check.dead_letters.messages import original_message_id
from claim_check.errors import ErrorCode, InvalidSetting
from claim_check_ops.cli.dlq.invocation import (
    Identity,
    exit_if_incomplete,
    messages_with_id,
    open_dlq,
    receive_sample,
    report_unmatched,
    warn_of_unseen,
)
from claim_check_ops.cli.dlq.options import (
    Archive,
    ArchiveBucket,
    Causes,
    Count,
    DlqUrl,
    Errors,
    Everything,
    Ids,
    Ingest,
    Older,
    Reasons,
    Since,
    SourceQueue,
)
from claim_check_ops.operations.dlq import listing, listing_views, views
from claim_check_ops.operations.dlq.export import check_new, export_message
from claim_check_ops.operations.dlq.file_names import files_of
from claim_check_ops.operations.dlq.inbox_copies import messages_to_export
from claim_check_ops.operations.dlq.planner import Planned, RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
from claim_check_ops.operations.dlq.tenants import check_other_tenants
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, Unreadable
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import (
    Consumer,
    Function,
    Tenants,
    Types,
)
from claim_check_ops.shell.running_command import running_command
from claim_check_ops.shell.suggestions import suggest, suggest_aws
from claim_check_ops.shell.terminal import AsJson, counted, wrapped_command

DEFAULT_SAMPLE: Final = 1000

_LOG_SECONDS: Final = 3600
"""How long before a message was dead-lettered to start the search for its log entries."""


def list_(
    *,
    reason: Reasons = None,
    error: Errors = None,
    cause: Causes = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    since: Since = None,
    limit: Count = DEFAULT_SAMPLE,
    everything: Everything = False,
    messages: Annotated[bool, typer.Option("--messages", help="Also print a line for each message.")] = False,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print the names of the messages' files.")] = False,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """List dead-lettered messages, grouped by error, with the next command to run for each error.

    Listing changes nothing. Messages are received and made visible again right away, even after Ctrl-C. From a FIFO
    queue, SQS returns at most ten messages per message group ID.

    The filters are the same as for `redrive`, and apply only to the messages that were read (see --all).

    For each error, the output says whether its messages can be redriven. That answer is based on only the first ten
    messages whose events are unfinished. To check every message, run `redrive` without --go. A message whose event has
    since been completed is obsolete, so a redrive deletes it without sending it.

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
    with open_dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue
    ) as dlq:
        began_at = dlq.runtime.now()
        by_cause = listing.Groups(dlq, reveal=reveal)
        rows = []
        claims = []
        seen_ids: set[str] = set()

        def count(message: DeadLetteredMessage) -> None:
            if not selection.matches(message, now=began_at):
                return
            seen_ids.update(message.ids.intersection(selection.ids))
            by_cause.add(message)
            if messages and message.claim is not None:
                claims.append(message)
            if messages or as_json:
                retention = dlq.settings.inbox_ttl_seconds
                deadline = by_cause.planner.deadline(message)
                row = views.message_document(
                    message, now=dlq.runtime.now(), retention_seconds=retention, deadline=deadline
                )
                rows.append(row | {"files": files_of(dlq.settings, message) if reveal else None})

        sample = receive_sample(dlq, None if everything else limit, keep=count, bodies=False)
        rows = listing.with_checked_payloads(rows, claims, dlq, by_cause.planner)
        groups = list(by_cause.documents(partial(suggest, "dlq"), _filters(selection)))
        selected = sum(group["messages"] for group in groups)
        document = {
            "seen": sample.seen,
            "unseen": sample.unseen,
            "selected": selected,
            "about": sample.totals,
            "countedAll": sample.counted_all,
            "complete": sample.complete and not sample.at_limit,
            "hidden": sorted(sample.hidden),
            "otherQueues": dict(sample.other_queues),
            "groups": groups,
            "messages": rows,
        }
        lines = [line for group in groups for line in listing_views.group_lines(group)]
        tables = [views.messages_table(rows)] if messages and rows else []
        summary = views.summary(sample)
        if selection != Selection():
            summary = f"{counted(selected, 'message matches', 'messages match')}. {summary}"
        hints = ["To see the names of files, add --reveal."] if by_cause.has_files and not reveal else []
        terminal.show(document, *lines, *tables, summary, *hints, as_json=as_json)
        report_unmatched(selection, seen_ids, is_partial=sample.is_partial)
        warn_of_unseen(sample, as_json=as_json)
        exit_if_incomplete(sample, failed=sample.at_limit)


def show(
    identity: Identity,
    *,
    details: Annotated[
        bool, typer.Option("--details", help="Also print all fields of the message, its envelope and its inbox row.")
    ] = False,
    reveal: Annotated[bool, typer.Option("--reveal", help="Print the body, with its payload or object key.")] = False,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: AsJson = False,
) -> None:
    """Show why a message was dead-lettered, and what to run next.

    The payload and the object key are printed only with --reveal. For all other fields, use --details or --json.

    Exits with 0 on success, 1 if the message was not found, and 2 on a usage error.
    """
    with open_dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue
    ) as dlq:
        sample = receive_sample(
            dlq,
            None,
            keep=lambda message: identity in message.ids,
            visit=lambda _, messages: any(identity in message.ids for message in messages),
        )
        named = messages_with_id(dlq, sample, identity)
        check_other_tenants(dlq, [identity], named)
        now = dlq.runtime.now()
        retention = dlq.settings.inbox_ttl_seconds
        planner = RedrivePlanner(dlq)
        deadlines = map(planner.deadline, named, dlq.inspector.check_payloads(named))
        rows = [
            views.details(message, now=now, retention_seconds=retention, reveal=reveal, deadline=deadline)
            for message, deadline in zip(named, deadlines, strict=True)
        ]
        steps = [] if as_json else planner.plan(named)  # a plan needs more permissions
        parts: list[Table | str] = []
        for step, row in zip(steps, rows, strict=False):
            is_missing = step.code == ErrorCode.MISSING_PAYLOAD
            facts = views.summary_table(step.message, now=now, deadline=step.deadline, is_missing=is_missing)
            parts += [views.headline(step.message), facts]
            if details:
                parts += ["", views.details_table(row)]
            elif reveal:
                parts += ["", terminal.fields({"body": row["body"]})]
            parts += ["", *_where_it_is_logged(dlq, step.message), *_next_commands(step), ""]
        if sample.hidden:
            parts.append(views.summary(sample))
        terminal.show({"messages": rows}, *parts, as_json=as_json)
        exit_if_incomplete(sample)


def export(
    identity: Identity,
    folder: Annotated[Path, typer.Argument(help="A folder that does not exist yet.", metavar="FOLDER")],
    *,
    function: Function = None,
    consumer: Consumer = None,
    ingest: Ingest = None,
    dlq_url: DlqUrl = None,
    source_queue: SourceQueue = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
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
    with open_dlq(
        function, consumer, ingest, dlq_url, archive_bucket, archive=archive, source_queue=source_queue, required=False
    ) as dlq:
        sample, named = _to_export(dlq, identity)
        message = _only_one(named, identity)
        check_other_tenants(dlq, [identity], [message])
        with terminal.progress(Console(stderr=True), f"Exporting {decimal(message.payload_bytes)}"):
            written = export_message(dlq, message, folder)
        document = {
            "sqsMessageId": message.id,
            "tenantId": message.known_tenant,
            "folder": str(folder),
            **terminal.camel_case(asdict(written)),
        }
        lines = list(views.export_lines(message, written, folder))
        if sample.hidden or sample.at_limit:
            lines.append(views.summary(sample))
        warn_of_unseen(sample, as_json=as_json)
        terminal.show(document, *lines, as_json=as_json)
        exit_if_incomplete(sample, failed=written.problem is not None)


def _filters(selection: Selection) -> list[str]:
    """Convert a selection back to CLI options, for the commands that ``dlq list`` suggests.

    ``--reason`` and ``--cause`` are left out, because ``dlq list`` suggests a separate command for each error, and
    fills in those two options from that error.
    """
    values = {
        "--tenant": selection.tenants,
        "--type": selection.types,
        "--id": selection.ids,
        "--error": selection.errors,
    }
    words = [word for option, given in values.items() for value in given for word in (option, value)]
    for option, limit in (("--older-than", selection.older_than), ("--since", selection.newer_than)):
        if isinstance(limit, datetime):
            words += [option, limit.isoformat()]
        elif limit is not None:
            words += [option, f"{limit:.3f}".rstrip("0").rstrip(".") + "s"]
    return words


def _to_export(dlq: DeadLetterQueue, identity: str) -> tuple[Sample, list[DeadLetteredMessage]]:
    """Find the messages with an ID in the dead-letter queue, or else in the inbox. Exit if there are none."""
    sample = Sample()
    if not dlq.is_missing:
        sample = receive_sample(
            dlq,
            None,
            keep=lambda message: identity in message.ids,
            visit=lambda _, messages: any(message.id == identity for message in messages),  # other IDs are not unique
        )
    if not sample.messages and dlq.ingest is None and (kept := messages_to_export(dlq, identity)):
        return sample, kept
    if dlq.is_missing:
        fix = f"take an ID from `{suggest('inbox list', consumer=dlq.settings.service)}`"
        terminal.echo(f"No blocking or skipped event has the ID {identity}. Fix: {fix}", err=True)
        raise typer.Exit(terminal.FAILED)
    return sample, messages_with_id(dlq, sample, identity)


def _only_one(named: Sequence[DeadLetteredMessage], identity: str) -> DeadLetteredMessage:
    """Return the one message that an ID refers to. If there are several copies of it, return the latest.

    Raises:
        InvalidSetting: Different messages have this ID.
    """
    candidates = [message for message in named if message.id == identity] or named
    if len({(message.inbox_key, message.delivery.body) for message in candidates}) > 1:
        choices = ", ".join(f"{message.id} (tenant {message.tenant_id}, {message.reason})" for message in candidates)
        raise InvalidSetting(f"{identity}: {len(candidates)} messages have this ID. Fix: name one of these: {choices}")
    return max(candidates, key=lambda message: message.arrived_at)


def log_advice(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> tuple[str, str]:
    """Return where to find the log entries of a message's last attempts, and the command for that, if there is one."""
    logged_id = original_message_id(message.delivery)
    if running_command().local:
        return "Its errors and tracebacks are in the output of `claim-check local up`.", ""
    if dlq.log_group is None:
        return f"To see where it failed, search the consumer's log for {logged_id}.", ""
    command = suggest_aws(
        "aws logs filter-log-events --log-group-name {} --start-time {} "
        "--filter-pattern {} --query 'events[].[message]' --output text",
        dlq.log_group,
        int(1000 * (message.dead_lettered_at - _LOG_SECONDS)),
        json.dumps(logged_id),
    )
    return "To see where it failed, read its log entries:", command


def _where_it_is_logged(dlq: DeadLetterQueue, message: DeadLetteredMessage) -> list[str]:
    if isinstance(message.refusal, Unreadable):
        return []
    advice, command = log_advice(dlq, message)
    return [advice, *wrapped_command(command, indent=4)]


def _next_commands(step: Planned) -> Iterator[str]:
    """Yield the commands to suggest for a message. All of them are safe to run, because they only read or preview."""
    message = step.message
    if step.action == "stay":
        yield step.why_it_stays
    elif step.action == "send" and step.is_about_uploads:
        yield f"Before you redrive it: {step.text}."
    if not isinstance(message.refusal, Unreadable):
        has_payload = message.refusal is None and step.code not in {
            ErrorCode.MISSING_PAYLOAD,
            ErrorCode.CHECKSUM_MISMATCH,
        }
        yield "To run your handler on it:" if has_payload else "To save the message:"
        yield from wrapped_command(suggest("dlq export", message.id, "FOLDER"), indent=4)
    replacing = []
    if listing.suggests_replace(step):
        replacing = ["To continue with a corrected or restored file:"]
        replacing += wrapped_command(suggest("dlq replace", message.id, "FILE"), indent=4)
    replace_first = bool(replacing) and message.has_invalid_payload
    if replace_first:
        yield from replacing
    if step.action != "stay":
        if replace_first:
            yield listing_views.REDRIVE_NEEDS_A_CHANGE
        yield "To preview a redrive:" if step.action == "send" else f"It is obsolete: {step.text}. To remove it:"
        yield from wrapped_command(suggest("dlq redrive", "--id", message.id), indent=4)
    if not replace_first:
        yield from replacing
    if step.stays_for_good and not isinstance(message.refusal, Unreadable):  # a deletion needs a backup
        yield "To preview deleting it:"
        yield from wrapped_command(suggest("dlq delete", "--id", message.id), indent=4)
