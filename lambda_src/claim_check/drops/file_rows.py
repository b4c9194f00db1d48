"""Finds the inbox row of a file that was uploaded to a drop location (an S3 prefix that is watched for uploads).

By default, the row's key is based on the object's S3 version ID, or on its ETag in an unversioned bucket. With
``once_per``, the row's key is based on the file's name or content.

So a file that arrived before ``once_per`` was set has its row under an old key. The consumer *adopts* that row: it
stops the row from expiring, and stores a *link* to it under the new key. That way, a load resumes and the handler keeps
seeing the same event ID.

To find the old row, the consumer lists the object's 100 newest versions and computes a row key from each. It also
searches the unfinished rows for the file's name. That costs a few requests the first time it sees each name.

Once S3 has deleted a version, a completed row for that version can't be found. To avoid that, ``catch-up --go`` creates
the links in advance.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from enum import Enum, auto
from typing import NamedTuple, cast

from claim_check.inbox import InboxRow
from claim_check.inbox.rows import NEVER, replaced_key
from claim_check.messages.dropped_files import identity_of
from claim_check.messages.envelope import PINNED_FINGERPRINT, Envelope
from claim_check.messages.payload_kinds import ComparedClaim, PinnedClaim
from claim_check.spec import tables
lazy from claim_check.inbox.repairs import InboxRepairs

ReadRows = Callable[[Sequence[str]], Mapping[str, "InboxRow"]]


class KnownFile(NamedTuple):
    """An uploaded file's event, with the ID that the inbox uses for it, and its inbox row if it has one."""

    event: Envelope
    row: InboxRow | None

    @property
    def claim(self) -> PinnedClaim:
        return cast("PinnedClaim", self.event.payload)

    @property
    def has_other_content(self) -> bool:
        """Whether the row is for different content, from another upload or from ``dlq replace``."""
        return self.row is not None and self.row.event_fingerprint != self.event.fingerprint

    @property
    def is_own_upload(self) -> bool:
        """Whether the event has the ID that this upload would get without ``once_per``."""
        return self.event.message_id == identity_of(self.claim, "upload")

    @property
    def has_committed(self) -> bool:
        """Whether any data has been loaded, perhaps from another upload with the same name."""
        row = self.row
        return row is not None and (row.position.loops > 0 or (row.is_completed and row.payload_bytes != 0))

    def replacement_records(self) -> list[str]:
        """Return the keys of the markers that ``dlq replace`` would have left if it had replaced this content."""
        if self.row is None or not self.has_other_content:
            return []
        fingerprints = {self.event.fingerprint, *([PINNED_FINGERPRINT] if self.is_own_upload else [])}
        return [replaced_key(self.row.key, fingerprint) for fingerprint in sorted(fingerprints)]


def with_id(event: Envelope, identity: str) -> Envelope:
    return replace(event, message_id=identity, idempotency_key=identity)


def as_upload(event: Envelope) -> Envelope:
    """Return a file's event as it would be without ``once_per``: with its upload's ID, and a plain `PinnedClaim`."""
    claim = PinnedClaim(**asdict(event.payload))
    return replace(with_id(event, identity_of(claim, "upload")), payload=claim)


def row_key(consumer: str, event: Envelope) -> str:
    return tables.inbox_key(consumer=consumer, tenant_id=event.tenant_id, idempotency_key=event.idempotency_key)


def read_files(consumer: str, events: Sequence[Envelope], read: ReadRows) -> list[KnownFile]:
    """Look up the inbox rows of several uploaded files, for a CLI command.

    A file can have two rows: one from before ``once_per`` was set, and one keyed by the file's name or content. The
    older row is returned if it's the only row, or if it hasn't been adopted (updated for ``once_per``).
    """
    uploads = [as_upload(event) for event in events]
    rows = dict(read(list({row_key(consumer, event) for event in (*events, *uploads)})))
    linked = [_following_link(event, rows.get(row_key(consumer, event))) for event in events]
    if targets := [row_key(consumer, one) for one, event in zip(linked, events, strict=True) if one is not event]:
        rows |= read(targets)
    files = []
    for event, upload in zip(linked, uploads, strict=True):
        row = rows.get(row_key(consumer, event))
        own_row = rows.get(row_key(consumer, upload))
        if own_row is not None and own_row.event_fingerprint == PINNED_FINGERPRINT:
            files.append(KnownFile(upload, own_row))
        elif own_row is not None and row is None:
            files.append(KnownFile(with_id(event, upload.message_id), own_row))
        else:
            files.append(KnownFile(event, row))
    return files


