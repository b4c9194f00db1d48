"""Collects what ``dlq list`` shows: groups dead letters by cause, and asks S3 about their payloads."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from claim_check.errors import ErrorCode
from claim_check_ops.operations.dlq.file_names import files_of
from claim_check_ops.operations.dlq.planner import RedrivePlanner, why_obsolete
from claim_check_ops.operations.dlq.replacement import may_need_another_file
from claim_check_ops.operations.dlq.uploads import SUPERSEDED, is_by_name
from claim_check_ops.operations.dlq.views import (
    NAMES_SHOWN,
    Document,
    days_left,
)
from claim_check_ops.operations.events.loads import LOADED_TWICE, UPLOAD_AGAIN, committed_items
from claim_check_ops.shell.error_texts import common_text
from claim_check_ops.shell.terminal import iso

if TYPE_CHECKING:
    from claim_check_ops.operations.dlq.planner import Planned
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

_EXAMPLES: Final = 10


@dataclass
class _Group:
    examples: list[DeadLetteredMessage] = field(default_factory=list)
    unfinished_examples: list[DeadLetteredMessage] = field(default_factory=list)
    obsolete_codes: Counter[str] = field(default_factory=Counter)
    tenants: Counter[str] = field(default_factory=Counter)
    types: Counter[str] = field(default_factory=Counter)
    error: str = ""
    moved_by_sqs: int = 0
    committed_items: dict[str, int] = field(default_factory=dict)
    loads: list[DeadLetteredMessage] = field(default_factory=list)
    files: list[str] = field(default_factory=list)
    has_more_files: bool = False
    payload_bytes: int = 0
    first_at: float = math.inf
    last_at: float = 0.0
    expires_at: float | None = None
    deadline: float | None = None

    def add_file(self, address: str) -> None:
        if address in self.files:
            return
        if len(self.files) < _EXAMPLES:
            self.files.append(address)
        else:
            self.has_more_files = True

    def rank(self) -> tuple[int, str, str]:
        return -self.types.total(), self.examples[0].reason, self.examples[0].error


class Groups:
    """Groups messages by cause for ``dlq list``, keeping counts and only the first few messages of each group."""

    def __init__(self, dlq: DeadLetterQueue, *, reveal: bool = False) -> None:
        """Create an empty collection of dead-lettered messages, to be grouped by the cause of their failure.

        With ``reveal``, the JSON for each cause lists the S3 addresses of up to ten of its messages' files.
        """
        self._dlq = dlq
        self._reveal = reveal
        self.planner = RedrivePlanner(dlq)
        self._groups = defaultdict[str, _Group](_Group)

    @property
    def has_files(self) -> bool:
        """Whether any message refers to an S3 object whose name ``--reveal`` can show, such as an uploaded file."""
        return any(group.files for group in self._groups.values())

    def add(self, message: DeadLetteredMessage) -> None:
        """Add a message to the group for its cause."""
        group = self._groups[message.cause]
        at = message.arrived_at
        group.error = common_text(group.error, message.error) if group.examples else message.error
        if len(group.examples) < _EXAMPLES:
            group.examples.append(message)
        if code := why_obsolete(message):
            group.obsolete_codes[code] += 1
        elif len(group.unfinished_examples) < _EXAMPLES:
            group.unfinished_examples.append(message)
        group.tenants[message.tenant_id] += 1
        group.types[message.event_type] += 1
        group.moved_by_sqs += message.dead_lettered is None
        if message.row is not None and (items := committed_items(message.row)):
            if message.row.key not in group.committed_items and len(group.loads) < _EXAMPLES:
                group.loads.append(message)
            group.committed_items[message.row.key] = items
        for address in files_of(self._dlq.settings, message):
            group.add_file(address)
        group.payload_bytes += message.payload_bytes
        group.first_at = min(group.first_at, at)
        group.last_at = max(group.last_at, at)
        group.expires_at = _earliest(group.expires_at, message.expires_at(self._dlq.settings.inbox_ttl_seconds))
        group.deadline = self._next_deadline(group.deadline, self.planner.deadline(message))

    def _next_deadline(self, *deadlines: float | None) -> float | None:
        """Return the earliest deadline that hasn't passed, so that a missed deadline doesn't hide the later ones."""
        now = self._dlq.runtime.now()
        return _earliest(*(deadline for deadline in deadlines if deadline and deadline > now))

    def documents(self, command: Callable[..., str], filters: Sequence[str] = ()) -> Iterator[Document]:
        """Yield a JSON document for each group of dead-lettered messages with the same cause, largest group first.

        A document can suggest a command that redrives the group. ``filters`` are extra CLI arguments for that command.
        """
        for group in sorted(self._groups.values(), key=_Group.rank):
            planned = self.planner.plan(group.unfinished_examples or group.examples)
            deadline = self._next_deadline(group.deadline, *(step.deadline for step in planned))
            first = planned[0].message
            stay = {step.code for step in planned if step.action == "stay"}
            can_be_sent_back = _can_be_sent_back(planned)
            location = {"error": first.code_location} if first.code_location else {}
            selection = {"reason": first.reason, **location, "cause": first.cause}
            selected = [word for name, value in selection.items() for word in (f"--{name}", value)]
            selected += filters
            superseded = {step.message.id for step in planned if step.code == SUPERSEDED}
            is_obsolete = len(superseded) + group.obsolete_codes.total() == group.types.total()
            explained = {step.message.id for step in planned if step.is_about_uploads}
            positions = [] if is_obsolete else list(group.committed_items.values())
            loads = [message for message in group.loads if message.id not in superseded]
            replaceable = next((step.message for step in planned if suggests_replace(step)), None)
            yield {
                "reason": first.reason,
                "error": group.error or None,
                "messages": group.types.total(),
                "movedBySqs": group.moved_by_sqs,
                "partlyLoaded": len(positions),
                "committedItems": positions[0] if len(positions) == 1 else None,
                "partlyLoadedEvents": [
                    _load_document(one, command, replaceable=one.id not in explained) for one in loads
                ],
                "loadAdvice": load_advice(planned[0], by_name=is_by_name(self._dlq.settings, first)),
                "otherUploads": _about_uploads(planned),
                "obsolete": is_obsolete,
                "invalidPayload": first.has_invalid_payload,
                "firstAt": iso(group.first_at),
                "lastAt": iso(group.last_at),
                "tenants": len(group.tenants),
                "tenantIds": [name for name, _ in group.tenants.most_common(NAMES_SHOWN)],
                "eventTypes": [name for name, _ in group.types.most_common(NAMES_SHOWN)],
                "files": group.files if self._reveal else None,
                "moreFiles": group.has_more_files,
                "payloadBytes": group.payload_bytes,
                "retentionLeftDays": days_left(group.expires_at, self._dlq.runtime.now()),
                "redriveLeftDays": days_left(deadline, self._dlq.runtime.now()),
                "canBeSentBack": can_be_sent_back,
                "why": sorted(stay.union(group.obsolete_codes)),
                "selection": selection,
                "examples": {example.id: example.event_id for example in group.examples[:NAMES_SHOWN]},
                "next": command("show", first.id) if can_be_sent_back == "no" else command("redrive", *selected),
                "replace": None if replaceable is None else command("replace", replaceable.id, "FILE"),
            }


def _earliest(*times: float | None) -> float | None:
    return min(filter(None, times), default=None)


def _load_document(message: DeadLetteredMessage, command: Callable[..., str], *, replaceable: bool) -> Document:
    return {
        "sqsMessageId": message.id,
        "messageId": message.event_id,
        "tenantId": message.tenant_id,
        "committedItems": committed_items(message.row),
        "error": message.error or None,
        "replace": command("replace", message.id, "FILE") if replaceable and may_need_another_file(message) else None,
    }


def _about_uploads(planned: Sequence[Planned]) -> list[str]:
    """Explain what a redrive will do with messages whose file was uploaded more than once to the same S3 key.

    For example, a message may be safe to delete because a newer upload has superseded its file. Only decisions that
    depend on another upload are explained. Messages with the same action and code share one sentence.
    """
    by_code: dict[str, list[Planned]] = defaultdict(list)
    for step in planned:
        if step.is_about_uploads:
            by_code[f"{step.action} {step.code}"].append(step)
    return [
        f"{', '.join(step.message.event_id or step.message.id for step in steps[:NAMES_SHOWN])}: {steps[0].text}."
        for steps in by_code.values()
    ]


def suggests_replace(step: Planned) -> bool:
    """Return whether ``dlq replace`` may help, because the file may be faulty or has gone missing."""
    message = step.message
    is_lost = step.code == ErrorCode.MISSING_PAYLOAD and message.claim is not None and message.origin == "own"
    return not step.is_about_uploads and (is_lost or may_need_another_file(message))


def _can_be_sent_back(planned: Sequence[Planned]) -> str:
    staying = sum(step.action == "stay" for step in planned)
    if staying == len(planned):
        return "no"
    return "some" if staying else "yes"


def load_advice(step: Planned, *, by_name: bool) -> str:
    """Return advice on how to continue a partial load, or an empty string if the plan already gives some."""
    if step.is_about_uploads:
        return ""
    return UPLOAD_AGAIN if by_name else LOADED_TWICE


def with_checked_payloads(
    documents: Sequence[Document],
    messages: Sequence[DeadLetteredMessage],
    dlq: DeadLetterQueue,
    planner: RedrivePlanner,
) -> list[Document]:
    """Return the message documents, updated with the payload expiry times and missing payloads that S3 reports."""
    changes: dict[str, Document] = {}
    for message, check in zip(messages, dlq.inspector.check_payloads(messages), strict=True):
        changes[message.id] = {"redriveLeftDays": days_left(planner.deadline(message, check), dlq.runtime.now())}
        if check.state == "missing":
            changes[message.id] |= {"retentionLeftDays": 0.0, "payloadMissing": True}
    return [document | changes.get(document["sqsMessageId"], {}) for document in documents]
