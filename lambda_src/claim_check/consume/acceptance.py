"""The checks that a message must pass before the consumer reads the inbox.

A rejected message is dead-lettered without a retry. Two later steps can also reject a message: `inbox.gate`, if its
idempotency key was already used for different content, and `payload_reader`, if its payload is too large or has the
wrong media type.
"""

from typing import Any, Final

from claim_check.consume.outcomes import Reading
from claim_check.consume.reasons import reason_of
from claim_check.errors import InvalidEnvelope, PermanentError, Stale, UnsupportedVersion, UntrustedReference
from claim_check.handler.calling import synchronous
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode
from claim_check.messages.payload_kinds import Claim, Inline, PinnedClaim, UnverifiedClaim
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ForeignMessages
from claim_check.spec.object_keys import parse_object_key
lazy from claim_check.access import foreign_locations
lazy from claim_check.drops import notifications as drops
lazy from claim_check.foreign import reading
lazy from claim_check.foreign.decoder import Decoder, RawMessage, Translate, translator
lazy from claim_check.foreign.reading import as_spelled

_ADD_EVENT_TYPE: Final = "add it to the pipeline's event_types, deploy, and redrive"


def read(
    delivery: Delivery, settings: ConsumerSettings, runtime: Runtime, translate: Translate | None = None
) -> Reading[Envelope]:
    """Decode a message, and check its tenant, event type and version, age, and payload location.

    If a check fails, the result's ``error`` says why. For an S3 notification that lists no file or several, the result
    has neither an envelope nor an error, and `claim_check.drops.processor` handles it.
    """
    envelope = None
    try:
        envelope = _decode(delivery, settings, runtime, translate)
        if envelope is None:
            return Reading(delivery, f"#{delivery.sqs_message_id}", None)
        _check_version(envelope, settings)
        _check_age(envelope, delivery, settings.inbox_ttl_seconds, runtime)
        _check_reference(envelope, settings)
    except PermanentError as error:
        return Reading(delivery, f"#{delivery.sqs_message_id}", envelope, _as_spelled(error, delivery, settings))
    return Reading(delivery, f"{envelope.tenant_id}#{envelope.idempotency_key}", envelope)


def translator_for(decoder: Decoder | None, foreign: ForeignMessages | None) -> Translate | None:
    """Wrap the application's decoder, if it has one, so that any failure in it rejects only the message being decoded.

    Raises:
        InvalidSetting: Calling the decoder wouldn't run its body, as with a generator function.
    """
    if decoder is None or foreign is None:
        return None
    call = synchronous(decoder)

    def decode_or_reject(message: RawMessage) -> Any:
        try:
            return call(message)
        except Exception as error:  # noqa: BLE001 - anything that a decoder raises must reject only its message
            raise _refusal(error, decoder) from None
        except SystemExit:
            raise InvalidEnvelope("decode: called sys.exit(). Fix: raise an error, or return None") from None

    return translator(decode_or_reject, foreign)


def _refusal(error: Exception, decoder: Decoder) -> PermanentError:
    """Convert a decoder's exception to an error that doesn't quote the message. A `PermanentError` keeps its code."""
    reason = reason_of(error, decoder)
    refusal = InvalidEnvelope(f"decode: {reason.text}")
    if isinstance(error, PermanentError):
        refusal.code = reason.code  # type: ignore[misc]  # only for this instance
    return refusal


def _as_spelled(error: PermanentError, delivery: Delivery, settings: ConsumerSettings) -> PermanentError:
    if settings.foreign is None:
        return error
    return as_spelled(error, delivery)


def _decode(
    delivery: Delivery, settings: ConsumerSettings, runtime: Runtime, translate: Translate | None
) -> Envelope | None:
    if settings.load_from:
        files = drops.files_in(delivery)
        if files is not None:
            return drops.read_file(files[0], settings.load_from) if len(files) == 1 else None
    if settings.foreign is None:
        return decode(delivery.body)
    decoded = reading.read(delivery, settings.foreign, translate)
    if isinstance(decoded.envelope.payload, PinnedClaim):  # only `drops` checks a file's tenant and event ID
        raise UntrustedReference("payloadRef: points to a dropped file, but the message did not come from load_from")
    if decoded.counter is not None:
        runtime.telemetry.count(decoded.counter)
    return decoded.envelope


