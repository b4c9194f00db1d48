"""Formats dead-lettered messages as JSON and as tables. Without ``--reveal``, object keys are shown as hashes."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, Literal

from rich.filesize import decimal
from rich.text import Text

from claim_check.dead_letters.exported import ENVELOPE_FILE, MESSAGE_FILE, UNVERIFIED_PAYLOAD_FILE
from claim_check.messages.envelope_codec import header
from claim_check.messages.payload_kinds import compression_of
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.object_keys import key_hash
from claim_check.spec.wire_format import COMPRESSED_ENVELOPE_VERSION
from claim_check_ops.operations.dlq.queue import AT_LIMIT
from claim_check_ops.operations.events.loads import committed_items
from claim_check_ops.operations.events.row_views import row_document
from claim_check_ops.shell import terminal
from claim_check_ops.shell.terminal import counted, format_duration, iso

if TYPE_CHECKING:
    from pathlib import Path

    from rich.table import Table

    from claim_check_ops.operations.dlq.export import Export
    from claim_check_ops.operations.dlq.queue import Sample
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

Document = dict[str, Any]

STILL_ARRIVING: Final = "Dead letters are still arriving, so newer ones may be left out."

WHY_UNSEEN: Final = (
    "another process, such as a redrive, may be holding them (for up to 5 minutes if it died), or they are waiting "
    "behind other messages in their FIFO groups, or they were deleted within the last minute"
)

NAMES_SHOWN: Final = 3

Verb = Literal["redrive", "rerun"]

_FLAGS_IN_STATE: Final = frozenset({"stateIsKnown", "overdue", "paused"})
_FIELD_WORDS: Final = {"id": "ID", "sqs": "SQS", "v": "version", "ref": "reference", "refusal": "rejection"}
_FIELD_LABELS: Final = {"retentionLeftDays": "payload and row expire in", "redriveLeftDays": "time left to redrive"}
_USERS_FIELDS: Final = frozenset({"attributes", "domainRef"})


def why_unseen(*, at_limit: bool) -> str:
    """Explain why SQS didn't return all of a queue's messages."""
    return AT_LIMIT if at_limit else WHY_UNSEEN


def summary(sample: Sample, *, only_in_inbox: int = 0, to_read_all: str = "use --all") -> str:
    """Summarize how many messages were read, and how many weren't."""
    sentences = [f"Read {counted(sample.seen, 'message')}."] if sample.seen else []
    if only_in_inbox:
        sentences.append(f"Found {counted(only_in_inbox, 'message')} only in the inbox, and no longer in the DLQ.")
    sentences = sentences or ["No messages were found."]
    if sample.hidden:
        hidden = counted(len(sample.hidden), "message stays", "messages stay")
        sentences.append(f"{hidden} hidden for up to 5 minutes, because SQS denied sqs:ChangeMessageVisibility.")
    if sample.unseen:
        about = "About" if sample.counted_all else "At least"
        if sample.complete:
            why = why_unseen(at_limit=sample.at_limit)
            sentences.append(f"{about} {sample.unseen:,} more could not be received: {why}.")
        else:
            sentences.append(f"{about} {counted(sample.unseen, 'more was', 'more were')} not read; {to_read_all}.")
    if sample.backlog.has_arrivals:
        sentences.append(STILL_ARRIVING)
    return " ".join([*sentences, *other_queues_left_out(sample.other_queues)])


def other_queues_left_out(counts: Counter[str], verb: Verb = "redrive") -> list[str]:
    """Return a sentence about the messages from other source queues, if there are any."""
    if not counts:
        return []
    names = ", ".join(f"{name} ({count:,})" for name, count in counts.most_common())
    advice = " To see them, name a queue with --source-queue." if verb == "redrive" else ""
    return [f"Messages from other queues were left out: {names}.{advice}"]


def message_document(
    message: DeadLetteredMessage, *, now: float, retention_seconds: float, deadline: float | None = None
) -> Document:
    """Return a JSON summary of a message."""
    return {
        "sqsMessageId": message.id,
        "messageId": message.event_id,
        "source": message.source,
        "reason": message.reason,
        "attempts": message.attempts,
        "committedItems": committed_items(message.row),
        "tenantId": message.tenant_id,
        "eventType": message.event_type,
        "movedBySqs": message.dead_lettered is None,
        "redriveRound": message.delivery.redrive_round,
        "payloadBytes": message.payload_bytes,
        "ageSeconds": round(now - message.arrived_at, 3),
        "retentionLeftDays": days_left(message.expires_at(retention_seconds), now),
        "redriveLeftDays": days_left(deadline, now),
    }


def messages_table(documents: Sequence[Document]) -> Table:
    """Return a table with one row for each message."""
    columns = {
        "!ID": "sqsMessageId",
        "event": "messageId",
        "reason": "reason",
        "tenant": "tenantId",
        "type": "eventType",
        ">attempts": "attempts",
        ">payload": "payloadBytes",
        ">age": "ageSeconds",
        ">retention left": "redriveLeftDays",
    }
    if any(document["committedItems"] for document in documents):
        columns[">committed items"] = "committedItems"
    if any(document.get("files") for document in documents):
        columns["!file"] = "file"
        documents = [document | {"file": ", ".join(document["files"]) or None} for document in documents]
    missing = {"redriveLeftDays": Text("payload missing", style="red")}
    shown = (one | missing if one.get("payloadMissing") else one for one in documents)
    return terminal.table(None, columns, ([_cell(key, one[key]) for key in columns.values()] for one in shown))


