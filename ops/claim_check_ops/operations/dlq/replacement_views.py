"""The output of ``claim-check dlq replace``."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from rich.filesize import decimal

from claim_check.messages.payload_kinds import Inline
from claim_check_ops.operations.dlq.order import OVERTAKES_DEAD_LETTERS
from claim_check_ops.operations.events.loads import committed_items
from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from rich.table import Table

    from claim_check.messages.payload_kinds import Payload
    from claim_check_ops.operations.dlq.replacement import Outcome, Replacement, Result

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


def show_plan(replacement: Replacement, *, as_json: bool) -> None:
    """Print the dry run of ``dlq replace``: what replacing the event's payload would do, and any warnings."""
    lines = [*_consequences(replacement), *_warnings(replacement)]
    lines.append("Nothing was changed. To replace the file, add --go.")
    terminal.show({"dryRun": True, **_document(replacement)}, _table(replacement), *lines, as_json=as_json)


def show_warnings(replacement: Replacement) -> None:
    """Print any warnings about the replacement file, such as that it's much smaller than the old file.

    Call this before the file is uploaded, so that the operator can still interrupt the command.
    """
    for line in _warnings(replacement):
        terminal.echo(line, err=True)


def _warnings(replacement: Replacement) -> list[str]:
    return [f"WARNING: {text}" for text in replacement.warnings]


def show_result(replacement: Replacement, result: Result, *, as_json: bool) -> None:
    """Print the outcome of ``dlq replace``, with any error and any dead-lettered messages that it couldn't delete."""
    document = {
        "dryRun": False,
        **_document(replacement),
        "outcome": result.outcome,
        "error": result.error,
        "notDeleted": list(result.not_deleted),
    }
    lines = [_OUTCOMES[result.outcome].format(follow=suggest("inbox list"), rerun=suggest("inbox rerun --id ID"))]
    if result.error:
        lines.append(result.error)
    if result.not_deleted:
        redrive = suggest("dlq redrive", id=list(result.not_deleted))
        lines.append(
            f"The old message was not deleted: {', '.join(result.not_deleted)}. "
            f"`{redrive}` removes it once the event is completed."
        )
    terminal.show(document, _table(replacement), *lines, as_json=as_json)


def _document(replacement: Replacement) -> dict[str, Any]:
    event = replacement.new
    return {
        "sqsMessageId": replacement.message.id,
        "messageId": event.message_id,
        "tenantId": event.tenant_id,
        "eventType": event.event_type,
        "committedItems": committed_items(replacement.row),
        "payloadBytes": event.payload.content_length,
        "contentType": event.payload.content_type,
        "warnings": replacement.warnings,
    }


def _table(replacement: Replacement) -> Table:
    event = replacement.new
    return terminal.fields(
        {
            "event": event.message_id,
            "type": event.event_type,
            "tenant": event.tenant_id,
            "old file": _in_words(replacement.old.payload),
            "new file": _in_words(event.payload),
            "already committed": _items(replacement),
        }
    )


def _items(replacement: Replacement) -> str | None:
    count = committed_items(replacement.row)
    return None if count is None else terminal.counted(count, "item")


def _in_words(payload: Payload) -> str:
    return f"{decimal(payload.content_length)}, {payload.content_type}"


def _consequences(replacement: Replacement) -> Iterator[str]:
    if replacement.is_received:
        yield "The consumer has already received this file, so only the old message would be deleted."
        return
    if replacement.row.event_fingerprint == replacement.new.fingerprint:
        yield "The file has the content that the inbox expects for this event."
    elif items := _items(replacement):
        yield (
            f"The load resumes if the new file begins with the same {items}. Only the consumer can check that; if they "
            "differ, it writes nothing and dead-letters the event again."
        )
        yield "Data that apply() takes from outside its items, such as a document's header, is not compared."
    if replacement.is_dropped:
        yield "Your handler reads the new file, but message.payload still names the dropped one, which is not changed."
    elif isinstance(replacement.old.payload, Inline):
        export = suggest("dlq export", replacement.message.id, "FOLDER")
        yield f"The old payload is deleted with its message. To keep it, run `{export}` first."
    else:
        yield "The old object stays in S3 until it expires. From now on, the event uses the new file."
    if replacement.message.delivery.sequence_number is not None:
        yield "The event is processed after the messages already queued in its group."
        yield OVERTAKES_DEAD_LETTERS
