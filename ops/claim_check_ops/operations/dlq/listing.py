"""Lists dead letters: groups them by cause, checks a few of each group for a redrive, and finds single ones."""

import math
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial, reduce
from typing import Final, NamedTuple

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.errors import ClaimCheckError, ErrorCode
from claim_check_ops.discovery.catalog import UNNAMED, discover
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.discovery.inventory import NoDeployment
from claim_check_ops.operations.dlq.planner import Planned, RedrivePlanner, why_obsolete
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Observer, Sample, find_dlq
from claim_check_ops.operations.dlq.replacement import may_need_another_file
from claim_check_ops.operations.dlq.selecting import check_other_tenants, messages_with_id
from claim_check_ops.operations.dlq.uploads import is_by_name
from claim_check_ops.operations.dlq.views import NAMES_SHOWN, Document, days_left, details, files_of, message_document
from claim_check_ops.operations.dlq.wording import (
    Why,
)
from claim_check_ops.operations.events.advice import LOADED_TWICE, UPLOAD_AGAIN, committed_items
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, without_values
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.aws import explained
from claim_check_ops.shell.suggestions import running, running_command, suggest
from claim_check_ops.shell.text import common_text, iso

DEFAULT_SAMPLE: Final = 1000

_EXAMPLES: Final = 10


class Listing(NamedTuple):
    """The result of ``dlq list``, with a JSON document for each cause and, on request, for each message."""

    sample: Sample
    groups: list[Document]
    messages: list[Document]
    has_files: bool
    seen_ids: set[str]

    @property
    def selected(self) -> int:
        return sum(group["messages"] for group in self.groups)

    def document(self) -> Document:
        sample = self.sample
        return {
            "seen": sample.seen,
            "unseen": sample.unseen,
            "selected": self.selected,
            "about": sample.totals,
            "countedAll": sample.counted_all,
            "complete": sample.complete and not sample.at_limit,
            "hidden": sorted(sample.hidden),
            "otherQueues": dict(sample.other_queues),
            "groups": self.groups,
            "messages": self.messages,
        }


def list_messages(
    dlq: DeadLetterQueue,
    selection: Selection,
    limit: int | None,
    *,
    each: bool,
    check_payloads: bool,
    reveal: bool,
) -> Listing:
    """Read up to ``limit`` messages, and group the selected ones.

    With ``each``, it also describes every message, and with ``check_payloads``, it asks S3 about their payloads.
    """
    began_at = dlq.runtime.now()
    groups = Groups(dlq, reveal=reveal)
    rows = []
    claims = []
    seen_ids: set[str] = set()

    def count(message: DeadLetteredMessage) -> None:
        if not selection.matches(message, now=began_at):
            return
        seen_ids.update(message.ids.intersection(selection.ids))
        groups.add(message)
        if check_payloads and message.claim is not None:
            claims.append(message)
        if each:
            retention = dlq.settings.inbox_ttl_seconds
            deadline = groups.planner.deadline(message)
            row = message_document(message, now=dlq.runtime.now(), retention_seconds=retention, deadline=deadline)
            rows.append(row | {"files": files_of(dlq.settings, message) if reveal else None})

    sample = dlq.sample(limit, keep=count, bodies=False)
    rows = _with_checked_payloads(rows, claims, dlq, groups.planner)
    documents = list(groups.documents(partial(suggest, "dlq"), _filters(selection)))
    return Listing(sample, documents, rows, groups.has_files, seen_ids)


class ConsumerListing(NamedTuple):
    """One of several consumers' dead letters. It has no listing after an error, or without a dead-letter queue."""

    name: str
    listing: Listing | None = None
    error: str | None = None

    def document(self) -> Document:
        return {"name": self.name, "error": self.error, **(self.listing.document() if self.listing else {})}


def several_consumers() -> list[Consumer]:
    try:
        consumers = discover().matching(Consumer)
    except NoDeployment:  # there may be an ingest
        return []
    return sorted(consumers, key=lambda consumer: consumer.name) if len(consumers) > 1 else []


def list_consumer(
    consumer: Consumer, read: Callable[[DeadLetterQueue], Listing], observer: Observer, *, archive: bool
) -> ConsumerListing:
    """List a consumer's dead letters, or return why that failed. Every suggested command selects this consumer."""
    flag, name = shlex.split(consumer.selector)
    command = running_command()
    try:
        with running(replace(command, options={**command.options, flag: name})):
            if consumer.settings.dlq_url is None:
                return ConsumerListing(consumer.name)
            dlq = find_dlq(UNNAMED, owner=consumer, archive=archive)
            return ConsumerListing(consumer.name, read(replace(dlq, observer=observer)))
    except (ClaimCheckError, ClientError, BotoCoreError) as error:
        return ConsumerListing(consumer.name, error=f"{type(error).__name__}: {explained(error)}")


def show_message(dlq: DeadLetterQueue, identity: str, *, reveal: bool) -> tuple[Sample, list[Document]]:
    """Read until a message has this ID, and return the details of the sample's messages, or raise `NoSuchMessage`."""
    sample = dlq.sample(
        keep=lambda message: identity in message.ids,
        visit=lambda _, messages: any(identity in message.ids for message in messages),
    )
    named = messages_with_id(dlq, sample, identity)
    check_other_tenants(dlq, [identity], named)
    describe = partial(details, now=dlq.runtime.now(), retention_seconds=dlq.settings.inbox_ttl_seconds, reveal=reveal)
    deadlines = map(RedrivePlanner(dlq).deadline, named, dlq.inspector.check_payloads(named), strict=True)
    return sample, [describe(message, deadline=deadline) for message, deadline in zip(named, deadlines, strict=True)]