def _check_version(envelope: Envelope, settings: ConsumerSettings) -> None:
    if not settings.event_types or isinstance(envelope.payload, PinnedClaim):  # load_from sets a file's event type
        return
    versions = settings.event_types.get(envelope.event_type)
    if versions is None:
        raise UnsupportedVersion(_not_accepted("eventType", settings, fix=_ADD_EVENT_TYPE))
    if envelope.event_version not in versions:
        known = ", ".join(map(str, sorted(versions)))
        raise UnsupportedVersion(
            f"eventVersion: {envelope.event_version} is unknown; this consumer reads {known}. "
            f"Fix: once the handler supports it, {_ADD_EVENT_TYPE}"
        )


def _not_accepted(field: str, settings: ConsumerSettings, *, fix: str) -> str:
    problem = f"{field}: not accepted by consumer {settings.consumer}. Fix: {fix}"
    if settings.foreign and settings.foreign.id_field:
        problem += ". If the message has none, set its default in ForeignMessages instead"
    return problem


def _check_age(envelope: Envelope, delivery: Delivery, ttl_seconds: int, runtime: Runtime) -> None:
    published = delivery.sent_at
    if envelope.published_at is not None:
        published = envelope.published_at.timestamp()
    age = runtime.now() - published
    if published and age > ttl_seconds:
        raise Stale(f"publishedAt: {age:.0f} s ago; the inbox remembers events for only {ttl_seconds} s")


def _check_reference(envelope: Envelope, settings: ConsumerSettings) -> None:
    if settings.tenants and envelope.tenant_id not in settings.tenants:
        fix = "unless the message might be forged, add its tenant to the pipeline's tenants, deploy, and redrive"
        raise UntrustedReference(_not_accepted("tenantId", settings, fix=fix))
    claim = envelope.payload
    if isinstance(claim, Inline):
        return
    if isinstance(claim, PinnedClaim):  # the tenant was derived from the file's location
        _check_segments(claim.key)
        return
    foreign = settings.foreign
    if isinstance(claim, UnverifiedClaim):
        if foreign is None or not foreign_locations.allows(foreign, claim.bucket, claim.key, envelope.tenant_id):
            raise UntrustedReference("s3BucketName, s3Key: not in this consumer's foreign buckets")
        return
    bucket = settings.bucket
    if foreign is not None and claim.bucket != bucket:
        _check_foreign_location(claim, envelope.tenant_id, foreign)
        if parse_object_key(claim.key) is None:
            _check_foreign_owner(claim, envelope.tenant_id, foreign)
            return
        bucket = claim.bucket  # a key in this library's layout must match its event, in any bucket
    claim.check_place(
        bucket=bucket,
        tenant_id=envelope.tenant_id,
        event_type=envelope.event_type,
        idempotency_key=envelope.idempotency_key,
    )


def _check_foreign_location(claim: Claim, tenant_id: str, foreign: ForeignMessages) -> None:
    if claim.bucket not in foreign.bucket_names:
        raise UntrustedReference("payloadRef.bucket: not allowed. Fix: if you trust it, add it to the foreign buckets")
    if not foreign_locations.allows(foreign, claim.bucket, claim.key, tenant_id):
        raise UntrustedReference(
            "payloadRef.key: not under a prefix that is allowed for the message's tenant. Fix: if you trust it, add "
            "its prefix to the foreign buckets"
        )
    _check_segments(claim.key)


def _check_segments(key: str) -> None:
    if ".." in key.split("/"):  # S3 treats ".." literally, but a proxy may resolve it
        raise UntrustedReference("payloadRef.key: has the segment '..'. Fix: store the payload under another key")


def _check_foreign_owner(claim: Claim, tenant_id: str, foreign: ForeignMessages) -> None:
    if not foreign_locations.allows(foreign, claim.bucket, claim.key, tenant_id, own_only=True):
        raise UntrustedReference(
            "payloadRef.key: its prefix does not belong to the message's tenant. Fix: in ForeignMessages, put "
            "{tenant} into the prefix, or set any_tenant=True if keys do not name their tenant"
        )
