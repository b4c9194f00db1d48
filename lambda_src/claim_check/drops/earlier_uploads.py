"""Finds the inbox rows of a file's earlier uploads, so that the file isn't loaded twice.

The ``once_per`` option loads a file only once per name or once per content. Turning the option on changes how event IDs
are computed. So an upload from before the change may have an inbox row under a different ID.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, Protocol

from claim_check.drops.file_rows import KnownFile, look_up, with_id
from claim_check.drops.notifications import claim_of_stored
from claim_check.inbox.rows import is_of_file
from claim_check.messages.dropped_files import identity_of
from claim_check.payloads.objects import ObjectReader, StoredObject
from claim_check.runtime import PerProcess

if TYPE_CHECKING:
    from claim_check.inbox import Inbox, InboxReader, InboxRow
    from claim_check.runtime import Runtime

MAX_VERSIONS: Final = 100
"""How many of an object's newest versions are checked for an inbox row."""

_OPEN_ROWS_SECONDS: Final = 60
"""How long a process caches the list of unfinished rows. The relevant rows predate its deployment, so this is safe."""


class DropBucket(ObjectReader, Protocol):
    """An `ObjectReader` for one tenant that can also list an object's versions."""

    def versions(self, *, bucket: str, key: str, most: int) -> Sequence[StoredObject]:
        """Return up to ``most`` of an object's newest versions.

        Raises:
            AccessDenied, Unavailable: As for `head`.
        """


class EarlierUploads:
    """Searches for the events of a file's earlier uploads.

    The search covers the object's other versions in S3. It also covers unfinished loads in the inbox, whose content may
    have been overwritten since.
    """

    def __init__(
        self, consumer: str, inbox: Inbox, reader: InboxReader, objects: Callable[[str], DropBucket], runtime: Runtime
    ) -> None:
        self._consumer = consumer
        self._inbox = inbox
        self._reader = reader
        self._objects = objects
        self._runtime = runtime
        self._lock = PerProcess(threading.Lock)
        self._unfinished: list[InboxRow] = []
        self._read_at: float | None = None

    def find(self, file: KnownFile, *, by_name: bool) -> KnownFile | None:
        """Find an earlier upload of ``file`` that has an inbox row, and return its event and row, or None.

        If ``by_name`` is true, any upload to the same S3 key matches. Otherwise, the upload must also have the same
        ETag. If several uploads match, those that have committed data are preferred, and then the most recent is
        chosen.
        """
        found = [(earlier, earlier.row) for earlier in self._candidates(file, by_name=by_name) if earlier.row]
        if file.claim.content_length:  # an empty placeholder that was loaded doesn't count as an event for this content
            found = [(earlier, row) for earlier, row in found if not _is_loaded_placeholder(row)]
        return max(found, key=_precedence)[0] if found else None

    def _candidates(self, file: KnownFile, *, by_name: bool) -> Iterator[KnownFile]:
        claim = file.claim
        uploads = [claim]
        if claim.version_id is not None:
            objects = self._objects(file.event.tenant_id)
            versions = objects.versions(bucket=claim.bucket, key=claim.key, most=MAX_VERSIONS)
            uploads += [claim_of_stored(claim.bucket, claim.key, version) for version in versions]
        by_id = {identity_of(upload, "upload"): upload for upload in uploads if by_name or upload.etag == claim.etag}
        if by_name:
            by_id |= {identity_of(upload, "content"): upload for upload in uploads}
            for identity in self._unfinished_ids(file):
                by_id.setdefault(identity, claim)
        by_id.pop(file.event.message_id, None)
        for identity, upload in by_id.items():
            yield look_up(self._inbox, self._consumer, replace(with_id(file.event, identity), payload=upload))

    def _unfinished_ids(self, file: KnownFile) -> list[str]:
        with self._lock.get():
            now = self._runtime.monotonic()
            if self._read_at is None or now - self._read_at > _OPEN_ROWS_SECONDS:
                rows = self._reader.open_rows(self._consumer)
                self._unfinished = [row for row in rows if is_of_file(row)]
                self._read_at = now
        place = (file.event.tenant_id, file.claim.bucket, file.claim.key)
        return [
            str(row.message_id)
            for row in self._unfinished
            if (row.tenant_id, row.payload_bucket, row.payload_key) == place
        ]


def _is_loaded_placeholder(row: InboxRow) -> bool:
    return row.state == "COMPLETED" and row.payload_bytes == 0


def _precedence(found: tuple[KnownFile, InboxRow]) -> tuple[bool, float]:
    file, row = found
    return file.has_committed, row.first_seen_at
