"""Formats the groups of ``dlq list`` as text, with the commands to run next."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from claim_check.errors import ErrorCode
from claim_check.spec.limits import DAY_SECONDS
from claim_check_ops.operations.dlq.planner import ALREADY_COMPLETED, REPLACED, ROW_EXPIRED
from claim_check_ops.operations.dlq.uploads import LOAD_GIVEN_UP, NEWER_UPLOAD
from claim_check_ops.operations.dlq.views import (
    NAMES_SHOWN,
    Document,
)
from claim_check_ops.shell import terminal
from claim_check_ops.shell.terminal import counted, format_duration, wrapped, wrapped_command

REDRIVE_NEEDS_A_CHANGE: Final = "A redrive sends the same file, so it helps only after the handler has changed."

_DEPEND_ON_SETTINGS: Final = frozenset({ErrorCode.INVALID_ENVELOPE, ErrorCode.UNTRUSTED_REFERENCE})


def group_lines(document: Document) -> Iterator[str]:
    """Yield the ``dlq list`` output for the messages that failed with one error, including the commands to run next."""
    yield from wrapped(": ".join(filter(None, (f"{document['messages']:,} {document['reason']}", document["error"]))))
    for line in group_facts(document):
        yield from wrapped(line, indent=4)
    for address in document["files"] or ():
        yield f"    File: {address}"
    if document["files"] and document["moreFiles"]:
        yield from wrapped("There are more files; --messages lists all.", indent=4)
    if file_is_at_fault(document):
        which = "the file" if document["messages"] == 1 else "each file (--messages lists their IDs)"
        yield from wrapped(f"Correct {which} and replace it:", indent=4)
        yield from wrapped_command(document["replace"], indent=6)
        if document["canBeSentBack"] != "no":
            yield from wrapped(REDRIVE_NEEDS_A_CHANGE, indent=4)
    yield from wrapped_command(document["next"], indent=6)
    if document["replace"] and not file_is_at_fault(document):
        yield from wrapped("If the file is at fault, replace it with a corrected or restored one:", indent=4)
        yield from wrapped_command(document["replace"], indent=6)
    if document["messages"] > 1:
        yield from _load_lines(document)


def file_is_at_fault(document: Document) -> bool:
    """Return whether a group's messages need corrected files rather than a redrive."""
    return bool(document["invalidPayload"] and document["replace"])


def _load_lines(document: Document) -> Iterator[str]:
    loads = document["partlyLoadedEvents"]
    for load in loads:
        items = counted(load["committedItems"], "item")
        event = f"{load['messageId'] or load['sqsMessageId']} of tenant {load['tenantId']}"
        yield from wrapped(f"Partly loaded: {event}, {items} committed. {load['error'] or ''}".rstrip(), indent=4)
        if load["replace"]:
            yield from wrapped_command(load["replace"], indent=6)
    if loads and (more := document["partlyLoaded"] - len(loads)) > 0:
        yield from wrapped(f"{counted(more, 'more is', 'more are')} partly loaded; --messages lists all.", indent=4)


def group_facts(document: Document) -> Iterator[str]:
    """Yield lines that say when a group's messages failed, for which tenants, and whether they can be redriven."""
    names = ", ".join(document["tenantIds"]) + (", …" if document["tenants"] > NAMES_SHOWN else "")
    times = " to ".join(dict.fromkeys((document["firstAt"], document["lastAt"])))
    yield times if names == terminal.NOTHING else f"{times}, {counted(document['tenants'], 'tenant')} ({names})"
    advice = document["loadAdvice"]
    if document["committedItems"] and document["messages"] == 1:
        items = counted(document["committedItems"], "item is", "items are")
        yield f"Partly loaded: {items} committed. {advice}".strip()
    elif document["partlyLoaded"]:
        events = counted(document["partlyLoaded"], "event is", "events are")
        details = "see below" if document["partlyLoadedEvents"] else "--messages lists all"
        yield f"{events} partly loaded, with items committed; {details}. {advice}".strip()
    yield from document["otherUploads"]
    if document["reason"] == ErrorCode.CONFLICT and not (document["error"] or document["otherUploads"]):
        yield "An earlier event has the same ID or idempotency key, but different content."
    why = f" ({', '.join(document['why'])})" if document["why"] else ""
    if document["obsolete"]:
        yield f"A redrive sends nothing, and deletes the obsolete messages{why}."
        return
    verdict = {"yes": "Can be redriven", "some": "Some can be redriven", "no": "Cannot be redriven"}
    obstacles = set(document["why"]) - {ALREADY_COMPLETED, REPLACED}
    if obstacles != set(document["why"]):  # the JSON says "yes", because a redrive leaves none behind
        verdict["yes"] = verdict["some"]
    if obstacles <= {NEWER_UPLOAD, LOAD_GIVEN_UP, ROW_EXPIRED}:  # the operator can name these
        verdict["no"] = "Held back"
    depends_on_settings = _DEPEND_ON_SETTINGS.intersection(document["why"])
    if depends_on_settings:
        why = f" with the consumer's current settings{why}"
    days = document["redriveLeftDays"]
    expiry = ""
    if days is not None and days > 0 and ErrorCode.MISSING_PAYLOAD not in document["why"]:
        expiry = f" Retention ends in {format_duration(days * DAY_SECONDS)}."
    yield f"{verdict[document['canBeSentBack']]}{why}.{expiry}"
    if depends_on_settings:
        yield "To accept another producer's messages, change the consumer's ForeignMessages, deploy, and redrive."
