"""Reads JSON as other languages and libraries spell it: names in any style, and values in other formats.

Unrecognized values are left unchanged, so that envelope validation rejects them.
"""

import json
import re
from datetime import UTC, datetime
from typing import Any, Final

from claim_check.errors import InvalidEnvelope
from claim_check.messages.json_fields import format_time

_NOT_IN_NAMES: Final = re.compile("[^A-Za-z0-9._-]+")
_SEPARATORS: Final = re.compile("[ :/]+")

_VERSION: Final = re.compile(r"[vV]?(?P<major>[0-9]{1,18})(\.0)*")

_ZONE_NAME: Final = re.compile(r"(?P<time>[^\[]+(Z|[+-][0-9:]{2,8}))(\[[^\]]*\])+")
"""An RFC 9557 time, as printed by Java's ``ZonedDateTime`` and JavaScript's Temporal: ``…+01:00[Europe/Paris]``."""

_SPACED_OFFSET: Final = re.compile(r"(?P<time>[0-9-]{10}[ T][0-9:.]+) (UTC|GMT|(?P<offset>[+-][0-9:]{4,5})( .*)?)")
"""A time as Go and Ruby print it: ``2026-03-04 10:15:30 +0100 CET``."""

_COMPACT_DATE: Final = re.compile("20[0-9]{2}(0[1-9]|1[0-2])(0[1-9]|[12][0-9]|3[01])")
_EPOCH: Final = re.compile(r"[0-9]{10,19}(\.[0-9]+)?")
_EPOCH_SECONDS: Final = range(10**9, 10**10)
"""The years 2001 to 2286 in epoch seconds. Within this range, a timestamp's magnitude reveals its unit."""


def event_type(value: Any) -> Any:
    """Turn ``Order Placed`` into ``Order-Placed``, because event types are used in object keys.

    Only spaces, colons, and slashes are replaced. Replacing other characters could make two types identical.
    """
    return _SEPARATORS.sub("-", value) if isinstance(value, str) else value


def type_of_standard_event(value: Any) -> Any:
    """Normalize a CloudEvents or EventBridge event type, by replacing disallowed characters with hyphens.

    Stored fingerprints depend on the result, so this replacement must not change.
    """
    return _NOT_IN_NAMES.sub("-", value) if isinstance(value, str) else value


def version(value: object) -> object:
    """Convert a version such as ``"1"``, ``"1.0"``, or ``"v1"`` to an integer."""
    if isinstance(value, str) and (match := _VERSION.fullmatch(value)):
        return int(match["major"])
    return value


def time(value: object) -> object:
    """Convert a time to RFC 3339 if its format is recognized, and otherwise return it unchanged."""
    if not isinstance(value, str | int | float):
        return value
    text = str(value)
    if match := _ZONE_NAME.fullmatch(text):
        return match["time"]
    if match := _SPACED_OFFSET.fullmatch(text):
        return match["time"] + (match["offset"] or "Z")
    if _EPOCH.fullmatch(text) and not _COMPACT_DATE.match(text):
        for units_per_second in (1, 10**3, 10**6, 10**9):
            seconds = float(text) / units_per_second
            if int(seconds) in _EPOCH_SECONDS:
                return format_time(datetime.fromtimestamp(seconds, UTC))
    return value


# --- Names, and the text of values -----------------------------------------------------------------------------------

BYTE_ORDER_MARK: Final = "\ufeff"

_DECODER: Final = json.JSONDecoder()
_BETWEEN_VALUES: Final = re.compile(r"[ \t\r\n]*[{:,]?[ \t\r\n]*")

_AMBIGUOUS: Final = (
    "{0}: the message also has a field such as _{0}, with another value. Fix: leave that field out, or choose one with "
    "ForeignMessages(decode=…)"
)


class Fields:
    """The members of a JSON object, looked up so that ``eventId``, ``EventID``, and ``event_id`` are the same name.

    Nulls and empty strings count as missing. A value that isn't an object has no members.
    """

    def __init__(self, document: object) -> None:
        members = document.items() if isinstance(document, dict) else ()
        self._given = [(name, value) for name, value in members if value not in (None, "")]
        self._members = {_plain(name): (name, value) for name, value in self._given}

    def first(self, *names: str) -> Any:
        """Return the value for the first of ``names`` that the object has, or None."""
        return self._member(names)[1]

    def spelling(self, *names: str) -> str | None:
        """Return the first of ``names`` that the object has, spelled as it is in the JSON, or None."""
        return self._member(names)[0]

    def unambiguous(self, *names: str) -> Any:
        """Return the same value as `first`, unless a name such as ``_id`` hides a different ``id``.

        Raises:
            InvalidEnvelope: It does. Preferring ``id`` instead would change the identity of events already received.
        """
        spelling, value = self._member(names)
        if spelling is not None and spelling != spelling.strip("_-"):
            for name, hidden in self._given:
                if name == name.strip("_-") and _plain(name) == _plain(spelling) and str(hidden) != str(value):
                    raise InvalidEnvelope(_AMBIGUOUS.format(next(one for one in names if _plain(one) == _plain(name))))
        return value

    def identifier(self, *names: str) -> Any:
        """Return the same value as `unambiguous`, but an integer as a string, since IDs are often database keys."""
        value = self.unambiguous(*names)
        return str(value) if type(value) is int else value

    def _member(self, names: tuple[str, ...]) -> tuple[str | None, Any]:
        return next((self._members[name] for name in map(_plain, names) if name in self._members), (None, None))


def _plain(name: str) -> str:
    return name.replace("_", "").replace("-", "").lower()


def member_text(document: str, name: str) -> str:
    """Return the raw JSON text of one member of a valid JSON object, or ``null`` if the member is missing.

    Parsing the value and serializing it again would change numbers that a float can't hold.
    """
    text = "null"
    position = _next_value(document, 0)
    while document[position] != "}":
        member, position = _DECODER.raw_decode(document, position)
        start = _next_value(document, position)
        _, end = _DECODER.raw_decode(document, start)
        if member == name:
            text = document[start:end]
        position = _next_value(document, end)
    return text


def _next_value(document: str, position: int) -> int:
    """Return the position of the next name or value, skipping whitespace and the outer object's punctuation."""
    between = _BETWEEN_VALUES.match(document, position)
    return between.end() if between else position
