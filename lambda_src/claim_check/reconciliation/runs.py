"""Runs a long reconciliation across several invocations, one at a time, resuming from a checkpoint.

The payload and ledger reconciliations both work this way. A run's counters are saved together with the last finished
key, so the run can stop anywhere and resume without counting anything twice.

A schedule starts each invocation. The function doesn't invoke itself, because Lambda would stop such a loop, and a bug
in the loop would be expensive. Progress is stored in a separate table, so the reconciler never needs write access to an
inbox.
"""

import json
import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Literal, Protocol

from claim_check.errors import ClaimCheckError, ErrorCode
from claim_check.runtime import Runtime
from claim_check.spec.stored_formats import current_checkpoint, current_counts

Status = Literal["finished", "unfinished", "busy", "waiting"]
"""The status of a reconciliation call.

``unfinished``: time ran out, and the next call resumes. ``busy``: another run is active. ``waiting``: no run is due.
"""

OnProgress = Callable[[Mapping[str, int]], object]
"""A callback that periodically receives a run's counters."""

SAVE_SECONDS: Final = 20.0
"""The minimum time between periodic checkpoint writes."""

MAX_LEASE_SECONDS: Final = 3600.0
_LEASE_SLACK_SECONDS: Final = 30.0
_EARLY: Final = 0.05
"""The fraction of the interval by which a scheduled call may be early and still start a run."""


class Checkpoint(Protocol):
    """The saved state of one reconciliation. Only the run that holds its lease can write it.

    Both methods raise `ReadRefused` if the table rejects the request, and `Unavailable` for throttling, failures, and
    lost responses. They're safe to repeat.
    """

    def take(self, *, owner: str, now: float, until: float) -> str | None:
        """Take the lease and return the saved state, empty at first, or None if another run holds the lease."""

    def save(self, state: str, *, owner: str, until: float) -> bool:
        """Save the state, and renew the lease, or release it if ``until`` is 0. Return False if it's lost."""


class MemoryCheckpoint:
    state = ""

    def take(self, *, owner: str, now: float, until: float) -> str:  # noqa: ARG002 - see `Checkpoint`
        return self.state

    def save(self, state: str, *, owner: str, until: float) -> bool:  # noqa: ARG002 - see `Checkpoint`
        self.state = state
        return True


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The result of one call to a reconciliation.

    Attributes:
        status: ``finished``, ``unfinished`` (time ran out), ``busy`` (another run is active), or ``waiting`` (no run is
            due).
        counts: The run's counters, summed over all of its invocations. If no run is due, the last run's counters.
        resumed: Whether this call continued a run that an earlier call began.
    """

    status: Status
    counts: Mapping[str, int] = field(default_factory=dict)
    resumed: bool = field(default=False, compare=False)

    def to_json(self) -> dict[str, Any]:
        """Return the report as a JSON object, as the Lambda functions and the CLI return it."""
        return {"status": self.status, **self.counts}


class _LeaseLost(Exception):
    """Another run has taken the checkpoint's lease."""


class Run:
    """One invocation's part of a run. ``progress`` is as of the last finished key, and ``counts`` may be ahead."""

    def __init__(
        self, checkpoint: Checkpoint, runtime: Runtime, seconds: float, on_progress: OnProgress | None = None
    ) -> None:
        self.progress = Progress()
        self.counts: dict[str, int] = {}
        self._counts_before: dict[str, int] = {}
        self._checkpoint = checkpoint
        self._runtime = runtime
        self._on_progress = on_progress
        self._owner = runtime.new_id()
        self._stop_at = runtime.monotonic() + seconds
        self._save_at = 0.0

    def seconds_left(self) -> float:
        return self._stop_at - self._runtime.monotonic()

    def resume(self, names: Sequence[str]) -> None:
        self.counts = dict.fromkeys(names, 0) | self.progress.counts
        self._counts_before = dict(self.counts)

    def counted(self, name: str) -> int:
        return self.counts.get(name, 0) - self._counts_before.get(name, 0)

    def done(self, after: str) -> None:
        """Record ``after`` as the last finished key, along with the current counters. Save the checkpoint when due."""
        self.progress.after = after
        self.progress.counts = dict(self.counts)
        if self._on_progress is not None:
            self._on_progress(self.counts)
        if self._runtime.monotonic() >= self._save_at:
            self.save()

    def take(self, scope: str) -> bool:
        """Take the lease and load the progress. Return False if another run holds the lease."""
        state = self._checkpoint.take(owner=self._owner, now=self._runtime.now(), until=self._lease_end())
        if state is None:
            return False
        progress = Progress.from_json(state, scope=scope)
        if progress is None:
            text = "the checkpoint has a format that this version does not know; a new run starts"
            self._runtime.telemetry.log("warning", text, errorCode=ErrorCode.UNSUPPORTED_VERSION)
        self.progress = progress or Progress()
        return True

    def save(self, *, release: bool = False) -> None:
        """Save the last consistent state, and renew or release the lease."""
        self._save_at = self._runtime.monotonic() + SAVE_SECONDS
        state = self.progress.to_json()
        if not self._checkpoint.save(state, owner=self._owner, until=0.0 if release else self._lease_end()):
            raise _LeaseLost

    def _lease_end(self) -> float:
        return self._runtime.now() + min(self.seconds_left() + _LEASE_SLACK_SECONDS, MAX_LEASE_SECONDS)


