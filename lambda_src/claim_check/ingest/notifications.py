"""Parses S3 notifications, and the synthetic events that a reconciliation queues.

Notifications arrive through S3 → SQS, S3 → SNS → SQS (with or without raw delivery), or S3 → EventBridge → SQS. Object
keys are URL-encoded in S3's own notifications, but not in EventBridge events. They're decoded here, and nowhere else.
"""

import json
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import unquote_plus

from claim_check.errors import InvalidNotification, PermanentError
from claim_check.ingest.events import MAX_KEY_BYTES, SYNTHETIC, Action, ObjectEvent, ObjectKey, OtherEvent, Seen

type Parsed = ObjectEvent | OtherEvent | PermanentError
"""One record of a message: an object event, some other event, or the error that prevented parsing it."""

TEST_EVENT: Final = "s3:TestEvent"

_VERSION: Final = "claimCheckIngest"
_MAX_NAME: Final = 128

_IGNORED: Final = frozenset(
    {
        "ObjectRestore:Post",
        "ObjectRestore:Delete",
        "ReducedRedundancyLostObject",
        "LifecycleTransition",
        "IntelligentTiering",
        "ObjectTagging",
        "ObjectAcl",
        "Replication",
    }
)
"""The names and name prefixes of events that don't change any object's content."""

_DETAIL_KINDS: Final[Mapping[str, Action | None]] = {
    "Object Created": "put",
    "Object Deleted": "delete",
    "Object Restore Completed": "look",
    "Object Restore Initiated": None,
    "Object Restore Expired": None,
    "Object Storage Class Changed": None,
    "Object Access Tier Changed": None,
    "Object ACL Updated": None,
    "Object Tags Added": None,
    "Object Tags Deleted": None,
}
_MARKER: Final = "Delete Marker Created"
_SEQUENCER: Final = re.compile(r"[0-9A-Fa-f]{1,64}", re.ASCII)
_HEADER: Final = re.compile(r"[!-~]{1,1024}", re.ASCII)
"""A valid version ID or ETag. A request with any other value would fail in a way that looks like an outage."""


def parse(body: str) -> list[Parsed]:
    """Parse a message body into one or more records, or raise `InvalidNotification`."""
    document = _document(body)
    if document.get("Type") == "Notification" and isinstance(document.get("Message"), str):
        document = _document(document["Message"])  # unwrap the SNS notification
    if "Records" in document:
        records = document["Records"]
        if not isinstance(records, list) or not records:
            raise InvalidNotification("Records: expected a non-empty list")
        return [_guarded(_from_s3, record) for record in records]
    if document.get("Event") == TEST_EVENT and document.get("Service") == "Amazon S3":
        return [OtherEvent(TEST_EVENT, known=True)]
    if _VERSION in document:
        return [_guarded(_synthetic, document)]
    if document.get("source") == "aws.s3" and isinstance(document.get("detail-type"), str):
        return [_guarded(_from_event_bridge, document)]
    raise InvalidNotification("body: not an S3 notification, an EventBridge event, or an S3 test event")


def synthetic(*, bucket: str, key: str, seen: Seen) -> str:
    """Return the message body that a reconciliation queues in place of an object's lost notification."""
    fields = {_VERSION: 1, "bucket": bucket, "key": key, "seenEtag": seen.etag, "seenRevision": seen.revision}
    return json.dumps(fields, separators=(",", ":"))  # ASCII only, because SQS rejects some characters in keys


def _from_s3(record: Mapping[str, Any]) -> ObjectEvent | OtherEvent:
    name = _text(record.get("eventName"), "eventName").removeprefix("s3:")[:_MAX_NAME]
    match record:
        case {"s3": {"object": {"versionId": version_id}}}:
            named_version = bool(version_id)
        case _:
            named_version = False
    action = _action(name, named_version=named_version)
    if action is None:
        return OtherEvent(name, known=name.partition(":")[0] in _IGNORED or name in _IGNORED)
    s3 = _object(record.get("s3"))
    fields = _object(s3.get("object"))
    bucket = _object(s3.get("bucket"))
    return ObjectEvent(
        bucket=_text(bucket.get("name"), "bucket.name"),
        key=_key(_decoded(_text(fields.get("key"), "object.key"))),
        action=action,
        kind=name,
        sequencer=_sequencer(fields.get("sequencer")),
        version_id=_version(fields.get("versionId")),
        etag=_etag(fields.get("eTag")),
        size=_size(fields.get("size")),
        occurred_at=_time(record.get("eventTime")),
        by_lifecycle=name.startswith("LifecycleExpiration:"),
    )


