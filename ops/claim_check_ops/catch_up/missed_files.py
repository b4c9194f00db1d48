"""Compares the files of a consumer's ``load_from`` with its inbox, and enqueues those that it has never received.

Nothing is stored: the inbox recognizes a file that is enqueued twice, so a run can be killed and repeated.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, Literal

from claim_check import tables
from claim_check.errors import InvalidSetting, Unavailable
from claim_check.foreign.drops import claim_of, event_of, is_folder
from claim_check.limits import SQS_MAX_BATCH_ENTRIES
from claim_check.messages.delivery import OutgoingMessage
from claim_check.messages.envelope import Envelope, PinnedClaim, encode
from claim_check.publish.sending import send_all
from claim_check.retry import Retry
from claim_check_ops import terminal

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client

    from claim_check.consume.inbox import InboxReader, InboxRow
    from claim_check.messages.delivery import MessageSender
    from claim_check.runtime import Runtime
    from claim_check.settings import ConsumerSettings, DropLocation

State = Literal["missed", "loaded", "unfinished", "tooOld"]
"""``unfinished``: in progress, failed or dead-lettered. ``tooOld``: it has no row, but may have had one."""

_MARGIN_SECONDS: Final = 3600
"""For the differences between the clocks of S3, the consumer and the operator."""


@dataclass(frozen=True, slots=True)
class File:
    """A current object of a location, its event, and what the inbox knows about it."""

    claim: PinnedClaim
    event: Envelope
    state: State


@dataclass(frozen=True, slots=True, kw_only=True)
class CatchUp:
    """Finds and enqueues missed files. Times are epoch seconds.

    Attributes:
        prefix: Only keys that begin with it.
        after: Only files that were written since then.
        loading_since: No file was loaded before then, according to the operator.
    """

    settings: ConsumerSettings
    s3: S3Client
    inbox: InboxReader
    queue: MessageSender
    runtime: Runtime
    prefix: str = ""
    after: float | None = None
    loading_since: float | None = None

    def pages(self) -> Iterator[list[File]]:
        """The selected files, up to a thousand at a time.

        Raises:
            InvalidSetting: The selection matches no location, or ``loading_since`` proves nothing.
        """
        self._check_loading_since()
        for location in self._locations():
            prefix = max(self.prefix, location.prefix, key=len)
            for page in self.s3.get_paginator("list_object_versions").paginate(Bucket=location.bucket, Prefix=prefix):
                versions = [version for version in page.get("Versions", []) if self._is_selected(version, location)]
                yield self._compare(versions, location)

    def enqueue(self, files: Sequence[File]) -> None:
        """Send the events of files.

        Raises:
            Unavailable: The queue did not accept one.
        """
        messages = [OutgoingMessage(body=encode(file.event), attributes={}) for file in files]
        for start in range(0, len(messages), SQS_MAX_BATCH_ENTRIES):
            batch = messages[start : start + SQS_MAX_BATCH_ENTRIES]
            for result in send_all(self.queue, self.settings.queue_url, batch, retry=Retry(), runtime=self.runtime):
                if result.sqs_message_id is None:
                    raise Unavailable(f"the queue rejected a file's event: {result.error_code}")

    def remembered_since(self) -> float:
        """The inbox still has the row of every file that was received after this time."""
        return self.runtime.now() - self.settings.inbox_ttl_seconds + _MARGIN_SECONDS

    def _check_loading_since(self) -> None:
        if self.loading_since is None:
            return
        if self.loading_since > self.runtime.now():
            raise InvalidSetting(
                "--loading-since: is in the future. Fix: pass the time when load_from was first deployed; without an "
                "offset it is in UTC"
            )
        if self.loading_since < self.remembered_since():
            raise InvalidSetting(
                f"--loading-since: the inbox only remembers files since {terminal.iso(self.remembered_since())}, so "
                "older ones may have been loaded. Fix: leave it out, and upload the old files that you need again"
            )

    def _locations(self) -> list[DropLocation]:
        name = self.settings.service or self.settings.consumer
        if not self.settings.load_from:
            raise InvalidSetting(f"{name} loads no files. Fix: select a pipeline that has load_from with --consumer")
        locations = [
            location
            for location in self.settings.load_from
            if location.prefix.startswith(self.prefix) or self.prefix.startswith(location.prefix)
        ]
        if not locations:
            known = ", ".join(sorted({location.prefix for location in self.settings.load_from}))
            raise InvalidSetting(f"--prefix {self.prefix}: {name} loads no files from there. Fix: use one of {known}")
        return locations

    def _is_selected(self, version: Mapping[str, Any], location: DropLocation) -> bool:
        """Not a replaced or deleted version: loading it now could overwrite the rows of a newer one."""
        key = version["Key"]
        if not version["IsLatest"] or is_folder(key, version["Size"]) or not location.contains(location.bucket, key):
            return False
        return self.after is None or version["LastModified"].timestamp() >= self.after

    def _compare(self, versions: Sequence[Mapping[str, Any]], location: DropLocation) -> list[File]:
        # An event is published before the inbox is read. Any row that is written later outlasts its message.
        published_at = datetime.fromtimestamp(self.runtime.now(), UTC)
        files = []
        for version in versions:
            claim = _claim(location.bucket, version)
            event = event_of(claim, [location], dropped_at=version["LastModified"], published_at=published_at)
            files.append(File(claim, event, "missed"))
        rows = self.inbox.rows([self._row_key(file) for file in files])
        return [
            replace(file, state=self._state(rows.get(self._row_key(file)), version["LastModified"].timestamp()))
            for file, version in zip(files, versions, strict=True)
        ]

    def _row_key(self, file: File) -> str:
        return tables.inbox_key(
            consumer=self.settings.consumer, tenant_id=file.event.tenant_id, idempotency_key=file.event.idempotency_key
        )

    def _state(self, row: InboxRow | None, written_at: float) -> State:
        if row is not None:
            return "loaded" if row.state == "COMPLETED" else "unfinished"
        earliest_load = max(written_at, self.loading_since or written_at)
        return "missed" if earliest_load >= self.remembered_since() else "tooOld"


def _claim(bucket: str, version: Mapping[str, Any]) -> PinnedClaim:
    version_id = version.get("VersionId")
    return claim_of(
        bucket=bucket,
        key=version["Key"],
        version_id=None if version_id == "null" else version_id,
        etag=version["ETag"].strip('"'),
        size=version["Size"],
    )
