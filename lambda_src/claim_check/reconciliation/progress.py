"""The progress that a reconciliation saves in its checkpoint, including the formats of earlier releases."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Final

_FORMER_CLASSES: Final = {"unpublished": "unknown"}
"""The payload classes that version 0.1 named differently, mapped to their current names."""

_FORMER_COUNTS: Final = ("pointers", "dead_pointers", "unchecked_pointers")
"""The counters that version 0.1 stored next to its classes and that are still in use."""

_FORMER_LEDGER_FIELDS: Final = frozenset({"after", "started_at", "finished_at"})
"""The only fields that version 0.1 stored for a ledger reconciliation. They describe its latest run."""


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

        ``scope`` is the bucket or prefix being reconciled. It's used for checkpoints from release 0.1 that didn't
        record one.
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
        if stored.keys() == _FORMER_LEDGER_FIELDS:
            stored = _of_former_ledger_run(stored, scope)
        after = str(stored.get("after", ""))
        positions = dict(stored.get("positions", {}))
        counts = stored.get("counts") or stored.get("tally")  # version 0.1 called it "tally"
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
        """Serialize the progress for the checkpoint."""
        return json.dumps(asdict(self), separators=(",", ":"), ensure_ascii=False)

    def finish(self, now: float) -> None:
        """End the current run."""
        self.finished_at = now
        self.last_started_at = self.started_at
        self.previous = self.last
        self.last = self.counts
        self.started_at = 0.0
        self.after = ""
        self.positions = {}
        self.counts = {}


def _of_former_ledger_run(stored: Mapping[str, Any], scope: str) -> dict[str, Any]:
    started_at = stored["started_at"]
    if stored["finished_at"] is None:
        return {"scope": scope, "started_at": started_at, "first_at": started_at, "after": stored["after"]}
    return {"first_at": started_at, "last_started_at": started_at, "finished_at": stored["finished_at"]}


def _counts(stored: Mapping[str, Any] | None) -> dict[str, int]:
    """Return a checkpoint's counters as a flat dict.

    Checkpoints from release 0.1 have nested payload counters, and release 0.2 may have saved those again unchanged.
    """
    if not stored:
        return {}
    if "classes" not in stored:
        return {name: int(number) for name, number in stored.items()}
    counts = Counter({name: int(stored[name]) for name in _FORMER_COUNTS})
    for former, number in stored["classes"].items():
        name = _FORMER_CLASSES.get(former, former)
        counts[name] += int(number)
        counts[f"{name}_bytes"] += int(stored["bytes"][former])
    return dict(counts)