class Reconciliation(ABC):
    """Compares a bucket with the tables that record its objects."""

    COUNTS: tuple[str, ...]
    """The names of a run's counters."""

    def __init__(self, *, checkpoint: Checkpoint, scope: str, every_seconds: float, runtime: Runtime) -> None:
        """Set up a reconciliation whose next run is due ``every_seconds`` after the last one started."""
        self._checkpoint = checkpoint
        self._scope = scope
        self._every = every_seconds
        self._runtime = runtime

    def run_if_due(self, *, remaining_seconds: float) -> Report:
        """Continue the unfinished run, or start one if it's due. After `Unavailable`, the next call resumes the run."""
        return self._call(remaining_seconds, only_if_due=True)

    def run(
        self, *, remaining_seconds: float = math.inf, restart: bool = False, on_progress: OnProgress | None = None
    ) -> Report:
        """Continue the unfinished run, or start one. With ``restart``, always start from the beginning."""
        return self._call(remaining_seconds, restart=restart, on_progress=on_progress)

    @abstractmethod
    def _compare(self, run: Run) -> bool:
        """Compare the objects after ``run.progress.after`` with their rows. Return False if time runs out."""

    @abstractmethod
    def _emit(self, run: Run) -> None:
        """Record an invocation's metrics. This is called even if no run was due."""

    def _call(
        self, seconds: float, *, only_if_due: bool = False, restart: bool = False, on_progress: OnProgress | None = None
    ) -> Report:
        run = Run(self._checkpoint, self._runtime, seconds, on_progress)
        if not run.take(self._scope):
            return Report(status="busy")
        run.progress.first_at = run.progress.first_at or self._runtime.now()
        resumed = not restart and bool(run.progress.started_at) and run.progress.scope == self._scope
        try:
            status = self._advance(run, only_if_due=only_if_due, resumed=resumed)
            run.save(release=True)
        except _LeaseLost:
            return Report(status="busy")
        except BaseException:
            with suppress(ClaimCheckError, _LeaseLost):  # release the lease, so that the next call needn't wait for it
                run.save(release=True)
            raise
        finally:
            self._emit(run)
            self._runtime.telemetry.flush()
        counts = run.counts if status == "unfinished" else run.progress.last
        public = {name: number for name, number in counts.items() if not name.startswith("_")}
        return Report(status=status, counts=public, resumed=resumed)

    def _advance(self, run: Run, *, only_if_due: bool, resumed: bool) -> Status:
        progress = run.progress
        now = self._runtime.now()
        if not resumed:
            due_at = progress.last_started_at + self._every * (1 - _EARLY)
            if only_if_due and progress.finished_at and now < due_at:
                return "waiting"
            progress.scope = self._scope
            progress.started_at = now
            progress.after = ""
            progress.positions = {}
            progress.counts = {}
        run.resume(self.COUNTS)
        if not self._compare(run):
            self._runtime.telemetry.log("info", "out of time; the next invocation continues the reconciliation")
            return "unfinished"
        progress.counts = run.counts
        progress.finish(self._runtime.now())
        return "finished"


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
        """Parse any release's checkpoint, or return None for an unknown format. ``scope`` is a default."""
        if not text:
            return cls()
        try:
            return cls._of(json.loads(text), scope)
        except AttributeError, KeyError, TypeError, ValueError:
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
