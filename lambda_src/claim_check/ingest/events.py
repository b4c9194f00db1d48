"""Events of objects, and the changes that a handler applies.

Every field of an event but bucket and key is optional; 0 is a size, and absent is absent.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal

from claim_check._former import forward
from claim_check.object_keys import key_hash

if TYPE_CHECKING:
    from claim_check.payloads.objects import StoredObject

MAX_KEY_BYTES: Final = 1024

Action = Literal["put", "delete", "look"]
"""What an event means: an object was written, it was removed, or the bucket has to be read to know."""


@dataclass(frozen=True, slots=True)
class ObjectKey:
    """A decoded S3 object key. The wrapper keeps the key out of reprs, logs, and errors.

    Attributes:
        text: The key as a string, such as ``reports/2026 Q1.csv``.
    """

    text: str = field(repr=False)

    @property
    def hash(self) -> str:
        """The hash that stands in for the key in logs."""
        return key_hash(self.text)


@dataclass(frozen=True, slots=True)
class ObjectState:
    """An object as it is, or was, in its bucket.

    Attributes:
        modified_at: When it was written according to the store, epoch seconds, if that is known.
    """

    version_id: str | None
    etag: str | None
    size: int | None = None
    modified_at: float | None = None

    @classmethod
    def of(cls, stored: StoredObject) -> ObjectState:
        """The state of an object that the store returned."""
        modified_at = None
        if stored.last_modified is not None:
            modified_at = stored.last_modified.timestamp()
        return cls(stored.version_id, stored.etag, stored.content_length, modified_at)

    def same_as(self, other: ObjectState) -> bool:
        """Whether both are one: the same version or, if one of them has none, entity tag and time of writing."""
        if self.version_id is not None and other.version_id is not None:
            return self.version_id == other.version_id
        return self.etag is not None and self.etag == other.etag and same_second(self.modified_at, other.modified_at)


def same_second(a: float | None, b: float | None) -> bool:
    """Whether two times may be the same: headers have whole seconds, and an unknown time matches any."""
    return a is None or b is None or abs(a - b) < 1


@dataclass(frozen=True, slots=True)
class Seen:
    """What a reconciliation saw. Its event is applied only if nothing has changed since.

    Attributes:
        etag: Entity tag in the listing; None if the object was not there.
        revision: Revision of the ledger row; None if there was none.
    """

    etag: str | None
    revision: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectEvent:
    """One event of one object.

    Attributes:
        sequencer: Its place among the events of this key, hexadecimal in capitals; None if it has none.
        version_id: Version that was written, or the delete marker's.
        seen: Of a synthetic event: what the reconciliation saw.
    """

    bucket: str
    key: ObjectKey
    action: Action
    kind: str
    sequencer: str | None = None
    version_id: str | None = None
    etag: str | None = None
    size: int | None = None
    occurred_at: float | None = None
    seen: Seen | None = None

    @property
    def state(self) -> ObjectState:
        """What was written."""
        return ObjectState(self.version_id, self.etag, self.size)


@dataclass(frozen=True, slots=True)
class OtherEvent:
    """An event that changes no object's content.

    Attributes:
        known: Whether this library knows what it means.
    """

    kind: str
    known: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectChange:
    """The change that your ingest handler applies: an object's current state, or its deletion.

    Attributes:
        bucket: The name of the bucket that changed.
        key: The object's key. Use ``key.text`` to get it as a string.
        kind: The name of the S3 event that triggered the change, such as ``ObjectCreated:Put``.
        version_id: The version ID of the object or delete marker, if the bucket is versioned.
        etag: The object's ETag, or None for a deletion.
        size: The object's size in bytes, or None for a deletion.
        content_type: The object's media type, or None for a deletion.
        metadata: The object's user-defined metadata.
        sequencer: The S3 event's sequencer, or None if the state was read directly from the bucket.
        occurred_at: When the change happened, in epoch seconds, if known.
        effect_token: A token that stays the same each time this change is applied. Pass it to external systems as an
            idempotency key.
    """

    bucket: str
    key: ObjectKey
    kind: str
    effect_token: str
    version_id: str | None = None
    etag: str | None = None
    size: int | None = None
    content_type: str | None = None
    metadata: Mapping[str, str] = field(default_factory=dict, repr=False)
    sequencer: str | None = None
    occurred_at: float | None = None


SYNTHETIC: Final = "Reconciliation"
"""Kind of the events that a reconciliation queues."""

forward(__name__)