def _filters(selection: Selection) -> list[str]:
    """Convert a selection back to options, except ``--reason`` and ``--cause``, which each group fills in."""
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
    are_loads_by_name: bool = True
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

    @property
    def unfinished(self) -> int:
        return self.types.total() - self.obsolete_codes.total()

    def to_check(self) -> list[DeadLetteredMessage]:
        """Return the few messages to plan a redrive for. Each can take several requests to S3 and IAM."""
        loads = [message for message in self.loads if why_obsolete(message) is None]  # each is listed, with advice
        return list({message.id: message for message in self.unfinished_examples + loads}.values()) or self.examples

    def rank(self) -> tuple[int, str, str]:
        return -self.types.total(), self.examples[0].reason, self.examples[0].error


class Groups:
    """Groups messages by cause for ``dlq list``, keeping counts and only the first few messages of each group."""

    def __init__(self, dlq: DeadLetterQueue, *, reveal: bool = False) -> None:
        """With ``reveal``, each group's document names up to ten of its messages' files."""
        self._dlq = dlq
        self._reveal = reveal
        self.planner = RedrivePlanner(dlq)
        self._groups = defaultdict[str, _Group](_Group)

    @property
    def has_files(self) -> bool:
        return any(group.files for group in self._groups.values())

    def add(self, message: DeadLetteredMessage) -> None:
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
            group.are_loads_by_name &= is_by_name(self._dlq.settings, message)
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
        for group in sorted(self._groups.values(), key=_Group.rank):
            planned = self.planner.plan(group.to_check())
            unchecked = group.unfinished - sum(why_obsolete(step.message) is None for step in planned)
            deadline = self._next_deadline(group.deadline, *(step.deadline for step in planned))
            first = planned[0].message
            stay = {step.code for step in planned if step.action == "stay"}
            can_be_sent_back = _can_be_sent_back(planned, unchecked=unchecked)
            location = {"error": first.code_location} if first.code_location else {}
            selection = {"reason": first.reason, **location, "cause": first.cause}
            selected = [word for name, value in selection.items() for word in (f"--{name}", value)]
            selected += filters
            superseded = {step.message.id for step in planned if step.why.code is Why.SUPERSEDED}
            is_obsolete = len(superseded) + group.obsolete_codes.total() == group.types.total()
            explained = {step.message.id for step in planned if step.is_about_uploads}
            positions = [] if is_obsolete else list(group.committed_items.values())
            loads = [message for message in group.loads if message.id not in superseded]
            needs_advice = len(positions) > len(group.loads) or any(one.id not in explained for one in group.loads)
            preview = command("redrive", *selected)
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
                "loadAdvice": load_advice(by_name=group.are_loads_by_name) if needs_advice else "",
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
                "checked": len(planned),
                "checkedAndStaying": sum(step.action == "stay" for step in planned),
                "unchecked": unchecked,
                "why": sorted(stay.union(group.obsolete_codes)),
                "selection": selection,
                "examples": {example.id: example.event_id for example in group.examples[:NAMES_SHOWN]},
                "next": command("show", first.id) if can_be_sent_back == "no" else preview,
                "preview": preview,
                "replace": None if replaceable is None else command("replace", replaceable.id, "FILE"),
                "replaceFor": None if replaceable is None else self._identity(replaceable),
            }

    def _identity(self, message: DeadLetteredMessage) -> Document:
        files = files_of(self._dlq.settings, message) if self._reveal else []
        return {
            "sqsMessageId": message.id,
            "messageId": message.event_id,
            "tenantId": message.tenant_id,
            "file": next(iter(files), None),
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
    by_advice: dict[str, list[Planned]] = defaultdict(list)
    for step in planned:
        if step.is_about_uploads:
            by_advice[without_values(step.text)].append(step)
    lines = []
    for steps in by_advice.values():
        named = steps[:NAMES_SHOWN]
        names = ", ".join(step.message.event_id or step.message.id for step in named)
        more = f", and {len(steps) - len(named)} more" if len(steps) > len(named) else ""
        lines.append(f"{names}{more}: {reduce(common_text, (step.text for step in steps))}.")
    return lines


def suggests_replace(step: Planned) -> bool:
    message = step.message
    is_lost = step.code == ErrorCode.MISSING_PAYLOAD and message.claim is not None and message.origin == "own"
    return not step.is_about_uploads and (is_lost or may_need_another_file(message))


def _can_be_sent_back(planned: Sequence[Planned], *, unchecked: int) -> str:
    """Return what holds for the whole group, so ``yes`` and ``no`` need every message to have been checked."""
    staying = sum(step.action == "stay" for step in planned)
    if staying == len(planned):
        return "unknown" if unchecked else "no"
    return "some" if staying or unchecked else "yes"


def load_advice(*, by_name: bool) -> str:
    return UPLOAD_AGAIN if by_name else LOADED_TWICE


def _with_checked_payloads(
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
