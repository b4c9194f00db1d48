"""Keeps the metric names of release 0.1 working."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from claim_check import metrics

_NOT_EMITTED: Final = {
    "RECONCILED_UNPUBLISHED": "use Metric.RECONCILED_UNKNOWN, which includes unpublished payloads",
    "PAYLOADS_REMOVED": "use Metric.RECONCILED_DELETED for completed payloads; S3 expires unpublished ones",
    "PAYLOADS_HELD": "look for the log line 'payloads not deleted'",
}


class _ExplainsRemoved(type):
    def __getattr__(cls, name: str) -> object:
        """Raise `AttributeError`, with an explanation if the metric was removed.

        Returning the name of a removed metric would let the caller create an alarm that never fires.
        """
        if name in _NOT_EMITTED:
            raise AttributeError(f"Metric.{name} is no longer emitted. Fix: {_NOT_EMITTED[name]}")
        raise AttributeError(f"type object {cls.__name__!r} has no attribute {name!r}")


class Metric(metrics.Metric, metaclass=_ExplainsRemoved):
    """The current metric names, plus the 0.1 names of metrics that were renamed."""

    PARKED: Final = "Parked"
    PAYLOAD_LIFE_LEFT: Final = "PayloadLifeLeftDays"
    DEAD_LETTER_LIFE_LEFT: Final = "DeadLetterLifeLeftDays"
    ARCHIVED_LETTERS: Final = "ArchivedLetters"
    OUTBOX_PARKED: Final = "OutboxParkedRows"


_RENAMED: Final[Mapping[str, str]] = {
    Metric.DEAD_LETTERED: Metric.PARKED,
    Metric.PAYLOAD_RETENTION_LEFT: Metric.PAYLOAD_LIFE_LEFT,
    Metric.DEAD_LETTER_RETENTION_LEFT: Metric.DEAD_LETTER_LIFE_LEFT,
    Metric.ARCHIVED_MESSAGES: Metric.ARCHIVED_LETTERS,
    Metric.OUTBOX_FAILED: Metric.OUTBOX_PARKED,
}


def as_emitted_formerly(service: str, values: Mapping[str, float]) -> tuple[str, dict[str, float]]:
    """Return the service name and metric values under their 0.1 names.

    A metric is omitted if both its name and its service name are unchanged, because it would be emitted twice.
    """
    _, slash, name = service.partition("/")
    if slash:
        return name, {_RENAMED.get(metric, metric): value for metric, value in values.items()}
    return service, {_RENAMED[metric]: value for metric, value in values.items() if metric in _RENAMED}