def _action(name: str, *, named_version: bool) -> Action | None:
    """Map an S3 event name to ``put``, ``delete``, ``look`` (read the bucket's current state), or None (ignore).

    The deletion of a version maps to ``look``, because it can make an older version current.
    """
    family, _, what = name.partition(":")
    if family == "ObjectCreated":
        return "put"
    if family in {"ObjectRemoved", "LifecycleExpiration"}:
        if what == "DeleteMarkerCreated":
            return "delete"
        if what == "Delete" and not named_version:
            return "delete"
        return "look"
    if name == "ObjectRestore:Completed":
        return "look"
    return None


def _from_event_bridge(document: Mapping[str, Any]) -> ObjectEvent | OtherEvent:
    kind = document["detail-type"][:_MAX_NAME]
    action = _DETAIL_KINDS.get(kind)
    if action is None:
        return OtherEvent(kind, known=kind in _DETAIL_KINDS)
    detail = _object(document.get("detail"))
    fields = _object(detail.get("object"))
    deletion = detail.get("deletion-type")
    if action == "delete" and deletion != _MARKER and fields.get("version-id"):
        action = "look"
    reason = deletion if isinstance(deletion, str) else detail.get("reason")
    if isinstance(reason, str):
        kind = f"{kind}:{reason}"[:_MAX_NAME]
    return ObjectEvent(
        bucket=_text(_object(detail.get("bucket")).get("name"), "bucket.name"),
        key=_key(_text(fields.get("key"), "object.key")),
        action=action,
        kind=kind,
        sequencer=_sequencer(fields.get("sequencer")),
        version_id=_version(fields.get("version-id")),
        etag=_etag(fields.get("etag")),
        size=_size(fields.get("size")),
        occurred_at=_time(document.get("time")),
        by_lifecycle=detail.get("reason") == "Lifecycle Expiration",
    )


def _synthetic(document: Mapping[str, Any]) -> ObjectEvent:
    if document[_VERSION] != 1:
        raise InvalidNotification(f"{_VERSION}: unknown version")
    seen = (document.get("seenEtag"), document.get("seenRevision"))
    if not all(value is None or isinstance(value, str) for value in seen):
        raise InvalidNotification("seenEtag, seenRevision: expected a string or null")
    return ObjectEvent(
        bucket=_text(document.get("bucket"), "bucket"),
        key=_key(_text(document.get("key"), "key")),
        action="look",
        kind=SYNTHETIC,
        seen=Seen(*seen),
    )


def _guarded(read: Callable[[Mapping[str, Any]], Parsed], record: object) -> Parsed:
    """Parse a record, and return any error instead of raising it, so that the other records are still parsed."""
    try:
        return read(_object(record))
    except InvalidNotification as error:
        return error


def _document(body: str) -> dict[str, Any]:
    try:
        document = json.loads(body)
    except ValueError, RecursionError:
        raise InvalidNotification("body: not JSON") from None
    if not isinstance(document, dict):
        raise InvalidNotification("body: expected an object")
    return document


def _object(value: Any) -> Mapping[str, Any]:
    if not isinstance(value, Mapping):
        raise InvalidNotification("record: expected an object")
    return value


def _text(value: object, name: str) -> str:
    if not isinstance(value, str) or not value:
        raise InvalidNotification(f"{name}: expected text")
    return value


def _decoded(encoded: str) -> str:
    """URL-decode a key from an S3 notification, in which ``+`` is a space and ``%2B`` is a plus sign."""
    try:
        return unquote_plus(encoded, errors="strict")
    except UnicodeDecodeError:
        raise InvalidNotification("object.key: not UTF-8 when decoded") from None


def _key(text: str) -> ObjectKey:
    try:
        length = len(text.encode())
    except UnicodeEncodeError:
        raise InvalidNotification("object.key: not well-formed Unicode") from None
    if not 0 < length <= MAX_KEY_BYTES:
        raise InvalidNotification(f"object.key: {length} bytes; a key has 1 to {MAX_KEY_BYTES}")
    return ObjectKey(text)


def _sequencer(value: object) -> str | None:
    if isinstance(value, str) and _SEQUENCER.fullmatch(value):
        return value.upper()
    return None


def _version(value: object) -> str | None:
    """Return the version ID, or None if it's missing, malformed, or ``null``, which doesn't identify a version."""
    if isinstance(value, str) and value != "null" and _HEADER.fullmatch(value):
        return value
    return None


def _etag(value: object) -> str | None:
    if isinstance(value, str) and _HEADER.fullmatch(etag := value.strip('"')):
        return etag
    return None


def _size(value: object) -> int | None:
    if type(value) is int and value >= 0:
        return value
    return None


def _time(value: object) -> float | None:
    if not isinstance(value, str):
        return None
    try:
        moment = datetime.fromisoformat(value)
    except ValueError:
        return None
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
