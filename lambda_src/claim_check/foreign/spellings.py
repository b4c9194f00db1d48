"""Normalizes field values that producers write with other languages and libraries.

Unrecognized values are left unchanged, so that envelope validation rejects them.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Any, Final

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