def _cell(key: str, value: Any) -> object:
    """Format a value for a table cell, using the unit that its key implies."""
    if value is None or isinstance(value, Text):
        return value
    if key == "committedItems":
        return f"{value:,}"
    if key.endswith("Bytes"):
        return decimal(value)
    if key.endswith("Seconds"):
        return format_duration(value)
    if key.endswith("Days"):
        return Text(f"{value:.1f} d", style="red" if value < 1 else "")
    return value


def details(
    message: DeadLetteredMessage, *, now: float, retention_seconds: float, reveal: bool, deadline: float | None = None
) -> Document:
    """Return all of a message's details as JSON.

    The body is included only with ``reveal``, because it contains a payload or an object key.
    """
    delivery = message.delivery
    return {
        **message_document(message, now=now, retention_seconds=retention_seconds, deadline=deadline),
        "sentAt": iso(delivery.sent_at),
        "receiveCount": delivery.receive_count,
        "groupId": delivery.group_id,
        "traceHeader": delivery.trace_header,
        "deadLetterSource": delivery.dead_letter_source,
        "attributes": {
            name: value.value if isinstance(value.value, str) else f"{len(value.value)} bytes"
            for name, value in sorted(delivery.attributes.items())
        },
        "refusal": None if message.refusal is None else {"code": message.refusal.code, "text": str(message.refusal)},
        "envelope": _envelope(message),
        "inbox": None if message.row is None else row_document(message.row, now=now),
        "body": delivery.body if reveal else None,
    }


def headline(message: DeadLetteredMessage) -> str:
    """Return a message's reason and error on one line."""
    return ": ".join(filter(None, (message.reason, message.error)))


def summary_table(
    message: DeadLetteredMessage, *, now: float, deadline: float | None, is_missing: bool = False
) -> Table:
    """Return a table of a message's main facts, without its payload or object key.

    ``is_missing`` says whether the payload is missing from S3.
    """
    envelope = message.envelope
    when = f"{iso(message.arrived_at)}, {format_duration(now - message.arrived_at)} ago"
    if message.arrived_at > message.dead_lettered_at:
        when = f"not by the consumer; the last attempt was at {when}"
    elif message.dead_lettered is None:
        when = f"not by the consumer; the message was sent at {when}"
    left = (deadline or now) - now
    facts: dict[str, object] = {
        "event": message.event_id,
        "type": message.known_type,
        "event version": message.shown_version,
        "tenant": message.known_tenant,
        "correlation ID": envelope.correlation_id if envelope else None,
        "payload": _payload_in_words(message, is_missing=is_missing),
        "dead-lettered": when,
        "attempts": message.attempts or None,
        "committed items": f"{items:,}" if (items := committed_items(message.row)) else None,
        "redrives": message.delivery.redrive_round or None,
        "retention ends in": format_duration(left) if left > 0 else None,
        "SQS message": f"{message.id} (in the {'dead-letter queue' if message.source == 'queue' else message.source})",
    }
    if message.refusal is not None and str(message.refusal) != message.error:
        facts["would be rejected"] = f"{message.refusal.code}: {message.refusal}"
    return terminal.fields(facts)


def _payload_in_words(message: DeadLetteredMessage, *, is_missing: bool) -> str | None:
    if message.envelope is None:
        return decimal(message.payload_bytes) if message.payload_bytes else None
    where = "in S3" if message.claim else "in the message"
    if is_missing:
        where = "missing from S3"
    return f"{decimal(message.payload_bytes)}, {message.envelope.payload.content_type}, {where}"


def details_table(document: Document) -> Table:
    """Return a table with a readable label for each value of a document."""
    return terminal.fields(dict(_labeled(document)))


def _labeled(document: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, object]]:
    for name, value in document.items():
        if name in _FLAGS_IN_STATE:
            continue
        words = re.sub(r"(Bytes|Seconds|Days)$", lambda unit: "Size" if unit[0] == "Bytes" else "", name)
        words = _FIELD_LABELS.get(name, words)
        label = prefix + " ".join(
            _FIELD_WORDS.get(word, word) for word in re.sub("([A-Z])", r" \1", words).lower().split()
        )
        if name in _USERS_FIELDS and isinstance(value, Mapping):
            yield from ((f"{label}: {key}", str(item)) for key, item in value.items())
        elif isinstance(value, Mapping):
            yield from _labeled(value, f"{label}: ")
        elif name == "state":
            yield label, _state_in_words(document)
        elif isinstance(value, bool):
            yield label, "yes" if value else "no"
        else:
            yield label, _cell(name, value)


def _state_in_words(row: Mapping[str, Any]) -> str:
    if not row["stateIsKnown"]:
        return f"{row['state']} (unknown to this version)"
    if row["overdue"]:
        return f"{row['state']} (overdue)"
    return "PAUSED" if row["paused"] else str(row["state"])


def _envelope(message: DeadLetteredMessage) -> Document | None:
    if message.envelope is None:
        return None
    payload = message.envelope.payload
    claim = message.claim
    shown: Document = {"contentType": payload.content_type, "contentLength": payload.content_length}
    if claim is not None:
        shown |= {"bucket": claim.bucket, "keyHash": key_hash(claim.key), "versionId": claim.version_id}
    fields = header(message.envelope)
    if compression := compression_of(payload):
        shown["compression"] = compression
        fields["v"] = COMPRESSED_ENVELOPE_VERSION
    return {**fields, "payload": {"delivery": "claim" if claim else "inline", **shown}}


def export_lines(message: DeadLetteredMessage, written: Export, folder: Path) -> Iterator[str]:
    """Yield lines that list the files of an export, and show how to use them."""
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


def days_left(end: float | None, now: float) -> float | None:
    """Return the days until ``end`` for a JSON document, or None if there is no end."""
    return None if end is None else round((end - now) / DAY_SECONDS, 3)
