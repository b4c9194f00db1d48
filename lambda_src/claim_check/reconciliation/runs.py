"""Runs of any length: one at a time, within the time of an invocation, resumed from a checkpoint.

Both reconciliations are such runs. What a run has counted is saved together with the last key it is done with, so a run
that stops anywhere is resumed without counting anything twice.

A schedule resumes a run, because Lambda would stop a function that kept invoking itself, and a bug in such a loop would
be expensive. Progress is stored in a separate table, so the reconciler never needs write access to an inbox.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, Literal, Protocol

from claim_check._former import former, former_arguments, forward
from claim_check.errors import ClaimCheckError, ErrorCode
from claim_check.reconciliation.progress import Progress
from claim_check.runtime import Runtime

Status = Literal["finished", "unfinished", "busy", "waiting"]
"""``unfinished``: out of time, the next call continues. ``busy``: another run is active. ``waiting``: none is due."""

OnProgress = Callable[[Mapping[str, int]], object]
"""Receives the counts of a run now and then."""

SAVE_SECONDS: Final = 20.0
"""Time between two writes of the checkpoint."""

MAX_LEASE_SECONDS: Final = 3600.0
_LEASE_SLACK_SECONDS: Final = 30.0
_EARLY: Final = 0.05
"""Part of the interval by which a schedule may be early."""


class Checkpoint(Protocol):
    """The saved state of one reconciliation. Only the run that holds its lease writes it.

    Both methods raise `ReadRefused` where the store refuses, and `Unavailable` for throttles, failures and lost
    answers; repeating them is safe.
    """

    def take(self, *, owner: str, now: float, until: float) -> str | None:
        """Take the lease until then and return the state (empty before the first run); None if another run has it."""

    def save(self, state: str, *, owner: str, until: float) -> bool:
        """Write the state and the end of the lease (0 releases it). False if another run has taken the lease."""


class MemoryCheckpoint:
    """A `Checkpoint` that lasts as long as the process."""

    state = ""

    def take(self, *, owner: str, now: float, until: float) -> str:  # noqa: ARG002 - see `Checkpoint`
        """Return the state."""
        return self.state

    def save(self, state: str, *, owner: str, until: float) -> bool:  # noqa: ARG002 - see `Checkpoint`
        """Keep the state."""
        self.state = state
        return True


@former("listed", "new", "changed", "gone", "queued", "differences", "complete", "skipped", "to_answer")
@former("tally", "samples", "growth", "document", arguments=True)
@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """What a call of a reconciliation came to.

    Attributes:
        status: Whether the run finished.
        counts: What the run has counted over all its invocations; of the last run, if none is due.
        resumed: Whether the call continued a run that an earlier one had begun.
    """

    status: Status
    counts: Mapping[str, int] = field(default_factory=dict)
    resumed: bool = field(default=False, compare=False)

    def to_json(self) -> dict[str, Any]:
        """The report as the functions and the command return it."""
        return {"status": self.status, **self.counts}


class _LeaseLost(Exception):
    """Another run has taken over."""


class Run:
    """The part of a run that one invocation does.

    Attributes:
        progress: The last consistent state: everything up to ``progress.after`` is counted, and nothing else.
        counts: What the run has counted, including what follows ``progress.after``.
    """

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
        """Time until the invocation ends."""
        return self._stop_at - self._runtime.monotonic()

    def resume(self, names: Sequence[str]) -> None:
        """Continue counting from the last consistent state."""
        self.counts = dict.fromkeys(names, 0) | self.progress.counts
        self._counts_before = dict(self.counts)

    def counted(self, name: str) -> int:
        """What this invocation has counted."""
        return self.counts.get(name, 0) - self._counts_before.get(name, 0)

    def done(self, after: str) -> None:
        """Everything up to this key is done and counted. Saves that from time to time."""
        self.progress.after = after
        self.progress.counts = dict(self.counts)
        if self._on_progress is not None:
            self._on_progress(self.counts)
        if self._runtime.monotonic() >= self._save_at:
            self.save()

    def take(self, scope: str) -> bool:
        """Take the lease and read the progress; False if another run has the lease."""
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
        """Write the last consistent state."""
        self._save_at = self._runtime.monotonic() + SAVE_SECONDS
        state = self.progress.to_json()
        if not self._checkpoint.save(state, owner=self._owner, until=0.0 if release else self._lease_end()):
            raise _LeaseLost

    def _lease_end(self) -> float:
        return self._runtime.now() + min(self.seconds_left() + _LEASE_SLACK_SECONDS, MAX_LEASE_SECONDS)


class Reconciliation(ABC):
    """Compares a bucket with the tables that record its objects."""

    COUNTS: tuple[str, ...]
    """Names of what a run counts."""

    def __init__(self, *, checkpoint: Checkpoint, scope: str, every_seconds: float, runtime: Runtime) -> None:
        """Use a checkpoint; the next run is due ``every_seconds`` after the start of the last one."""
        self._checkpoint = checkpoint
        self._scope = scope
        self._every = every_seconds
        self._runtime = runtime

    def run_if_due(self, *, remaining_seconds: float) -> Report:
        """Continue the unfinished run, or start one if it is due.

        Args:
            remaining_seconds: Time until this process ends.

        Raises:
            AccessDenied: Access to an object was denied.
            ReadRefused: A table or the bucket rejected a read.
            Unavailable: A service did not answer; the next call continues.
        """
        return self._call(remaining_seconds, only_if_due=True)

    @former_arguments
    def run(
        self,
        *,
        remaining_seconds: float = math.inf,
        restart: bool = False,
        on_progress: OnProgress | None = None,
    ) -> Report:
        """Continue the unfinished run, or start one. Raises the same errors as `run_if_due`.

        Args:
            remaining_seconds: Time until this process ends.
            restart: Start from the beginning in any case.
            on_progress: Receives the counts now and then.
        """
        return self._call(remaining_seconds, restart=restart, on_progress=on_progress)

    @abstractmethod
    def _compare(self, run: Run) -> bool:
        """Compare what follows ``run.progress.after``. Whether the end was reached; False when the time is used up."""

    @abstractmethod
    def _emit(self, run: Run) -> None:
        """Count the metrics of an invocation; called at the end of each one, whether a run was due or not."""

    def _call(
        self,
        seconds: float,
        *,
        only_if_due: bool = False,
        restart: bool = False,
        on_progress: OnProgress | None = None,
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
        except (ClaimCheckError, KeyboardInterrupt, SystemExit):
            with suppress(ClaimCheckError, _LeaseLost):  # the next call then need not wait for the lease to end
                run.save(release=True)
            raise
        finally:
            self._emit(run)
            self._runtime.telemetry.flush()
        counts = run.counts if status == "unfinished" else run.progress.last
        return Report(status=status, counts=counts, resumed=resumed)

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
            progress.counts = {}
        run.resume(self.COUNTS)
        if not self._compare(run):
            return "unfinished"
        progress.counts = run.counts
        progress.finish(self._runtime.now())
        return "finished"


forward(__name__)
