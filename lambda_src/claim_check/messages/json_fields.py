"""Writes JSON that SQS accepts, and validates the fields of an envelope or a claim.

A string over 1,024 characters or an integer over 64 bits raises ``InvalidEnvelope``, because DynamoDB rejects very long
strings and numbers. Without these limits, a rejected write would look like an outage and be retried forever.
"""

import json
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

from claim_check.errors import InvalidEnvelope
from claim_check.spec import object_keys

TEXT_MAX_LENGTH: Final = 1024
"""The maximum characters in an envelope's strings, other than the payload. Some of them are stored in the inbox row."""

INTEGER_MAX: Final = 2**63 - 1
"""The largest integer allowed in an envelope, which every language and database can hold."""

_LEAP_SECOND: Final = re.compile(r"(?<=:[0-9]{2}):60")

_JSON: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False)

NOT_XML: Final = re.compile("[\ud800-\udfff\ufffe\uffff]")
"""Characters that JSON allows and SQS rejects. They occur only inside strings, so they can be escaped."""


def format_time(moment: datetime) -> str:
    """Format a time as RFC 3339 in UTC, ending in ``Z``, with fractional seconds only if there are any."""
    text = moment.astimezone(UTC).isoformat()
    return text.removesuffix("+00:00") + "Z"


def parse_time(text: str) -> datetime:
    """Parse an RFC 3339 timestamp, mapping a leap second to the second before it. Raises `ValueError`."""
    return datetime.fromisoformat(_LEAP_SECOND.sub(":59", text.upper()))


def dump(document: Any) -> str:
    """Serialize a document as compact JSON that SQS accepts in a body or an attribute."""
    text = _JSON.encode(document)
    if text.isascii():
        return text
    return NOT_XML.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def parse_json(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError, RecursionError:
        raise InvalidEnvelope("body: not JSON") from None


def sha256_field(fields: Mapping[str, Any], name: str) -> str:
    sha256 = text_field(fields, name).lower()
    if re.fullmatch("[0-9a-f]{64}", sha256, re.ASCII) is None:
        raise InvalidEnvelope(f"payloadRef.{name}: not 64 hexadecimal digits")
    return sha256


def checked_object(value: Any, field: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise InvalidEnvelope(f"{field}: expected an object")
    return value


def checked_unicode(value: Any, name: str) -> str:
    """Return a value that must be a well-formed string, of any length."""
    if not isinstance(value, str):
        raise InvalidEnvelope(f"{name}: expected text")
    try:
        value.encode()
    except UnicodeEncodeError:  # JSON's escapes can contain lone surrogates
        raise InvalidEnvelope(f"{name}: not well-formed Unicode") from None
    return value


def text_field(fields: Mapping[str, Any], name: str) -> str:
    value = checked_unicode(fields.get(name), name)
    if not 1 <= len(value) <= TEXT_MAX_LENGTH:
        raise InvalidEnvelope(f"{name}: expected 1 to {TEXT_MAX_LENGTH} characters")
    return value


def optional_text_field(fields: Mapping[str, Any], name: str) -> str | None:
    """Return an optional string field. An empty string counts as unset, as in Go and Protocol Buffers."""
    if fields.get(name) in (None, ""):
        return None
    return text_field(fields, name)


def name_field(fields: Mapping[str, Any], name: str) -> str:
    """Return a field that must be valid in an object key, such as a tenant's ID."""
    value = text_field(fields, name)
    if not object_keys.is_name(value):
        raise InvalidEnvelope(f"{name}: expected 1 to 128 letters, digits, and . _ - (not . or ..)")
    return value


def integer_field(fields: Mapping[str, Any], name: str, *, default: int | None = None) -> int:
    value = int_if_whole(fields.get(name))
    if value is None:
        value = default
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= INTEGER_MAX:
        raise InvalidEnvelope(f"{name}: expected a whole number from 0 to {INTEGER_MAX}")
    return value


def int_if_whole(value: Any) -> Any:
    """Convert a whole float such as 1.0 to an integer, because JSON doesn't distinguish them."""
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def time_field(fields: Mapping[str, Any], name: str) -> datetime | None:
    """Return a time field in UTC, or None if it's missing, Go's zero time, or outside Python's range of years."""
    text = optional_text_field(fields, name)
    if text is None or text.startswith(("0000-", "0001-")):
        return None
    try:
        moment = parse_time(text)
        return moment.replace(tzinfo=moment.tzinfo or UTC).astimezone(UTC)
    except OverflowError:
        return None
    except ValueError:
        raise InvalidEnvelope(f"{name}: expected an RFC 3339 timestamp") from None
