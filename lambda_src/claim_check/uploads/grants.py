"""Grants and confirms direct uploads, so that large files go straight to S3 without passing through an API or Lambda.

A client *declares* an event and its payload, and gets a *grant*: a presigned PUT that S3 accepts only once, for exactly
that content, under the event's own key. The client uploads the file, and then *confirms* with the same declaration.
Only then is the event published.

Uploads are tagged ``state=unconfirmed``, and a separate lifecycle rule deletes objects with that tag. Confirming
verifies the object, removes the tag, and then publishes the claim. If confirming is interrupted after the tag is
removed, the object expires like any other payload, unless the client confirms again.

If the claim were published before the tag was removed, the claim could point to an object that the lifecycle rule
deletes. For the same reason, an upload can't be confirmed shortly before the rule is due to delete it.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any, Final

from claim_check.errors import EventTooLarge, InvalidEvent, MissingPayload, UploadRefused
from claim_check.messages.event import Event, shown
from claim_check.messages.payload_kinds import Claim
from claim_check.metrics import Metric
from claim_check.payloads.decompression import is_compressed
from claim_check.payloads.objects import SignedPut, StoredObject, UploadStore, event_id_of
from claim_check.payloads.writer import header_text
from claim_check.publish import invocation
from claim_check.publish.producer import Producer
from claim_check.publish.sender import Published
from claim_check.runtime import Runtime
from claim_check.settings import UploadSettings
from claim_check.spec import object_keys
from claim_check.spec.limits import S3_MAX_SINGLE_PUT_BYTES
from claim_check.spec.object_keys import (
    METADATA_EVENT_ID,
    METADATA_SHA256,
    METADATA_TENANT_ID,
    METADATA_UPLOAD,
    TAG_STATE,
    TAG_UNCONFIRMED,
    key_hash,
)
from claim_check.spec.stored_formats import former_upload_key

MAX_GENERATIONS: Final = 8
"""The maximum number of objects for one event. A new one is granted when the previous one is too old to confirm."""

IDENTITY_PREFIX: Final = "upload:"
"""The prefix of an upload's idempotency key, which stops a client from taking the key of a producer's event."""

_MISSING_GENERATIONS: Final = 2
"""How many consecutive missing objects end a search. A single gap can be an unconfirmed upload that has expired."""

UPLOADED_DIRECTLY: Final = "direct"
"""The `METADATA_UPLOAD` value that marks an object as a direct upload."""

FIELDS: Final = (*invocation.FIELDS, "sha256", "contentLength")
"""The fields that a declaration can have."""

REQUIRED: Final = ("tenantId", "eventType", "messageId", "sha256", "contentLength", "contentType")
_SHA256: Final = re.compile("[0-9a-f]{64}", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class Declaration:
    """A client's description of its file and event. The idempotency key lacks `IDENTITY_PREFIX` if 0.1 began it."""

    event: Event
    sha256: str
    content_length: int

    def object_keys(self, idempotency_key: str | None = None) -> Iterator[str]:
        """Yield the keys that the upload could be stored under, in the order in which they're tried."""
        for generation in range(MAX_GENERATIONS):
            yield object_keys.object_key(
                tenant_id=self.event.tenant_id,
                event_type=self.event.event_type,
                idempotency_key=idempotency_key or str(self.event.idempotency_key),
                sha256=self.sha256,
                generation=generation,
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """Permission to upload one file, as a presigned PUT, and how long the client then has to confirm it."""

    put: SignedPut = field(repr=False)
    expires_at: float
    confirm_within_seconds: int


def to_declaration(document: object, *, max_bytes: int) -> Declaration:
    """Parse a client's declaration. Raise `InvalidEvent` if a field is missing, unknown, or invalid."""
    declared = invocation.read_object(document, known=FIELDS)
    for name in REQUIRED:
        if declared.get(name) is None or declared[name] == "":
            raise InvalidEvent(name, "missing", limit=", ".join(REQUIRED), fix="declare all of them")
    sha256 = declared["sha256"]
    length = declared["contentLength"]
    event = _event(declared)
    if event.content_type.endswith(" "):  # HTTP trims headers, so the object would differ from its declaration
        problem = f"{shown(event.content_type)} ends with a space"
        limit = "a media type without trailing spaces"
        raise InvalidEvent("contentType", problem, limit=limit, fix="remove the space")
    if not isinstance(sha256, str) or not _SHA256.fullmatch(sha256):
        problem = f"{shown(sha256)} is not a SHA-256"
        limit = "64 lower-case hexadecimal digits"
        raise InvalidEvent("sha256", problem, limit=limit, fix="hash the whole content: sha256sum FILE")
    if not isinstance(length, int) or isinstance(length, bool) or length < 0:
        problem = f"{shown(length)} is not a length"
        raise InvalidEvent("contentLength", problem, limit="a whole number of bytes", fix="declare the file's size")
    if length > S3_MAX_SINGLE_PUT_BYTES:
        limit = f"up to {S3_MAX_SINGLE_PUT_BYTES} bytes (5 GiB), the limit for a single S3 PUT"
        fix = "publish it with claim_check.Producer, which uploads in parts"
        raise EventTooLarge("contentLength", f"{length} bytes", limit=limit, fix=fix)
    if length > max_bytes:
        limit = f"up to {max_bytes} bytes, the largest payload of this pipeline"
        raise EventTooLarge("contentLength", f"{length} bytes", limit=limit, fix="raise its max_payload, or split it")
    return Declaration(event=event, sha256=sha256, content_length=length)


def _event(declared: Mapping[str, Any]) -> Event:
    """Build the event. Its idempotency key gets a prefix, so that a client can't take that of a producer's event."""
    event = Event(**invocation.event_fields(declared), payload=b"")
    key = f"{IDENTITY_PREFIX}{event.idempotency_key or event.message_id}"
    return replace(event, idempotency_key=key)


class Uploads:
    """Grants and confirms direct uploads. Safe to share between threads."""

    def __init__(
        self,
        store: UploadStore,
        producer: Producer,
        settings: UploadSettings,
        *,
        runtime: Runtime = Runtime(),
        quota: Callable[[str], bool] | None = None,
    ) -> None:
        """``quota`` counts a tenant's request, and returns whether it's allowed."""
        self._store = store
        self._producer = producer
        self._settings = settings
        self._runtime = runtime
        self._quota = quota

    def grant(self, document: object, *, tenant_id: str | None = None) -> Grant:
        """Return a presigned PUT for a declaration. ``tenant_id`` is the caller's, or None to allow any tenant.

        Repeating the call gives the same key, until the object there is too old to confirm.

        Raises:
            InvalidEvent: The declaration is invalid, or the upload isn't allowed.
            AccessDenied, Unavailable: S3 denied the check for an existing object, or didn't complete it.
        """
        declared = self._declared(document, tenant_id)
        event = declared.event
        key = self._free_key(declared)
        put = self._store.sign_put(
            bucket=self._settings.bucket,
            key=key,
            content_length=declared.content_length,
            content_type=event.content_type,
            sha256=declared.sha256,
            metadata={
                METADATA_TENANT_ID: event.tenant_id,
                METADATA_EVENT_ID: header_text(str(event.message_id)),
                METADATA_SHA256: declared.sha256,
                METADATA_UPLOAD: UPLOADED_DIRECTLY,
            },
            tags={TAG_STATE: TAG_UNCONFIRMED},
            expires_seconds=self._settings.upload_grant_seconds,
        )
        self._runtime.telemetry.count(Metric.UPLOADS_GRANTED)
        self._runtime.telemetry.log(
            "info",
            "upload granted",
            tenantId=event.tenant_id,
            eventType=event.event_type,
            messageId=event.message_id,
            correlationId=event.correlation_id,
            payloadBucket=self._settings.bucket,
            payloadKeyHash=key_hash(key),
            payloadSizeBytes=declared.content_length,
        )
        return Grant(
            put=put,
            expires_at=self._runtime.now() + self._settings.upload_grant_seconds,
            confirm_within_seconds=self._settings.upload_confirm_seconds,
        )

    def confirm(self, document: object, *, tenant_id: str | None = None, trace_header: str | None = None) -> Published:
        """Publish the event of a granted declaration. It's safe to repeat, because consumers drop the duplicate.

        Raises:
            InvalidEvent: The declaration is invalid, or the upload was rejected. Nothing was published.
            AccessDenied, Unavailable: S3 denied access to the object, or didn't complete the request.
            PublishError: Publishing failed, or its outcome is unknown.
        """
        declared = self._declared(document, tenant_id)
        key, stored = self._uploaded(declared)
        _verify(declared, stored)
        try:
            self._remove_tag(key, stored.version_id)
        except MissingPayload as error:
            raise _not_uploaded() from error
        claim = self._claim(declared, key, stored.version_id)
        published = self._producer.publish_claim(declared.event, claim, trace_header=trace_header)
        self._runtime.telemetry.count(Metric.UPLOADS_CONFIRMED)
        return published

    def _declared(self, document: object, tenant_id: str | None) -> Declaration:
        declared = to_declaration(document, max_bytes=self._settings.max_payload_bytes)
        if tenant_id is not None and declared.event.tenant_id != tenant_id:
            raise UploadRefused(
                HTTPStatus.FORBIDDEN,
                "tenantId",
                f"{shown(declared.event.tenant_id)} is not the caller's tenant",
                limit="the tenant in the caller's credentials",
                fix="declare that tenant, or sign in as the other one",
            )
        if self._settings.upload_event_types and declared.event.event_type not in self._settings.upload_event_types:
            raise UploadRefused(
                HTTPStatus.FORBIDDEN,
                "eventType",
                f"{shown(declared.event.event_type)} may not be uploaded",
                limit=", ".join(sorted(self._settings.upload_event_types)),
                fix="declare one of these",
            )
        key = next(declared.object_keys())
        self._producer.check_claim(declared.event, self._claim(declared, key, None))  # before anything is changed
        if self._quota and not self._quota(declared.event.tenant_id):
            raise UploadRefused(
                HTTPStatus.TOO_MANY_REQUESTS,
                "tenantId",
                "this tenant's quota is exhausted",
                limit="a limited number of requests per hour",
                fix="repeat the request in the next hour",
            )
        return self._with_stored_identity(declared)

    def _with_stored_identity(self, declared: Declaration) -> Declaration:
        """Drop `IDENTITY_PREFIX` if version 0.1 began the upload, so that confirming again is still a duplicate."""
        former_key = former_upload_key(str(declared.event.idempotency_key))
        former = dict(self._direct_uploads(declared, former_key))
        if former_key.startswith(IDENTITY_PREFIX):  # unprefixed, this key could belong to another upload
            own_id = str(declared.event.message_id)
            former = {key: stored for key, stored in former.items() if event_id_of(stored) == own_id}
        if not former:
            return declared
        confirmed = any(TAG_STATE not in self._tags(key, stored) for key, stored in former.items())
        if not confirmed and any(self._direct_uploads(declared, None)):  # it was granted again, with the prefix
            return declared
        return replace(declared, event=replace(declared.event, idempotency_key=former_key))

    def _direct_uploads(self, declared: Declaration, idempotency_key: str | None) -> Iterator[tuple[str, StoredObject]]:
        """Yield the key and metadata of each direct upload with this idempotency key, skipping other objects."""
        missing = 0
        for key in declared.object_keys(idempotency_key):
            stored = self._store.head(bucket=self._settings.bucket, key=key)
            missing = missing + 1 if stored is None else 0
            if missing == _MISSING_GENERATIONS:
                return
            if stored is not None and stored.metadata.get(METADATA_UPLOAD) == UPLOADED_DIRECTLY:
                yield key, stored

    def _tags(self, key: str, stored: StoredObject) -> Mapping[str, str]:
        try:
            return self._store.tags(bucket=self._settings.bucket, key=key, version_id=stored.version_id)
        except MissingPayload:  # it has just expired, as unconfirmed uploads do
            return {TAG_STATE: TAG_UNCONFIRMED}

    def _free_key(self, declared: Declaration) -> str:
        """Return the first key that's unused, or has an object that is uncompressed and recent enough for `confirm`."""
        for key in declared.object_keys():
            stored = self._store.head(bucket=self._settings.bucket, key=key)
            if stored is None or not (self._is_old(stored) or is_compressed(stored)):
                return key
        raise UploadRefused(
            HTTPStatus.GONE,
            "idempotencyKey",
            f"{MAX_GENERATIONS} uploads of this event exist, and all of them are too old to be confirmed",
            limit=f"uploads of the last {self._settings.upload_confirm_seconds} s",
            fix="if none was confirmed, use a new idempotency key; otherwise, a new key would process the event twice",
        )

    def _uploaded(self, declared: Declaration) -> tuple[str, StoredObject]:
        old = False
        for key in declared.object_keys():
            stored = self._store.head(bucket=self._settings.bucket, key=key)
            if stored is None or is_compressed(stored):  # a compressed object was written by a producer
                continue
            if not self._is_old(stored):
                return key, stored
            old = True
        if old:
            raise UploadRefused(
                HTTPStatus.GONE,
                "sha256",
                "its upload is too old and is about to be deleted",
                limit=f"a confirm within {self._settings.upload_confirm_seconds} s after the upload",
                fix="ask for a new grant, upload again, and confirm",
            )
        raise _not_uploaded()

    def _remove_tag(self, key: str, version_id: str | None) -> None:
        """Exempt the object from the rule that deletes unconfirmed uploads."""
        tags = self._store.tags(bucket=self._settings.bucket, key=key, version_id=version_id)
        state = tags.get(TAG_STATE)
        if state is None:
            return  # an earlier confirm removed it
        if state != TAG_UNCONFIRMED:
            raise UploadRefused(
                HTTPStatus.CONFLICT,
                "sha256",
                f"the tag {TAG_STATE} of the object is not the one that was granted",
                limit=TAG_UNCONFIRMED,
                fix="find out who tags objects below the payload prefix; upload under a new idempotency key",
            )
        kept = {name: value for name, value in tags.items() if name != TAG_STATE}
        self._store.replace_tags(bucket=self._settings.bucket, key=key, version_id=version_id, tags=kept)

    def _is_old(self, stored: StoredObject) -> bool:
        return (
            stored.last_modified is None
            or self._runtime.now() - stored.last_modified.timestamp() > self._settings.upload_confirm_seconds
        )

    def _claim(self, declared: Declaration, key: str, version_id: str | None) -> Claim:
        return Claim(
            bucket=self._settings.bucket,
            key=key,
            version_id=version_id,
            content_type=declared.event.content_type,
            content_length=declared.content_length,
            sha256=declared.sha256,
        )


def _not_uploaded() -> UploadRefused:
    return UploadRefused(
        HTTPStatus.NOT_FOUND,
        "sha256",
        "no object with this content was uploaded for this tenant, event type and identity",
        limit="a confirm after the upload succeeded, with the same declaration",
        fix="upload it first; if the grant has expired, ask for a new one",
    )


def _verify(declared: Declaration, stored: StoredObject) -> None:
    """Check an object's size, content type, tenant, and the SHA-256 that S3 computed, against the declaration."""
    checks: tuple[tuple[str, Any, Any], ...] = (
        ("contentLength", stored.content_length, declared.content_length),
        ("sha256", stored.sha256, declared.sha256),
        ("contentType", stored.content_type, declared.event.content_type),
        ("tenantId", stored.metadata.get(METADATA_TENANT_ID), declared.event.tenant_id),
    )
    for name, present, wanted in checks:
        if present != wanted:
            raise UploadRefused(
                HTTPStatus.CONFLICT,
                name,
                "the uploaded object has a different value",
                limit="what was declared when the upload was granted, and S3's own SHA-256 of the whole object",
                fix="declare what was uploaded; upload it under a new idempotency key only if it was never confirmed",
            )
