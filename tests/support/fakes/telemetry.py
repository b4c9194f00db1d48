"""Telemetry that records its calls, and rejects fields that must not be logged."""

import threading
from dataclasses import dataclass, field

from claim_check import telemetry as rules
from claim_check.telemetry import Level


@dataclass(frozen=True)
class LogLine:
    level: Level
    event: str
    fields: dict[str, str | float]


@dataclass
class RecordedTelemetry(rules.Silent):
    """The `Telemetry` port.

    Attributes:
        lines: Log lines.
        counts: Metrics since the start, combined as CloudWatch would see one batch.
        flushed: One entry per flush that had something to emit.
    """

    lines: list[LogLine] = field(default_factory=list)
    counts: dict[str, float] = field(default_factory=dict)
    flushed: list[dict[str, float]] = field(default_factory=list)
    _pending: dict[str, float] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        """Record a log line. Fail if it has a field that isn't on the allow list."""
        unknown = fields.keys() - rules.ALLOWED_FIELDS
        assert not unknown, f"log fields that are not on the allow list: {sorted(unknown)}"
        with self._lock:
            self.lines.append(LogLine(level, event, rules.allowed(fields)))

    def count(self, metric: str, value: float = 1) -> None:
        """Combine the value with the earlier ones of the metric."""
        with self._lock:
            self.counts[metric] = rules.combine(metric, self.counts.get(metric), value)
            self._pending[metric] = rules.combine(metric, self._pending.get(metric), value)

    def flush(self) -> None:
        """Record the metrics that were counted since the last flush."""
        with self._lock:
            if self._pending:
                self.flushed.append(dict(self._pending))
                self._pending.clear()

    def events(self, level: Level | None = None) -> list[str]:
        """Return the event names that were logged at one level, or at any."""
        with self._lock:
            return [line.event for line in self.lines if level in {None, line.level}]
