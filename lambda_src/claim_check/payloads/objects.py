"""The interfaces through which the library uses S3, and the types that they return.

`claim_check.aws.s3` implements all of them in one class. The tests have a fake that passes the same contract tests.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import IO, Protocol
from urllib.parse import unquote

from claim_check.errors import PublishError
from claim_check.payloads.checksums import Checksum
from claim_check.spec.object_keys import METADATA_EVENT_ID


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredObject:
    """An S3 object's metadata, from its response headers.

    Attributes:
        etag: The ETag, without quotes.
        checksum: S3's checksum of the whole object, if it has one and the request asked for it.
        expires_at: When a lifecycle rule will delete the object, if S3 reports that.
        is_archived: Whether the object must be restored before it can be read. It stays true during a restore.
    """

    content_length: int
    content_type: str = ""
    version_id: str | None = None
    etag: str | None = None
    last_modified: datetime | None = None
    metadata: Mapping[str, str] = field(default_factory=dict)
    checksum: Checksum | None = None
    expires_at: datetime | None = None
    is_archived: bool = False

    @property
    def sha256(self) -> str | None:
        """S3's SHA-256 of the whole object in hexadecimal, or None if it has none."""
        return self.checksum.value.hex() if self.checksum and self.checksum.algorithm == "SHA256" else None


def event_id_of(stored: StoredObject) -> str | None:
    encoded = stored.metadata.get(METADATA_EVENT_ID)
    return None if encoded is None else unquote(encoded)


class ByteStream(Protocol):
    """A response body that is read once."""

    def read(self, size: int, /) -> bytes:
        """Read up to ``size`` bytes. An empty result means the end of the stream.

        Raises:
            Unavailable: The connection broke, or the body was cut short.
            ChecksumMismatch: The bytes don't match S3's checksum, if that was requested.
        """

    def close(self) -> None:
        """Release the connection."""


def can_idle(body: ByteStream) -> bool:
    """Return whether a body can be left unread for minutes: it reconnects, and holds nothing that others need."""
    return getattr(body, "can_idle", False)  # optional, because users can pass any stream to `VerifiedStream`


@dataclass(frozen=True, slots=True)
class OpenedObject:
    info: StoredObject
    body: ByteStream


class ObjectExists(Exception):
    """A conditional write failed because the key already exists (HTTP 412 from S3)."""


class WriteConflict(Exception):
    """A conditional write raced with another (HTTP 409 from S3). Nothing was written, so it can be retried."""


class UploadUnconfirmed(PublishError):
    """S3 was still unavailable when an upload's retries ran out, so the object may or may not exist."""


class UploadGone(Exception):
    """A multipart upload was aborted, or was already completed, perhaps by a request whose response was lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UploadedPart:
    """A part that S3 has accepted. ``tag`` is the part's ETag."""

    number: int
    tag: str
    sha256: str


class ObjectReader(Protocol):
    """Reads S3 objects.

    Each method makes one request. A returned body may make more requests, to resume a broken read or to read ahead.

    Both methods raise `AccessDenied` if S3 denies access, and `Unavailable` if S3 throttles, fails, or doesn't respond.
    """

    def head(
        self, *, bucket: str, key: str, version_id: str | None = None, etag: str | None = None
    ) -> StoredObject | None:
        """Return an object's metadata, or None if the object or version doesn't exist, or ``etag`` doesn't match."""

    def open(
        self, *, bucket: str, key: str, version_id: str | None = None, etag: str | None = None, checksum: bool = False
    ) -> OpenedObject:
        """Start reading an object, with S3's ``checksum`` if set. Raises `MissingPayload` where `head` returns None."""


class ObjectStore(ObjectReader, Protocol):
    """Reads objects, and writes them conditionally.

    Writes raise `Unavailable` if S3 throttles, fails, or doesn't respond, in which case the outcome is unknown. They
    raise `PublishError` if S3 rejects the write, in which case nothing was written.
    """

    def put_if_absent(
        self,
        *,
        bucket: str,
        key: str,
        body: bytes | IO[bytes],
        content_length: int,
        sha256: str,
        content_type: str,
        metadata: Mapping[str, str],
    ) -> str | None:
        """Write an object with this SHA-256, and return its version ID. Raises `ObjectExists` or `WriteConflict`."""

    def start_upload(self, *, bucket: str, key: str, content_type: str, metadata: Mapping[str, str]) -> str:
        """Start a multipart upload, and return its ID. The object doesn't exist until the upload is completed."""

    def upload_part(
        self, *, bucket: str, key: str, upload_id: str, number: int, body: IO[bytes], content_length: int, sha256: str
    ) -> UploadedPart:
        """Upload or replace a part, whose SHA-256 S3 verifies. Raises `UploadGone` or `WriteConflict`."""

    def complete_upload_if_absent(
        self, *, bucket: str, key: str, upload_id: str, parts: Sequence[UploadedPart], content_length: int
    ) -> str | None:
        """Complete a multipart upload unless its key exists, and return the object's version ID, if any.

        Raises:
            ObjectExists: The key already exists. The upload is left open.
            WriteConflict: Another write to the key was in progress, and this upload can no longer be completed.
            UploadGone: There is no such upload.
        """

    def abort_upload(self, *, bucket: str, key: str, upload_id: str) -> None:
        """Abort a multipart upload, if it exists, and delete its parts. A completed object isn't affected."""


# --- Direct uploads -------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class SignedPut:
    """A presigned PUT, valid only with exactly these headers. Its URL is a secret, as it needs no other credentials."""

    url: str = field(repr=False)
    headers: Mapping[str, str]


class UploadStore(ObjectReader, Protocol):
    """Presigns uploads and manages object tags. The tag methods raise the same errors as `ObjectReader.open`."""

    def sign_put(
        self,
        *,
        bucket: str,
        key: str,
        content_length: int,
        content_type: str,
        sha256: str,
        metadata: Mapping[str, str],
        tags: Mapping[str, str],
        expires_seconds: int,
    ) -> SignedPut:
        """Presign a PUT for a new object with exactly these properties. This makes no request.

        Raises:
            InvalidSetting: The client's signature doesn't cover all of the properties.
            Unavailable: No credentials are available at the moment.
        """

    def tags(self, *, bucket: str, key: str, version_id: str | None) -> Mapping[str, str]:
        """Fetch the tags of an S3 object version, as names and values. A ``version_id`` of None means the latest."""

    def replace_tags(self, *, bucket: str, key: str, version_id: str | None, tags: Mapping[str, str]) -> None:
        """Replace all of an object's tags. This is safe to repeat."""


# --- Listing a bucket -----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedObject:
    """An object in a bucket listing.

    Attributes:
        etag: The ETag, without quotes.
        may_be_archived: Whether the object's storage class can require a restore. Only `ObjectReader.head` can tell
            whether it does at the moment.
    """

    key: str
    content_length: int
    etag: str
    last_modified: datetime
    may_be_archived: bool = False


class ObjectListing(Protocol):
    def pages(self, *, bucket: str, prefix: str = "", start_after: str = "") -> Iterator[Sequence[ListedObject]]:
        """Yield the objects whose keys sort after ``start_after``, in UTF-8 byte order, in pages of up to 1,000.

        Each page is one request, sent when the page is needed.

        Raises:
            ReadRefused: Access was denied, or the bucket doesn't exist.
            Unavailable: The request was throttled, failed, or got no response.
        """
