"""The options and output of ``claim-check dlq export``."""

from collections.abc import Iterator
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from claim_check_ops.cli.dlq.options import Identity, Queue
from claim_check_ops.cli.targets import ConsumerOrIngestTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.terminal import AsJson
from claim_check_ops.shell.text import camel_case, format_size
lazy from claim_check.dead_letters.exported import ENVELOPE_FILE, MESSAGE_FILE, UNVERIFIED_PAYLOAD_FILE
lazy from claim_check_ops.cli.dlq.queue import exit_if_incomplete, opened, warn_of_unseen
lazy from claim_check_ops.operations.dlq import views
lazy from claim_check_ops.operations.dlq.export import Export, check_new, export_message, find_message
lazy from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage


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
    check_new(folder)
    with opened(target, queue, required=False) as dlq:
        sample, message = find_message(dlq, identity)
        with terminal.progress(f"Exporting {format_size(message.payload_bytes)}"):
            written = export_message(dlq, message, folder)
        lines = list(_export_lines(message, written, folder))
        if sample.hidden or sample.at_limit:
            lines.append(views.summary(sample))
        warn_of_unseen(sample, as_json=as_json)
        terminal.show(partial(_document, message, written, folder), *lines, as_json=as_json)
        exit_if_incomplete(sample, failed=written.problem is not None)


def _document(message: DeadLetteredMessage, written: Export, folder: Path) -> dict[str, Any]:
    return {
        "sqsMessageId": message.id,
        "tenantId": message.known_tenant,
        "folder": str(folder),
        **camel_case(asdict(written)),
    }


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
