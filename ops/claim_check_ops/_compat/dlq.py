"""The deprecated ``claim-check dlq check`` command and ``claim-check dlq show --reveal-key`` option."""

import os
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import typer

from claim_check.limits import DAY_SECONDS
from claim_check.messages.payload_kinds import Claim
from claim_check_ops._compat.call import Document, notify
from claim_check_ops._compat.variables import notify_of_former_names
from claim_check_ops.dlq import views
from claim_check_ops.dlq.options import Archive, ArchiveBucket, Count, DlqUrl, Everything, Ids, Older, Reasons, Since
from claim_check_ops.dlq.queue import DeadLetterQueue, find_dlq
from claim_check_ops.events.dead_letters import DeadLetteredMessage, PayloadCheck
from claim_check_ops.events.selection import Selection
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import Consumer, Function, Tenants, Types
from claim_check_ops.shell.signals import exit_on_sigterm

app = typer.Typer()


@app.command(hidden=True)
def check(
    *,
    reason: Reasons = None,
    tenant: Tenants = None,
    event_type: Types = None,
    identity: Ids = None,
    older_than: Older = None,
    since: Since = None,
    limit: Count = 1000,
    everything: Everything = False,
    function: Function = None,
    consumer: Consumer = None,
    dlq_url: DlqUrl = None,
    archive: Archive = True,
    archive_bucket: ArchiveBucket = None,
    as_json: terminal.AsJson = False,
) -> None:
    """Deprecated: use `dlq redrive` without --go.

    Exits with 0 if the payloads of all selected messages are readable, 1 if not, and 2 on a usage error.
    """
    notify("`dlq check`", "Use `dlq redrive` without --go")
    notify_of_former_names(os.environ)
    selection = Selection(
        reasons=reason or (),
        tenants=tenant or (),
        types=event_type or (),
        ids=identity or (),
        older_than=older_than,
        newer_than=since,
    )
    with _exit_codes():
        dlq = find_dlq(function, consumer, dlq_url, archive_bucket, archive=archive)
        now = dlq.runtime.now()
        sample = dlq.sample(None if everything else limit, bodies=False)
        messages = [message for message in sample.messages if selection.matches(message, now=now)]
        checks = dlq.inspector.check_payloads(messages)
    rows = [_checked(message, payload, dlq) for message, payload in zip(messages, checks, strict=True)]
    counts = Counter(payload.state for payload in checks)
    table = terminal.table("Payloads", ("payload", ">messages"), counts.most_common())
    terminal.show({"counts": dict(counts), "messages": rows}, table, views.summary(sample), as_json=as_json)
    if sample.hidden or sample.at_limit or counts["readable"] < len(checks):
        raise typer.Exit(terminal.FAILED)


def _checked(message: DeadLetteredMessage, payload: PayloadCheck, dlq: DeadLetterQueue) -> Document:
    gone_at = payload.gone_at(dlq.settings.inbox_ttl_seconds)
    days = None if gone_at is None else round((gone_at - dlq.runtime.now()) / DAY_SECONDS, 3)
    return {
        "sqsMessageId": message.id,
        "messageId": message.event_id,
        "reason": message.reason,
        "payload": payload.state,
        "claimedBytes": message.payload_bytes,
        "bytes": payload.size,
        "lifeLeftDays": days,
    }


def show_with_key(arguments: Mapping[str, Any]) -> None:
    """Run ``dlq show``, and also print the S3 key and hash of each message's payload."""
    identity = arguments["identity"]
    with _exit_codes():
        names = [arguments[name] for name in ("function", "consumer", "dlq_url", "archive_bucket")]
        options = {name: value for name, value in arguments.items() if name in {"archive", "ingest"}}
        dlq = replace(find_dlq(*names, **options), source_queue=arguments["source_queue"])
        sample = dlq.sample(
            visit=lambda _, messages: any(identity in message.ids for message in messages),
            keep=lambda message: identity in message.ids,
        )
    rows = [
        _with_key(message, dlq, reveal=arguments["reveal"]) for message in sample.messages if identity in message.ids
    ]
    if not rows:
        terminal.echo(f"{identity} is not among the {sample.seen} messages that were received.", err=True)
        terminal.echo(views.summary(sample), err=True)
        raise typer.Exit(terminal.FAILED)
    tables = [terminal.fields(dict(_flat(row))) for row in rows]
    terminal.show({"messages": rows}, *tables, views.summary(sample), as_json=arguments["as_json"])
    if sample.hidden:
        raise typer.Exit(terminal.FAILED)


def _with_key(message: DeadLetteredMessage, dlq: DeadLetterQueue, *, reveal: bool) -> Document:
    retention = dlq.settings.inbox_ttl_seconds
    document = views.details(message, now=dlq.runtime.now(), retention_seconds=retention, reveal=reveal)
    if message.claim is not None:
        document["envelope"]["payload"]["key"] = message.claim.key
    if isinstance(message.claim, Claim):
        document["envelope"]["payload"]["sha256"] = message.claim.sha256
    return document


def _flat(document: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, object]]:
    for name, value in document.items():
        if isinstance(value, Mapping):
            yield from _flat(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value


@contextmanager
def _exit_codes() -> Iterator[None]:
    try:
        with terminal.exit_codes(), exit_on_sigterm():
            yield
    except KeyboardInterrupt:
        terminal.echo("Interrupted; messages that were received are visible again.", err=True)
        raise typer.Exit(terminal.INTERRUPTED) from None
