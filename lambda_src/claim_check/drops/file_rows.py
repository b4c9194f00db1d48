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

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from typing import TYPE_CHECKING, NamedTuple, cast

from claim_check.inbox.rows import NEVER, linked_id, replaced_key
from claim_check.messages.dropped_files import identity_of
from claim_check.messages.envelope import PINNED_FINGERPRINT
from claim_check.messages.payload_kinds import ComparedClaim, PinnedClaim
from claim_check.spec import tables

if TYPE_CHECKING:
    from claim_check.inbox import Inbox, InboxRow
    from claim_check.messages.envelope import Envelope

ReadRows = Callable[[Sequence[str]], Mapping[str, "InboxRow"]]


class KnownFile(NamedTuple):
    """An uploaded file's event and inbox row.

    Attributes:
        event: The file's event. Its ID is the one that the inbox uses, which may come from an earlier upload.
        row: The event's inbox row, or None if there is no row.
    """

    event: Envelope
    row: InboxRow | None

    @property
    def claim(self) -> PinnedClaim:
        """The claim that points to the uploaded object."""
        return cast("PinnedClaim", self.event.payload)

    @property
    def has_other_content(self) -> bool:
        """Whether the inbox row was written for different content than this file has.

        The row's content may have come from another upload, or from ``dlq replace``.
        """
        return self.row is not None and self.row.event_fingerprint != self.event.fingerprint

    @property
    def is_own_upload(self) -> bool:
        """Whether the event's ID was derived from this upload's S3 version ID (or its ETag, in an unversioned bucket).

        The ID can also come from elsewhere. With ``once_per``, it's derived from the file's name or content, or is
        taken over from an earlier upload.
        """
        return self.event.message_id == identity_of(self.claim, "upload")

    @property
    def has_committed(self) -> bool:
        """Whether the inbox row shows that any data has been loaded.

        The data may have come from another upload with the same name.
        """
        row = self.row
        return row is not None and (row.position.loops > 0 or (row.state == "COMPLETED" and row.payload_bytes != 0))

    def replacement_records(self) -> list[str]:
        """Return the inbox keys to look up to find out whether ``dlq replace`` has replaced this file's content.

        That command leaves a marker row for the content that it replaces. If a row exists under any of these keys, this
        file's content was replaced.
        """
        if self.row is None or not self.has_other_content:
            return []
        fingerprints = {self.event.fingerprint, *([PINNED_FINGERPRINT] if self.is_own_upload else [])}
        return [replaced_key(self.row.key, fingerprint) for fingerprint in sorted(fingerprints)]


def with_id(event: Envelope, identity: str) -> Envelope:
    """Return a copy of an event with a different message ID and idempotency key."""
    return replace(event, message_id=identity, idempotency_key=identity)


def as_upload(event: Envelope) -> Envelope:
    """Return a copy of an uploaded file's event, with the ID that the event would have without ``once_per``.

    The copy's ID is derived from the object's bucket, key, and version ID. In an unversioned bucket, the ETag is used
    instead of the version ID. The copy's payload is a plain `PinnedClaim`.
    """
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
    identity = None if row is None else linked_id(row)
    return event if identity is None else with_id(event, identity)


def look_up(inbox: Inbox, consumer: str, event: Envelope) -> KnownFile:
    """Look up an event's inbox row for a consumer, and return the event together with the row.

    The row may be a link, which only points to the row of an earlier upload of the same file. In that case, the result
    holds the earlier upload's row, and a copy of ``event`` whose ID is changed to the earlier upload's ID.
    """
    row = inbox.look(row_key(consumer, event))
    linked = _following_link(event, row)
    return KnownFile(linked, row if linked is event else inbox.look(row_key(consumer, linked)))


def needs_adoption(file: KnownFile) -> bool:
    """Return whether a file's inbox row predates the ``once_per`` setting, so that `adopt` must update it.

    ``once_per`` needs a row that never expires, and whose fingerprint identifies the file's content. An older row lacks
    one or both.
    """
    row = file.row
    return row is not None and (
        row.ttl != NEVER or (row.event_fingerprint == PINNED_FINGERPRINT and file.is_own_upload)
    )


def adopt(
    inbox: Inbox, consumer: str, earlier: KnownFile, *, event: Envelope, replacing: InboxRow | None = None
) -> None:
    """Reuse the ID and inbox row of an earlier upload for ``event``. This is safe to repeat.

    The earlier row is changed so that it never expires. If ``event`` has a different inbox key, a link is stored under
    that key. A link is a row that only points to the earlier row.

    Args:
        inbox: The consumer's inbox.
        consumer: The consumer's name.
        earlier: The earlier upload and its row. The row must not be leased.
        event: The event of the new upload.
        replacing: The row that is already stored under the key of ``event``, if any. It must not be leased. If a link
            is stored, the link overwrites this row.

    Raises:
        LostLease: One of the rows changed concurrently.
    """
    row = cast("InboxRow", earlier.row)
    fingerprint = row.event_fingerprint
    if fingerprint == PINNED_FINGERPRINT and earlier.is_own_upload:  # otherwise the row's ETag is unknown
        fingerprint = replace(earlier.event, payload=ComparedClaim(**asdict(earlier.claim))).fingerprint
    if row.key != row_key(consumer, event):  # link first: after a crash, `needs_adoption` is then still true
        inbox.link(row_key(consumer, event), row, message_id=earlier.event.message_id, replacing=replacing)
    inbox.keep_forever(row, fingerprint=fingerprint)
