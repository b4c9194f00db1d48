"""What a consumer accepts: the checks that a message must pass before the inbox is read."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claim_check import extended_client
from claim_check.consume.outcomes import Reading
from claim_check.envelope import Envelope, Inline, UnverifiedClaim, decode
from claim_check.errors import (
    PermanentError,
    Stale,
    UnsupportedVersion,
    UntrustedReference,
)
from claim_check.runtime import Runtime

if TYPE_CHECKING:
    from claim_check.delivery import Delivery
    from claim_check.settings import ConsumerSettings


def read(delivery: Delivery, settings: ConsumerSettings, runtime: Runtime) -> Reading:
    """Decode a message and check its tenant, its versions, its age and where its claim points."""
    envelope = None
    try:
        if settings.foreign is None:
            envelope = decode(delivery.body)
        else:
            found = extended_client.read(delivery, settings.foreign)
            envelope = found.envelope
            if found.counter is not None:
                runtime.telemetry.count(found.counter)
        _check_version(envelope, settings)
        _check_age(envelope, delivery, settings.inbox_ttl_seconds, runtime)
        _check_reference(envelope, settings)
    except PermanentError as error:
        return Reading(delivery, f"#{delivery.sqs_message_id}", envelope, error)
    return Reading(delivery, f"{envelope.tenant_id}#{envelope.idempotency_key}", envelope)


def _check_version(envelope: Envelope, settings: ConsumerSettings) -> None:
    if not settings.event_types:
        return
    versions = settings.event_types.get(envelope.event_type)
    if versions is None:
        raise UnsupportedVersion(f"eventType: not among the types of consumer {settings.consumer}")
    if envelope.event_version not in versions:
        known = ", ".join(map(str, sorted(versions)))
        raise UnsupportedVersion(f"eventVersion: {envelope.event_version} is unknown; this consumer reads {known}")


def _check_age(envelope: Envelope, delivery: Delivery, ttl_seconds: int, runtime: Runtime) -> None:
    published = envelope.published_at.timestamp() if envelope.published_at else delivery.sent_at
    age = runtime.now() - published
    if published and age > ttl_seconds:
        raise Stale(f"publishedAt: {age:.0f} s ago; the inbox remembers {ttl_seconds} s")


def _check_reference(envelope: Envelope, settings: ConsumerSettings) -> None:
    if settings.tenants and envelope.tenant_id not in settings.tenants:
        raise UntrustedReference(f"tenantId: not among the tenants of consumer {settings.consumer}")
    claim = envelope.payload
    if isinstance(claim, Inline):
        return
    allowed = settings.foreign is not None and settings.foreign.allows(claim.bucket, claim.key)
    if isinstance(claim, UnverifiedClaim):
        if not allowed:
            raise UntrustedReference("s3BucketName, s3Key: not among the foreign buckets of this consumer")
        return
    claim.check_place(
        bucket=claim.bucket if allowed else settings.bucket,
        tenant_id=envelope.tenant_id,
        event_type=envelope.event_type,
        idempotency_key=envelope.idempotency_key,
    )
