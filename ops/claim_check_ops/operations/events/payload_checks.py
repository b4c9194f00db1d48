"""Checks whether a dead letter's payload is still in S3, intact and readable, without downloading it."""

from dataclasses import dataclass
from functools import partial
from typing import Literal

from claim_check.aws.failures import key_fix
from claim_check.errors import AccessDenied, ErrorCode, Unavailable, UntrustedReference
from claim_check.messages.payload_kinds import Claim, UnverifiedClaim, required_etag
from claim_check.payloads.decompression import holds_compressed, is_senders_gzip, payload_length, payload_sha256
from claim_check.payloads.objects import ObjectStore, StoredObject
from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

PayloadState = Literal[
    "readable",
    "missing",
    "archived",
    "key unusable",
    "denied",
    "role denied",
    "not checked",
    "size differs",
    "hash differs",
    "unknown",
    "untrusted",
    "-",
]
"""The result of checking a payload.

``archived`` means that the consumer can't read it until it's restored. ``key unusable`` means that its KMS key is
disabled or pending deletion. ``unknown`` means that S3 didn't respond. ``untrusted`` means that the consumer doesn't
read from that location, so no request was made. ``-`` means that the message has no envelope.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class PayloadCheck:
    state: PayloadState
    last_modified: float | None = None
    expires_at: float | None = None

    def gone_at(self, retention_seconds: float) -> float | None:
        """Return when the payload expires, in epoch seconds, as reported by S3 or else estimated from its age."""
        if self.expires_at is not None:
            return self.expires_at
        return None if self.last_modified is None else self.last_modified + retention_seconds


def check_payload(settings: ConsumerSettings, objects: ObjectStore, message: DeadLetteredMessage) -> PayloadCheck:
    claim = message.claim
    if claim is None:
        return PayloadCheck(state="readable" if message.envelope else "-")
    if isinstance(message.refusal, UntrustedReference):
        return PayloadCheck(state="untrusted")
    reads_payloads = settings.payload_access != "none"
    try:
        stored = _head(objects, claim)
    except AccessDenied as error:
        return PayloadCheck(state="key unusable" if reads_payloads and key_fix(error) else "denied")
    except Unavailable:
        return PayloadCheck(state="unknown")
    if stored is None:
        return PayloadCheck(state="missing")

    length, sha256 = _length_and_sha256(stored, claim)
    has_other_hash = isinstance(claim, Claim) and sha256 not in {None, claim.sha256}
    state: PayloadState = "readable"
    if length != claim.content_length:
        state = "size differs"
    elif has_other_hash or (claim.bucket != settings.bucket and _is_unchanged_since_its_mismatch(message, stored)):
        state = "hash differs"
    elif stored.is_archived and reads_payloads:
        state = "archived"
    return PayloadCheck(
        state=state,
        last_modified=stored.last_modified.timestamp() if stored.last_modified else None,
        expires_at=stored.expires_at.timestamp() if stored.expires_at else None,
    )


def _head(objects: ObjectStore, claim: Claim | UnverifiedClaim) -> StoredObject | None:
    """Ask S3 about a payload, and once more if it doesn't respond."""
    head = partial(
        objects.head, bucket=claim.bucket, key=claim.key, version_id=claim.version_id, etag=required_etag(claim)
    )
    try:
        return head()
    except Unavailable:
        return head()


def _length_and_sha256(stored: StoredObject, claim: Claim | UnverifiedClaim) -> tuple[int, str | None]:
    if isinstance(claim, Claim) and holds_compressed(stored, claim.content_length):
        return payload_length(stored), payload_sha256(stored)
    if is_senders_gzip(stored, claim):
        return claim.content_length, None
    return stored.content_length, stored.sha256


def _is_unchanged_since_its_mismatch(message: DeadLetteredMessage, stored: StoredObject) -> bool:
    """Return whether the consumer reported a checksum mismatch, and the object hasn't been written since.

    An object that this library didn't write may have no stored SHA-256. The consumer's report is then the only evidence
    that the object is corrupt.
    """
    if message.reason != ErrorCode.CHECKSUM_MISMATCH or stored.sha256 is not None:
        return False
    if message.row is None or stored.last_modified is None:
        return False
    return stored.last_modified.timestamp() <= message.row.updated_at
