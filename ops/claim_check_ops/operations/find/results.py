"""The results of a search: the events that it found, and the gaps in its coverage. Times are epoch seconds."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from claim_check_ops.operations.events.advice import LOADED_TWICE, OTHER_NAME, SENT_AGAIN, UPLOAD_AGAIN
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted

NOT_RECEIVED: Final = "NOT_RECEIVED"
"""The state of a dropped file that has no inbox row, because its notification is still queued or was lost."""

IGNORED: Final = "IGNORED"
"""The state of a file that is in a ``load_from`` bucket, but doesn't match the prefix or suffix."""

CHANGED: Final = "CHANGED"
"""The state of a file that is loaded once per name, and whose name was already loaded with different content."""

OVERWRITTEN: Final = "OVERWRITTEN"
"""The state of a file version that was never received, and has since been overwritten or deleted."""

TOO_OLD: Final = "TOO_OLD"
"""The state of a file that has no inbox row, but is old enough that its row may have expired."""

LEFT_DLQ: Final = "no longer in the DLQ"
"""The start of the note on a dead-lettered event whose message has expired or was purged."""

_RERUN_FIRST: Final = (
    "To correct the file of an event that is no longer in the DLQ, first send the event again with `{}` "
    "or, if the inbox has no copy, as the note beside its state says. Once it's "
    "back in the DLQ, use `claim-check dlq replace`."
)

_FINISHED: Final = frozenset({"COMPLETED", "SKIPPED", "ERASED", "DELETED", "SENT", "DISCARDED", TOO_OLD})

GapKind = Literal["failed", "cut", "waiting", "expired", "older", "no tenant", "no id", "elsewhere"]
"""The reason why something wasn't searched or listed.

- ``failed``: A store denied the read or didn't respond.
- ``cut``: A store was only partly read.
- ``waiting``: Messages are still in the queue.
- ``expired``: Rows in the time range may have expired.
- ``older``: Some unfinished events are older than the time range.
- ``no tenant``: Some dead-lettered messages have no tenant.
- ``no id``: Some dead-lettered messages have no readable event ID.
- ``elsewhere``: The event could be somewhere that the search doesn't cover.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundEvent:
    """An event as it appears in one consumer or outbox.

    Attributes:
        place: The consumer's or outbox's name, as `claim-check status` prints it.
        time: When the event last changed.
        first_seen_at: When the event was first received, staged in an outbox, or uploaded to S3 as a file.
        size: The payload's size in bytes.
        reason: The code of the last error.
        note: A remark about the state, for example that an obsolete copy is in the dead-letter queue.
        domain_ref: The ``domainRef``, or None if unknown. An inbox row has it only if it kept the event's message.
        row_key: The key of the inbox or outbox row.
        dlq_message_id: The SQS message ID in the dead-letter queue, if the message was found there.
        committed_items: The number of items that an unfinished load has committed.
        file: The ``s3://bucket/key`` of an uploaded file. Like all object keys, it's shown only on request.
        once_per_name: Whether uploading the file again counts as the same event.
        command: The suggested next command, if any.
    """

    place: str
    kind: Literal["consumer", "outbox"] = "consumer"
    time: float
    first_seen_at: float
    state: str
    tenant_id: str | None = None
    event_type: str | None = None
    event_id: str | None = None
    size: int | None = None
    reason: str | None = None
    note: str | None = None
    domain_ref: Mapping[str, str | int] | None = None
    sqs_message_id: str | None = None
    row_key: str | None = None
    dlq_message_id: str | None = None
    committed_items: int | None = None
    file: str | None = None
    once_per_name: bool = False
    command: str | None = None

    @property
    def finished(self) -> bool:
        return self.state in _FINISHED

    @property
    def has_left_dlq(self) -> bool:
        return (self.note or "").startswith(LEFT_DLQ)

    @property
    def ids(self) -> set[str]:
        return set(filter(None, (self.event_id, self.row_key, self.sqs_message_id, self.dlq_message_id)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """Something that the search didn't cover, or that its results leave out.

    Attributes:
        place: The component's name, or an empty string if the gap isn't about one component.
        text: An explanation in full sentences, without the component's name.
        count: The number of affected messages or events, if known.
        command: A command that shows more.
        hint: The topic of the tip, if the gap is only a tip about where else to look. Otherwise, None. The topic
            ``"location"`` is the S3 prefix that a tenant's files are loaded from. ``"ingest"`` is an S3 ingest that
            wasn't searched. ``"default tenant"`` is the tenant given to messages that have no tenant.
        expired_before: For an ``expired`` gap, the time before which finished events may be missing.
    """

    kind: GapKind
    place: str
    text: str
    count: int | None = None
    command: str | None = None
    hint: Literal["location", "ingest", "default tenant"] | None = None
    expired_before: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SearchResult:
    """The result of a search.

    Attributes:
        events: The matching events, newest first.
        gaps: Everything that the search didn't cover, such as a table that couldn't be read.
        caveats: The entries of ``gaps`` that could change this search's result, and so are shown as warnings.
        searched: The names of the consumers and outboxes that were searched.
        other_tenants: Known tenants to suggest if a requested one wasn't seen anywhere, most similar first.
    """

    events: Sequence[FoundEvent]
    gaps: Sequence[Gap]
    searched: Sequence[str]
    caveats: Sequence[Gap] = ()
    other_tenants: Sequence[str] = ()

    @property
    def complete(self) -> bool:
        return not any(gap.kind in {"failed", "cut"} for gap in self.gaps)

    @property
    def may_be_unreadable(self) -> bool:
        """Whether a dead letter could be a match, but lacks the ID or the tenant that would tell."""
        return any(gap.kind in {"no id", "no tenant"} for gap in self.caveats)

    @property
    def partial_loads(self) -> list[str]:
        """Advice for partly loaded events. It depends on whether uploading a file again resumes the same event."""
        sentences = []
        for by_name, warning, remedy in ((False, SENT_AGAIN, LOADED_TWICE), (True, OTHER_NAME, UPLOAD_AGAIN)):
            if partial := [event for event in self.events if event.committed_items and event.once_per_name == by_name]:
                is_in_dlq = any(event.state == "DEAD_LETTERED" and not event.has_left_dlq for event in partial)
                advice = remedy if is_in_dlq else warning
                if any(event.has_left_dlq for event in partial):
                    advice += f" {_RERUN_FIRST.format(suggest('inbox rerun --id ID --go'))}"
                subject = "file" if by_name else "event"
                count = counted(len(partial), f"{subject} is", f"{subject}s are")
                sentences.append(f"{count} partly loaded, with items committed. {advice}")
        return sentences


def is_named(address: str | None, names: Collection[str]) -> bool:
    """Return whether any name equals the file's ``s3://`` address, its key, or the last segments of its key."""
    if address is None:
        return False
    path = "/" + address.removeprefix("s3://").partition("/")[2]
    return any(name == address or path.endswith(f"/{name}") for name in names)