def _following_link(event: Envelope, row: InboxRow | None) -> Envelope:
    identity = None if row is None else row.linked_id
    return event if identity is None else with_id(event, identity)


def look_up(inbox: InboxRepairs, consumer: str, event: Envelope) -> KnownFile:
    """Look up an event's row. If that is a link, return the earlier upload's row, and the event under its ID."""
    row = inbox.look(row_key(consumer, event))
    linked = _following_link(event, row)
    return KnownFile(linked, row if linked is event else inbox.look(row_key(consumer, linked)))


def needs_adoption(file: KnownFile) -> bool:
    """Whether a file's row predates ``once_per``: it expires, or its fingerprint doesn't identify the content."""
    row = file.row
    return row is not None and (
        row.ttl != NEVER or (row.event_fingerprint == PINNED_FINGERPRINT and file.is_own_upload)
    )


def adopt(
    inbox: InboxRepairs, consumer: str, earlier: KnownFile, *, event: Envelope, replacing: InboxRow | None = None
) -> None:
    """Reuse the ID and inbox row of an ``earlier`` upload for ``event``. This is safe to repeat.

    ``replacing`` is the row that's already stored under the key of ``event``, if any. Neither row may be leased. Raise
    `LostLease` if one of them changes concurrently.
    """
    row = cast("InboxRow", earlier.row)
    fingerprint = row.event_fingerprint
    if fingerprint == PINNED_FINGERPRINT and earlier.is_own_upload:  # otherwise the row's ETag is unknown
        fingerprint = replace(earlier.event, payload=ComparedClaim(**asdict(earlier.claim))).fingerprint
    if row.key != row_key(consumer, event):  # link first: after a crash, `needs_adoption` is then still true
        inbox.link(row_key(consumer, event), row, message_id=earlier.event.message_id, replacing=replacing)
    inbox.keep_forever(row, fingerprint=fingerprint)


class History(Enum):
    """What the inbox knows about a file's earlier uploads, from the row under its ``once_per`` ID."""

    SETTLED = auto()
    """The row never expires, and either has committed something or was adopted."""

    UNKNOWN = auto()
    """There is no row, but an earlier upload may have one."""

    NOTHING_COMMITTED = auto()
    """All attempts have failed, perhaps because the earlier uploads could not be listed."""

    SAME_ID = auto()
    """The row predates ``once_per``. In an unversioned bucket, an upload has the same ID as its content."""

    HALF_ADOPTED = auto()
    """There is a link to an earlier event, but that event's row has not been updated for ``once_per``."""

    @property
    def needs_search(self) -> bool:
        """Whether to search the file's earlier uploads for an event whose ID and inbox row should be reused."""
        return self in {History.UNKNOWN, History.NOTHING_COMMITTED, History.HALF_ADOPTED}


def history_of(file: KnownFile, notified: Envelope) -> History:
    """Classify ``file``, which is the result of looking up the ``notified`` event and following any link."""
    is_linked = file.event.message_id != notified.message_id
    if needs_adoption(file):
        return History.HALF_ADOPTED if is_linked else History.SAME_ID
    if is_linked:
        return History.SETTLED
    if file.row is None:
        return History.UNKNOWN
    return History.SETTLED if file.row.is_completed or file.has_committed else History.NOTHING_COMMITTED


def event_to_adopt(history: History, file: KnownFile, found: KnownFile | None) -> KnownFile | None:
    """Return the earlier event to adopt, if any. ``found`` is the search's result, if `History.needs_search`."""
    match history:
        case History.SETTLED:
            return None
        case History.UNKNOWN:
            return found
        case History.NOTHING_COMMITTED:
            return found if found is not None and found.has_committed else None
        case History.SAME_ID:
            return file
        case History.HALF_ADOPTED:  # only the linked event's own upload shows which content its row has
            return found if found is not None and found.event.message_id == file.event.message_id else file
