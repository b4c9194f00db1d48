"""Names and keys of objects in S3, with their metadata and tags."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import Final

NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9._-]{1,128}", re.ASCII)
"""Tenant IDs, event types and consumer names; ``.`` and ``..`` are also rejected (they are path segments)."""

METADATA_TENANT_ID: Final = "tenant-id"

METADATA_EVENT_ID: Final = "event-id"

METADATA_SHA256: Final = "sha256"

METADATA_UPLOAD: Final = "upload"
"""Marks an object that a client uploaded by grant. It may be unconfirmed, so no other pointer may rely on it."""

TAG_STATE: Final = "state"
"""Object tag with the state of an upload by grant."""

TAG_UNCONFIRMED: Final = "unconfirmed"
"""Value of `TAG_STATE` until an upload by grant is confirmed; such objects expire on their own, shorter rule."""

PAYLOAD_PREFIX: Final = "payloads/"

ID_HASH_LENGTH: Final = 32

GROUP_ID_MAX_LENGTH: Final = 128
"""Longest message group of SQS."""


def is_name(text: str) -> bool:
    """Whether ``text`` may be a tenant ID, an event type or a consumer name."""
    return NAME_PATTERN.fullmatch(text) is not None and text not in {".", ".."}


ARCHIVE_PREFIX: Final = "messages/"
"""Archived messages: ``messages/<DLQ>/<when SQS accepted it>-<FIFO sequence>_<SQS message id>.json``."""

ARCHIVE_PREFIXES: Final = (ARCHIVE_PREFIX, "letters/")
"""All prefixes below which messages can be archived; the second is that of version 0.1."""


def id_hash(idempotency_key: str) -> str:
    """First 32 hexadecimal digits of the SHA-256 of an idempotency key: the identity in object keys and inbox rows."""
    return hashlib.sha256(idempotency_key.encode()).hexdigest()[:ID_HASH_LENGTH]


def object_key(*, tenant_id: str, event_type: str, idempotency_key: str, sha256: str, generation: int = 0) -> str:
    """The deterministic key of an event's payload: same event, same key on every retry.

    ``generation`` is raised when the object before is about to expire, up to nine digits.
    """
    suffix = f".{generation}" if generation else ""
    return f"{tenant_prefix(tenant_id)}{event_type}/{id_hash(idempotency_key)}/{sha256}{suffix}"


def tenant_prefix(tenant_id: str) -> str:
    """Prefix of all payloads of a tenant."""
    return f"{PAYLOAD_PREFIX}tenants/{tenant_id}/"


_KEY_PATTERN: Final = re.compile(
    re.escape(PAYLOAD_PREFIX)
    + r"tenants/(?P<tenant>[A-Za-z0-9._-]{1,128})/(?P<type>[A-Za-z0-9._-]{1,128})"
    + r"/(?P<id_hash>[0-9a-f]{32})/(?P<sha256>[0-9a-f]{64})(\.(?P<generation>[1-9][0-9]{0,8}))?",
    re.ASCII,
)


@dataclass(frozen=True, slots=True)
class KeyParts:
    """What an object key says of its payload."""

    tenant_id: str
    event_type: str
    id_hash: str
    sha256: str
    generation: int


def parse_object_key(key: str) -> KeyParts | None:
    """Take a key of `object_key` apart; None for any other key."""
    match = _KEY_PATTERN.fullmatch(key)
    if match is None or not (is_name(match["tenant"]) and is_name(match["type"])):
        return None
    return KeyParts(match["tenant"], match["type"], match["id_hash"], match["sha256"], int(match["generation"] or 0))


def ingest_group(*, bucket: str, key: str) -> str:
    """Message group of an object's events on a FIFO queue: 64 hexadecimal digits, whatever the key holds."""
    return hashlib.sha256(f"{bucket}/{key}".encode("utf-8", "surrogatepass")).hexdigest()


def key_hash(key: str) -> str:
    """The form of an object key in logs: the first 16 hexadecimal digits of its SHA-256."""
    return hashlib.sha256(key.encode("utf-8", "surrogatepass")).hexdigest()[:16]


def message_group(tenant_id: str, group_id: str) -> str:
    """Message group of a tenant's events on the queue: no tenant's group can block another's.

    ``{tenant}#{group}``, or its SHA-256 where that is longer than SQS allows.
    """
    group = f"{tenant_id}#{group_id}"
    return group if len(group) <= GROUP_ID_MAX_LENGTH else hashlib.sha256(group.encode()).hexdigest()
