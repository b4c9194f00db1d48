"""The ``claim-check outbox`` commands, which list, retry, discard, and relay committed but unsent messages."""

import os
import time
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, islice, takewhile
from pathlib import Path
from typing import Annotated, Final, Literal

import typer
lazy from rich.table import Table

from claim_check.settings import RelaySettings
from claim_check_ops.cli.targets import OutboxTarget, with_option_groups
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.options import DryRun
from claim_check_ops.shell.process import health
from claim_check_ops.shell.signals import stopped_by_signals
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import WRONG_USE, AsJson, exit_codes
from claim_check_ops.shell.text import counted, format_duration
lazy from claim_check.outbox import wiring
lazy from claim_check.outbox.failed import Decided, FailedRows
lazy from claim_check.outbox.rows import OutboxRow
lazy from claim_check.outbox.sweep import Sweep
lazy from claim_check_ops.discovery.catalog import Target, discover
lazy from claim_check_ops.discovery.components import Outbox
lazy from claim_check_ops.operations import outbox

_PENDING_ROWS: Final = 1000
"""The maximum number of pending rows that ``outbox list`` reads to count the messages that are being retried."""

_HEADINGS: Final = ("key", "state", "reason", ">attempts", ">age", "due", "event", "type", "group")

OpenState = Literal["FAILED", "PENDING", "SCHEDULED"]

Keys = Annotated[list[str] | None, typer.Argument(help="Keys of rows, as printed by `list`.", metavar="KEY")]

app = typer.Typer(no_args_is_help=True, help="List committed messages that were not sent, and retry or discard them.")


@app.command("list")
@with_option_groups
def list_rows(
    *,
    state: Annotated[
        OpenState, typer.Option(help="FAILED: needs your decision. PENDING: will be sent now. SCHEDULED: is delayed.")
    ] = "FAILED",
    limit: Annotated[int, typer.Option(help="Maximum number of rows to print.", min=1)] = 100,
    target: OutboxTarget,
    as_json: AsJson = False,
) -> None:
    """List messages that were not sent. When listing failed messages, also print how many are still being retried.

    Scheduled messages are listed in the order in which they are due. Those that are overdue also count as pending.

    In the JSON, `complete` is false if --limit left messages out.

    Exits with 0 on success, and 2 on a usage or AWS error.
    """
    with exit_codes(failed=WRONG_USE):
        failed, settings = _opened(target)
        overdue = (
            takewhile(lambda row: row.due_at <= time.time(), failed.rows("SCHEDULED")) if state == "PENDING" else ()
        )
        found = list(islice(chain(failed.rows(state), overdue), limit + 1))
        pending = list(islice(failed.rows("PENDING"), _PENDING_ROWS)) if state == "FAILED" else []
    retried = [row for row in pending if row.last_code]
    rows = [outbox.UnsentMessage.of(row) for row in found[:limit]]
    listing = terminal.table(None, _HEADINGS, map(_cells, rows)) if rows else f"There are no {state.lower()} messages."
    is_complete = len(found) <= limit
    more = [] if is_complete else ["There are more messages. To see them, raise --limit."]
    if advice := outbox.what_to_do(found[:limit], settings, now=time.time()):
        retry_all = suggest("outbox retry --all")
        more += [*advice[:-1], *terminal.offer("To retry every failed message:", retry_all), advice[-1]]
    if retried and not rows:
        listing = "No message has failed permanently."
    if not rows and state != "SCHEDULED" and failed.allows_delays:
        more.append("To see delayed messages, use --state SCHEDULED.")
    terminal.show(
        lambda: {"rows": [row.document() for row in rows], "complete": is_complete}, listing, *more, as_json=as_json
    )
    if retried:
        at_least = "At least " if len(pending) == _PENDING_ROWS else ""
        count = counted(len(retried), "pending message")
        codes = ", ".join(sorted({row.last_code or "" for row in retried}))
        text = f"{at_least}{count} could not be sent ({codes}) and will be retried. To see why, add --state PENDING."
        terminal.warn(text)


