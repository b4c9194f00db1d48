"""The ``claim-check outbox`` commands, which list, retry, discard, and relay committed but unsent messages."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import typer

from claim_check.aws import wiring
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import shared
from claim_check.outbox.failed import Decided, FailedRows
from claim_check.outbox.rows import OutboxRow, unknown_state_of
from claim_check.outbox.sweep import Sweep
from claim_check.settings import RelaySettings
from claim_check_ops.discovery.deployments import relay_settings
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.shell import terminal
from claim_check_ops.shell.process import health
from claim_check_ops.shell.signals import stopped_by_signals
from claim_check_ops.shell.terminal import WRONG_USE, AsJson, counted, exit_codes, format_duration

_DONE: Final[frozenset[Decided]] = frozenset({"retried", "hurried", "discarded"})

MEANINGS: Final[Mapping[Decided, str]] = {
    "retried": "The next sweep sends retried messages.",
    "hurried": "A hurried message's backoff has ended. The next sweep sends it, after any earlier ones of its group.",
    "not failed": "A message that has not failed is pending, was sent or discarded, or does not exist.",
    "unknown state": "A row in an unknown state was written by a newer version, or is damaged.",
    "of another outbox": "To change a message in another outbox, select that outbox with --outbox.",
    "too old": (
        "A message that is too old could outlive its payload or its inbox row in the queues. "
        "Fix: raise the outbox's before_send above the message's age, deploy, and retry it."
    ),
    "payload gone": (
        "A message cannot be sent without its payload. Fix: publish the same event to the same destination with a "
        "Producer, keeping its IDs. Only then discard the message, because that lets its FIFO group continue."
    ),
}

_PENDING_ROWS: Final = 1000
"""The maximum number of pending rows that ``outbox list`` reads to count the messages that are being retried."""

OpenState = Literal["FAILED", "PENDING"]

Outbox = Annotated[str | None, typer.Option(help="Name of the outbox, if you have more than one.")]
Function = Annotated[str | None, typer.Option(help="Lambda function that relays the messages of the outbox.")]
Keys = Annotated[list[str] | None, typer.Argument(help="Keys of rows, as printed by `list`.", metavar="KEY")]

app = typer.Typer(no_args_is_help=True, help="List committed messages that were not sent, and retry or discard them.")


@app.command("list")
def list_rows(
    *,
    state: Annotated[OpenState, typer.Option(help="FAILED: needs your decision. PENDING: will be sent.")] = "FAILED",
    limit: Annotated[int, typer.Option(help="Maximum number of rows to print.", min=1)] = 100,
    outbox: Outbox = None,
    function: Function = None,
    as_json: AsJson = False,
) -> None:
    """List messages that were not sent. When listing failed messages, also print how many are still being retried.

    In the JSON, `complete` is false if --limit left messages out.

    Exits with 0 on success, and 2 on a usage or AWS error.
    """
    with exit_codes(failed=WRONG_USE):
        failed = _failed_rows(outbox, function)
        found = list(islice(failed.rows(state), limit + 1))
        pending = list(islice(failed.rows("PENDING"), _PENDING_ROWS)) if state == "FAILED" else []
    retried = [row for row in pending if row.last_code]
    rows = [_document(row) for row in found[:limit]]
    headings = ("key", "state", "reason", ">attempts", ">age", "next attempt", "event", "type", "group")
    listing = terminal.table(None, headings, map(_cells, rows)) if rows else f"There are no {state.lower()} messages."
    is_complete = len(found) <= limit
    more = [] if is_complete else ["There are more messages. To see them, raise --limit."]
    if retried and not rows:
        listing = "No message has failed permanently."
    terminal.show({"rows": rows, "complete": is_complete}, listing, *more, as_json=as_json)
    if retried:
        at_least = "At least " if len(pending) == _PENDING_ROWS else ""
        count = counted(len(retried), "pending message")
        codes = ", ".join(sorted({row.last_code or "" for row in retried}))
        text = f"{at_least}{count} could not be sent ({codes}) and will be retried. To see why, add --state PENDING."
        terminal.echo(text, err=True)


@app.command()
def retry(
    *,
    keys: Keys = None,
    every: Annotated[bool, typer.Option("--all", help="All rows that failed or are waiting for a retry.")] = False,
    outbox: Outbox = None,
    function: Function = None,
    as_json: AsJson = False,
) -> None:
    """Send failed messages again, and end the backoff of pending ones. The next sweep sends them.

    A blocked FIFO group keeps its order. If a group has continued, its failed messages join the end of it: with --all
    in the order that they had, and otherwise in the order that you name them.

    You can retry a message even if it has waited longer than the outbox's `before_send` limit. The later messages in
    its FIFO group, which it held up, are then sent too, but only for one sweep, which lasts up to a minute. If the
    group needs longer, its next overdue message fails as `TooOld`. Retry again, or send the whole group at once: raise
    `before_send` well above the age of its oldest message, deploy, and then retry.

    A message is not sent if its payload no longer exists or will expire too soon. The payload must outlast the message,
    which could wait in the queue and then in the dead-letter queue. With the default retention periods, you can retry a
    message until it is about 20 days old. You have less time if a receiving pipeline has no dead-letter queue.

    Exits with 0 if all selected messages will be sent, 1 if some will not, and 2 on a usage or AWS error.
    """
    _decide(FailedRows.retry, keys, every=every, hurry=True, outbox=outbox, function=function, as_json=as_json)


@app.command()
def discard(
    *,
    keys: Keys = None,
    every: Annotated[bool, typer.Option("--all", help="All failed rows.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="With --all, do not ask for confirmation.")] = False,
    outbox: Outbox = None,
    function: Function = None,
    as_json: AsJson = False,
) -> None:
    """Discard failed messages: they are never sent, and their message groups continue without them.

    This acts at once, with no dry run, and deletes any inline payloads.

    Exits with 0 if all were discarded, 1 if some were not, and 2 on a usage or AWS error.
    """
    _decide(FailedRows.discard, keys, every=every, ask=not yes, outbox=outbox, function=function, as_json=as_json)


@app.command()
def relay(
    *,
    health_file: Annotated[
        Path | None, typer.Option(help="File that the relay touches. If it is older than 90 seconds, restart it.")
    ] = None,
) -> None:
    """Send committed messages until SIGTERM or SIGINT. If you run several relays, they share the work.

    The settings come from the same environment variables as in the relay's Lambda function. In a container, set those
    from `outbox.stage_environment()`, and set CLAIM_CHECK_OUTBOX_TTL_SECONDS to the value of
    `outbox.outbox_table.ttl_text`.

    Logs and metrics are printed as JSON lines. Messages in PostgreSQL are sent immediately, and messages in DynamoDB
    within about a second.

    Exits with 0 after a signal, 1 if the table rejects its requests, and 2 if a setting is invalid.
    """
    with exit_codes(), health(health_file) as alive:
        sweep = Sweep(wiring.relay(RelaySettings.from_environment(os.environ)), alive=alive)
        with stopped_by_signals(sweep.relay.stop):
            sweep.follow()


def _failed_rows(outbox: str | None, function: str | None) -> FailedRows:
    settings = relay_settings(current_inventory(), os.environ, function=function, outbox=outbox)
    return FailedRows(wiring.outbox_table(settings.table), S3ObjectStore(shared().s3), settings)


def _decide(
    decide: Callable[[FailedRows, str], Decided],
    keys: Sequence[str] | None,
    *,
    every: bool,
    ask: bool = False,
    hurry: bool = False,
    outbox: str | None,
    function: str | None,
    as_json: bool,
) -> None:
    if bool(keys) is every:
        raise typer.BadParameter("name the keys of rows, or use --all", param_hint="KEY")
    with exit_codes(failed=WRONG_USE):
        failed = _failed_rows(outbox, function)
        wanted = keys_in_group_order(failed.rows()) if every else list(keys or ())
        if ask and every and wanted:
            _confirm_discarding(len(wanted))
        decided = {key: decide(failed, key) for key in dict.fromkeys(wanted)}
        if every and hurry:
            delayed = [row.key for row in failed.delayed_rows() if row.key not in decided]
            decided |= {key: what for key in delayed if (what := decide(failed, key)) != "not failed"}
    lines = [f"{key}: {what}" for key, what in decided.items()] or ["There are no failed messages."]
    lines += [meaning for what, meaning in MEANINGS.items() if what in decided.values()]
    terminal.show({"rows": decided}, *lines, as_json=as_json)
    if not set(decided.values()) <= _DONE:
        raise typer.Exit(terminal.FAILED)


def keys_in_group_order(failed: Iterable[OutboxRow]) -> list[str]:
    """Return the failed rows' keys in the order in which they failed, which is the order that their groups had.

    A group that continued has forgotten these rows' places. The staging time can't replace them, because transactions
    can commit in a different order than they staged.
    """
    return [key for *_, key in sorted((row.updated_at, row.staged_at, row.key) for row in failed)]


def _confirm_discarding(count: int) -> None:
    try:
        confirmed = typer.confirm(f"Discard {counted(count, 'message')}? A discarded message is never sent.", err=True)
    except typer.Abort:
        terminal.echo("Nothing was discarded: there was no answer. Fix: in a script, add --yes", err=True)
        raise
    if not confirmed:
        raise typer.Abort


def _document(row: OutboxRow) -> dict[str, Any]:
    if error := unknown_state_of(row):
        row = replace(row, last_code=error.code, last_message=str(error))
    return {
        "key": row.key,
        "state": row.state,
        "code": row.last_code,
        "reason": row.last_message,
        "attempts": row.attempts,
        "ageSeconds": round(time.time() - row.staged_at),
        "dueInSeconds": max(0, math.ceil(row.due_at - time.time())) if row.state == "PENDING" else None,
        "tenantId": row.tenant_id,
        "eventType": row.event_type,
        "messageId": row.message_id,
        "groupId": row.group_id,
        "payloadBytes": row.payload_bytes,
    }


def _cells(row: dict[str, Any]) -> tuple[object, ...]:
    reason = f"{row['code']}: {row['reason']}" if row["code"] else None
    due = f"in {format_duration(row['dueInSeconds'])}" if row["dueInSeconds"] else None
    event = row["messageId"], row["eventType"], row["groupId"]
    return row["key"], row["state"], reason, row["attempts"], format_duration(row["ageSeconds"]), due, *event
