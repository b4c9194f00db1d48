"""Duration constants in seconds, and helpers that convert and format durations."""

from typing import Final

from aws_cdk import Duration

MINUTE: Final = 60
HOUR: Final = 3600
DAY: Final = 86_400

EVENTBRIDGE_DELIVERY_SECONDS: Final = DAY
"""How long EventBridge retries a failed delivery. A rule's DLQ then keeps the event for its own retention period."""


def format_seconds(seconds: int) -> str:
    """Format a number of seconds for people, such as ``4 d 6 h``."""
    parts = []
    rest = seconds
    for size, unit in ((DAY, "d"), (HOUR, "h"), (MINUTE, "min"), (1, "s")):
        count, rest = divmod(rest, size)
        if count:
            parts.append(f"{count} {unit}")
    return " ".join(parts) or "0 s"


def seconds_or(duration: Duration | None, default: int) -> int:
    return default if duration is None else int(duration.to_seconds())
