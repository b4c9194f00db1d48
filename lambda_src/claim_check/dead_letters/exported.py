"""The folder format that ``claim-check dlq export`` writes for a message, and that `claim_check.testing` reads.

The files have fixed names. `ENVELOPE_FILE` is written last, so a folder without it is incomplete.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, Final

from claim_check.errors import InvalidEnvelope, InvalidSetting
from claim_check.ingest.events import ObjectChange, ObjectKey
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import FROM_BYTES, from_document, header
from claim_check.messages.payload_kinds import (
    BytesInline,
    Claim,
    Inline,
    Payload,
    PinnedClaim,
    UnverifiedClaim,
    UnverifiedInline,
    inline_of,
)
from claim_check.settings import PayloadAccess

MESSAGE_FILE: Final = "message.json"
"""The file with the original SQS body and attributes, in the archive's format."""

ENVELOPE_FILE: Final = "envelope.json"

PAYLOAD_FILE: Final = "payload"

UNVERIFIED_PAYLOAD_FILE: Final = "unverified-payload"
"""The file for a payload whose producer recorded no SHA-256."""

_VERSION: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class ExportedEvent:
    """A dead-lettered event that ``claim-check dlq export`` saves to a folder, with details of its last attempt.

    ``effect_token`` is the idempotency key that the handler was given for its calls to external systems.
    """

    envelope: Envelope
    attempt: int
    effect_token: str
    last_error: str | None
    bucket: str
    payload_access: PayloadAccess

    @property
    def payload_file(self) -> str | None:
        payload = self.envelope.payload
        if self.payload_access == "none" and not isinstance(payload, Inline):
            return None
        has_hash = payload.verified and not isinstance(payload, PinnedClaim)
        return PAYLOAD_FILE if has_hash else UNVERIFIED_PAYLOAD_FILE


@dataclass(frozen=True, slots=True, kw_only=True)
class ExportedChange:
    """An exported S3 ingest event. It has no content if the object was removed, or the handler never opens objects."""

    change: ObjectChange
    has_content: bool

    @property
    def payload_file(self) -> str | None:
        return UNVERIFIED_PAYLOAD_FILE if self.has_content else None


def encode_exported(exported: ExportedEvent | ExportedChange | None, *, problem: str | None) -> bytes:
    """Build the JSON for `ENVELOPE_FILE`. ``problem`` says why a handler can't be run on the export, if it can't."""
    document: dict[str, Any] = {"exportVersion": _VERSION, "problem": problem}
    if isinstance(exported, ExportedEvent):
        document |= {
            "envelope": header(exported.envelope),
            "payload": _payload_document(exported.envelope.payload),
            "attempt": exported.attempt,
            "effectToken": exported.effect_token,
            "lastError": exported.last_error,
            "bucket": exported.bucket,
            "payloadAccess": exported.payload_access,
        }
    elif isinstance(exported, ExportedChange):
        change = exported.change
        values = {field.name: getattr(change, field.name) for field in fields(change)}
        document["change"] = values | {"key": change.key.text, "metadata": dict(change.metadata)}
        document["hasContent"] = exported.has_content
    return json.dumps(document, indent=2).encode() + b"\n"


def read_exported(folder: Path) -> ExportedEvent | ExportedChange:
    """Read an exported folder. Raise `InvalidSetting` if it's incomplete, in another format, or has no payload."""
    try:
        document = json.loads((folder / ENVELOPE_FILE).read_bytes())
        version = document["exportVersion"]
        if version == _VERSION and document["problem"] is None:
            return _exported(document, folder)
    except (OSError, ValueError, LookupError, TypeError, InvalidEnvelope) as error:
        raise InvalidSetting(
            f"folder {folder}: is not a complete export ({type(error).__name__}: {error}). Fix: pass a folder "
            "written by `claim-check dlq export`"
        ) from None
    if version != _VERSION:
        raise InvalidSetting(f"folder {folder}: has exportVersion {version!r}, not {_VERSION}. Fix: update claim-check")
    raise InvalidSetting(f"folder {folder}: no handler can run on it: {document['problem']}. Fix: see {MESSAGE_FILE}")


def _exported(document: Mapping[str, Any], folder: Path) -> ExportedEvent | ExportedChange:
    exported: ExportedEvent | ExportedChange
    if "change" in document:
        values = document["change"] | {"key": ObjectKey(document["change"]["key"])}
        exported = ExportedChange(change=ObjectChange(**values), has_content=document["hasContent"])
    else:
        without_payload = from_document(document["envelope"] | {"inline": {"contentType": "-", "body": ""}})
        exported = ExportedEvent(
            envelope=replace(without_payload, payload=_payload(document["payload"], folder)),
            attempt=document["attempt"],
            effect_token=document["effectToken"],
            last_error=document["lastError"],
            bucket=document["bucket"],
            payload_access=document["payloadAccess"],
        )
    for name in filter(None, (MESSAGE_FILE, exported.payload_file)):
        (folder / name).stat()  # raises if it is missing
    return exported


def _payload_document(payload: Payload) -> dict[str, Any]:
    document = {
        "verified": payload.verified,
        "contentType": payload.content_type,
        "contentLength": payload.content_length,
    }
    if isinstance(payload, Inline):
        mark = {FROM_BYTES: True} if type(payload) is BytesInline else {}
        return {"delivery": "inline", **document, **mark}
    document |= {"bucket": payload.bucket, "key": payload.key}
    if isinstance(payload, Claim):
        document |= {"versionId": payload.version_id, "sha256": payload.sha256}
    elif isinstance(payload, PinnedClaim):
        document |= {"versionId": payload.version_id, "etag": payload.etag}
    return {"delivery": "claim", **document}


def _payload(document: Mapping[str, Any], folder: Path) -> Payload:
    content_type = document["contentType"]
    if document["delivery"] == "inline":
        if document["verified"]:
            inline = inline_of((folder / PAYLOAD_FILE).read_bytes(), content_type)
            was_string = type(inline) is BytesInline and FROM_BYTES not in document
            return Inline(content_type=content_type, body=inline.body) if was_string else inline
        body = (folder / UNVERIFIED_PAYLOAD_FILE).read_bytes().decode()
        return UnverifiedInline(content_type=content_type, body=body)
    if document["verified"] and "etag" not in document:
        return Claim.from_json(json.dumps(document))
    kind = PinnedClaim if document["verified"] else UnverifiedClaim
    return kind(
        bucket=document["bucket"],
        key=document["key"],
        content_type=content_type,
        content_length=document["contentLength"],
        version_id=document.get("versionId"),
        etag=document.get("etag"),
    )