@app.command()
@with_option_groups
def retry(
    *,
    keys: Keys = None,
    every: Annotated[bool, typer.Option("--all", help="All rows that failed or are waiting for a retry.")] = False,
    target: OutboxTarget,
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
    _check_selection(keys, every=every)
    with exit_codes(failed=WRONG_USE):
        failed, _ = _opened(target)
        _decide(failed, outbox.retry(failed, keys or None), as_json=as_json)


@app.command()
@with_option_groups
def discard(
    *,
    keys: Keys = None,
    every: Annotated[bool, typer.Option("--all", help="All failed rows, but no scheduled ones.")] = False,
    dry_run: DryRun = True,
    target: OutboxTarget,
    as_json: AsJson = False,
) -> None:
    """Discard failed or scheduled messages, so that they are never sent. Without --go, list them.

    Their message groups continue without them, and any inline payloads are deleted.

    Exits with 0 if all were discarded, 1 if some were not, even in a preview, and 2 on a usage or AWS error.
    """
    _check_selection(keys, every=every)
    with exit_codes(failed=WRONG_USE):
        failed, _ = _opened(target)
        keys = keys or outbox.keys_in_group_order(failed.rows())
        if dry_run:
            _preview_discarding(failed, {key: failed.discardable(key) for key in keys}, as_json=as_json)
        else:
            _decide(failed, outbox.discard(failed, keys), as_json=as_json)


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
    with health(health_file) as alive:
        sweep = Sweep(wiring.relay(RelaySettings.from_environment(os.environ)), alive=alive)
        with stopped_by_signals(sweep.relay.stop):
            sweep.follow()


def _opened(target: Target) -> tuple[FailedRows, RelaySettings]:
    component = discover().one(Outbox, target)
    name_account(component.function.role or "")
    return outbox.open_outbox(component.settings), component.settings


def _check_selection(keys: Sequence[str] | None, *, every: bool) -> None:
    if bool(keys) is every:
        raise typer.BadParameter("name the keys of rows, or use --all", param_hint="KEY")


def _decision_lines(failed: FailedRows, decided: Mapping[str, Decided]) -> list[str]:
    outcomes = outbox.in_words(failed, decided)
    lines = [
        f"{key}: unchanged, because {words}" if decided[key] == "not failed" else f"{key}: {words}"
        for key, words in outcomes.items()
    ]
    lines += [meaning for what, meaning in outbox.MEANINGS.items() if what in decided.values()]
    if unknown := [key for key, words in outcomes.items() if words == outbox.NO_ROW]:
        lines.append("This command takes a row's key, not an event ID. Fix: look up the event, and its next command:")
        lines += terminal.wrapped_command(suggest("find", id=unknown, selector=""), indent=4)
    return lines or ["There are no failed messages."]


def _decide(failed: FailedRows, outcomes: Iterable[tuple[str, Decided]], *, as_json: bool) -> None:
    decided: dict[str, Decided] = {}

    def show() -> None:
        lines = [] if as_json else _decision_lines(failed, decided)  # these read rows again
        terminal.show(lambda: {"rows": decided}, *lines, as_json=as_json)

    try:
        decided.update(outcomes)
    except BaseException:  # including Ctrl-C
        if decided:
            show()
            terminal.warn(outbox.STOPPED_PARTWAY)
        raise
    show()
    if not set(decided.values()) <= outbox.DONE:
        raise typer.Exit(terminal.FAILED)


def _preview_discarding(failed: FailedRows, found: Mapping[str, OutboxRow | Decided], *, as_json: bool) -> None:
    """List what would be discarded. Exit with 1 if anything is selected, so that a script notices a missing --go."""
    rows = [outbox.UnsentMessage.of(row) for row in found.values() if isinstance(row, OutboxRow)]
    others = {key: what for key, what in found.items() if not isinstance(what, OutboxRow)}
    parts: list[Table | str] = [*_decision_lines(failed, others)] if others or not rows else []
    if rows:
        advice = f"Nothing was discarded. To discard {counted(len(rows), 'message')} for good, add --go."
        parts = [terminal.table(None, _HEADINGS, map(_cells, rows)), *parts, outbox.BEFORE_DISCARD, advice]
    outcomes = {key: others.get(key, "would be discarded") for key in found}
    terminal.show(lambda: {"dryRun": True, "rows": outcomes}, *parts, as_json=as_json)
    if found:
        raise typer.Exit(terminal.FAILED)


def _cells(row: outbox.UnsentMessage) -> tuple[object, ...]:
    reason = f"{row.code}: {row.reason}" if row.code else None
    due = f"in {format_duration(row.due_in_seconds)}" if row.due_in_seconds else None
    if row.due_at:
        due = f"{row.due_at} ({due or 'overdue'})"
    age = format_duration(row.age_seconds)
    return row.key, row.state, reason, row.attempts, age, due, row.message_id, row.event_type, row.group_id
