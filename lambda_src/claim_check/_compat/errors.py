"""The `InvalidEvent` subclasses of release 0.1, and the rules that map current errors to them."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from claim_check import errors
from claim_check.errors import ErrorCode, InvalidEvent, UploadRefused


class InvalidName(InvalidEvent):
    """A tenant, event type, or destination isn't a valid name."""


class EmptyField(InvalidEvent):
    """A required field is empty."""


class InvalidText(InvalidEvent):
    """A string is too long, or contains characters that can't be sent."""


class NaiveTimestamp(InvalidEvent):
    """A timestamp has no time zone."""


class InvalidEventVersion(InvalidEvent):
    """The event version is out of range."""


class TooManyAttributes(InvalidEvent):
    """The event has more attributes than a caller can set."""


class ReservedAttribute(InvalidEvent):
    """An attribute has a name that the library uses."""


class InvalidDomainRef(InvalidEvent):
    """The event's ``domain_ref`` field is not a small, flat JSON object."""


class InvalidPayload(InvalidEvent, errors.InvalidPayload):
    """Release 0.1's error for a payload that can't be published.

    This error has two base classes:

    - `claim_check.errors.InvalidPayload`, the current error of the same name. An ``except`` clause for the current
      error therefore catches the 0.1 error too.
    - `InvalidEvent`. If a handler raises this error, the message is retried, as for every `InvalidEvent`.
    """

    code = ErrorCode.HANDLER_FAILED
    permanent = False


class UnknownField(InvalidEvent):
    """The JSON body of a request to publish an event has an unrecognized field, or isn't a JSON object."""


class MessageTooLarge(InvalidEvent):
    """The message is too large for the queue, even with its payload in S3."""


class ForeignTenant(UploadRefused):
    """The caller cannot act for this tenant."""

    status = HTTPStatus.FORBIDDEN


class NotUploaded(UploadRefused):
    """A client tried to confirm a direct upload, but no matching object is in S3."""

    status = HTTPStatus.NOT_FOUND


class UploadMismatch(UploadRefused):
    """The uploaded object doesn't match what the client declared."""

    status = HTTPStatus.CONFLICT


class UploadTampered(UploadRefused):
    """The uploaded object's tag differs from the tag in the upload grant."""

    status = HTTPStatus.CONFLICT


class UploadExpired(UploadRefused):
    """The upload was not confirmed in time."""

    status = HTTPStatus.GONE


_BY_REASON: Final[dict[str | None, type[InvalidEvent]]] = {
    "empty": EmptyField,
    "reserved": ReservedAttribute,
    "too many": TooManyAttributes,
    "unknown": UnknownField,
}

_BY_FIELD: Final[dict[str, type[InvalidEvent]]] = {
    "attributes, domain_ref": MessageTooLarge,
    "destination": InvalidName,
    "domain_ref": InvalidDomainRef,
    "event_version": InvalidEventVersion,
    "occurred_at": NaiveTimestamp,
    "occurredAt": NaiveTimestamp,
    "payload": InvalidPayload,
    "payloadBase64": InvalidPayload,
    "payloadText": InvalidPayload,
}
"""The error class for each field, used when the error's reason doesn't determine the class."""

_BY_STATUS: Final[dict[HTTPStatus, type[UploadRefused]]] = {
    kind.status: kind for kind in (NotUploaded, UploadMismatch, UploadExpired)
}


def specify(error: InvalidEvent) -> None:
    """Change the class of an error to the subclass that version 0.1 raised for it."""
    reason = error._reason  # noqa: SLF001 - this attribute exists for this module
    if type(error) is InvalidEvent:
        error.__class__ = _event_class(error.field, reason)
    elif type(error) is UploadRefused:
        error.__class__ = _upload_class(error.status, error.field, reason)


def _event_class(field: str, reason: str | None) -> type[InvalidEvent]:
    if reason in _BY_REASON:
        return _BY_REASON[reason]
    if reason == "malformed" and field in {"tenant_id", "event_type"}:
        return InvalidName
    return _BY_FIELD.get(field, InvalidText)


def _upload_class(status: HTTPStatus, field: str, reason: str | None) -> type[UploadRefused]:
    if reason == "tampered":
        return UploadTampered
    if status == HTTPStatus.FORBIDDEN and field == "tenantId":
        return ForeignTenant
    return _BY_STATUS.get(status, UploadRefused)
