"""The progress that a reconciliation saves in its checkpoint."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from claim_check.spec.stored_formats import current_checkpoint, current_counts


@dataclass(slots=True, kw_only=True)
class Progress:
    """The state saved in a checkpoint. Times are in epoch seconds, and 0 means never.

    Attributes:
        scope: The bucket or prefix that the run covers. If it changes, the run starts from the beginning.
        started_at: When the current run started, or 0 if no run is in progress.
        after: The last key that the current run has finished.
        positions: For each shard of an inbox or outbox, the key of the last unfinished row that the run has checked.
        counts: The current run's counters.
        first_at: When the first run started.
        last_started_at: When the last finished run started.
        finished_at: When that run finished.
        last: The last finished run's counters.
        previous: The counters of the run before that.
    """

    scope: str = ""
    started_at: float = 0.0
    after: str = field(default="", repr=False)
    positions: dict[str, str] = field(default_factory=dict, repr=False)
    counts: dict[str, int] = field(default_factory=dict)
    first_at: float = 0.0
    last_started_at: float = 0.0
    finished_at: float = 0.0
    last: dict[str, int] = field(default_factory=dict)
    previous: dict[str, int] = field(default_factory=dict)

    @classmethod
    def from_json(cls, text: str, *, scope: str) -> Progress | None:
        """Parse a checkpoint from any release, or return None if its format is unknown.

        ``scope`` is the bucket or prefix being reconciled. It's assumed for a checkpoint that doesn't record one.
        """
        if not text:
            return cls()
        try:
            return cls._of(json.loads(text), scope)
        except (AttributeError, KeyError, TypeError, ValueError):
            return None

    @classmethod
    def _of(cls, stored: Mapping[str, Any], scope: str) -> Progress:
        if "started_at" not in stored:
            raise KeyError("started_at")
        stored = current_checkpoint(stored, scope=scope)
        after = str(stored.get("after", ""))
        positions = dict(stored.get("positions", {}))
        counts = stored.get("counts")
        return cls(
            scope=str(stored.get("scope", "")),
            started_at=float(stored.get("started_at", 0)),
            after=after,
            positions=positions,
            counts=_counts(counts) if after or positions else {},  # otherwise, the run starts from the beginning
            first_at=float(stored.get("first_at", 0)),
            last_started_at=float(stored.get("last_started_at", 0)),
            finished_at=float(stored.get("finished_at", 0)),
            last=_counts(stored.get("last")),
            previous=_counts(stored.get("previous")),
        )

    def to_json(self) -> str:
        return json.dumps(asdict(self), separators=(",", ":"), ensure_ascii=False)

    def finish(self, now: float) -> None:
        self.finished_at = now
        self.last_started_at = self.started_at
        self.previous = self.last
        self.last = self.counts
        self.started_at = 0.0
        self.after = ""
        self.positions = {}
        self.counts = {}


def _counts(stored: Mapping[str, Any] | None) -> dict[str, int]:
    return {name: int(number) for name, number in current_counts(stored or {}).items()}
