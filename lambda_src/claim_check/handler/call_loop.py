"""Decides when to call a handler again within the same attempt.

A repeated call doesn't use up an attempt. The handler is called again in these cases:

- The handler lost a race with another writer, or its transaction had a conflict.
- The handler caught an outage and repeated the failed call, for the first time in this attempt.
- A load's batch had a conflict, and its ``apply`` function may remember the writes that were rolled back.
- The payload's checksum didn't match, for the first time in this attempt.
- The handler was aborted while it waited for memory, disk space, or a path.
- Another message's handler may have deleted the file that this one downloaded.
- The handler was aborted to avoid downloading the payload again while a SQL transaction was open.
"""

from collections.abc import Callable, Mapping
from typing import Final, NoReturn

from claim_check.errors import ChecksumMismatch, ConsumeError, DeadlineExceeded, NoTurn, Unavailable
from claim_check.handler.commit import (
    CommitUnavailable,
    Deadlock,
    LostRace,
    NoTimeAfterRace,
    TransactionConflict,
    report_repeat,
)
from claim_check.inbox.rows import PAUSED
from claim_check.payloads.room import StartOver
from claim_check.runtime import Runtime, blocking_call
from claim_check.spec.backoff import Backoff
lazy from claim_check.sharing.permits import Permit
lazy from claim_check.sharing.turns import Turn

MAX_CALLS: Final = 20
"""The most times that a handler is called in one attempt if it keeps losing races."""

_LOSSES_BEFORE_TURN: Final = 3
"""A process has only one turn, so small groups of rivals, such as one order's events, are faster without it."""

_SHORTEST_CALL_SECONDS: Final = 0.02
_LONGEST_DELAY_IN_CALLS: Final = 4
_LONGEST_DELAY_SECONDS: Final = 1.0
"""After a race, the delay can exceed this, up to `_LONGEST_DELAY_IN_CALLS` times a call's duration."""

_TAKING_TURNS: Final = "messages are taking turns, because they keep conflicting"
_NO_TURN: Final = (
    "the message ran out of time because of conflicts, or while it waited for its turn; it will be redelivered. Fix: "
    "if this persists, shorten the handler's transactions, or raise the timeout"
)


class Paused(ConsumeError):
    """The handler was stopped after a commit. The next delivery of the message resumes the load."""

    code = PAUSED
    refunded = True


class CallLoop:
    """Calls a handler, or a load's ``apply`` for one batch, until it commits or there should be no more calls."""

    def __init__(self, turn: Turn, runtime: Runtime, log_fields: Mapping[str, str | float | None]) -> None:
        self.turn = turn
        self._deadline = turn.deadline
        self.runtime = runtime
        self._log_fields = log_fields
        self._races = 0
        self._conflicts = 0
        self._losses_to_rivals = 0
        self._failed_condition: object = None
        self._interrupted_batch: CallLoop | None = None
        self.has_restarted_load = False

    def of_handler[Result](self, call: Callable[[], Result], permit: Permit) -> Result:
        """Run ``call``, which opens the payload, calls the handler, and commits, until a repeat wouldn't help."""
        telemetry = self.runtime.telemetry
        permit.log = lambda level, text: telemetry.log(level, text, **self._log_fields)
        try:
            with self._deadline.timeout_explained_by(self._explain_timeout):
                result = self._call_until_done(call, permit)
        except DeadlineExceeded as error:
            has_lost_time = self.turn.has_waited or self._has_lost_much_time or self._losses_to_rivals > 0
            if has_lost_time and self._deadline.remaining() <= 0 and not error.refunded:
                raise NoTurn(_NO_TURN) from error
            raise
        else:
            self.turn.win()
            return result
        finally:
            self.turn.leave()

    def _explain_timeout(self) -> NoTurn | None:
        """Excuse a handler that's still running. It may hang every time, so a brief conflict isn't enough."""
        return NoTurn(_NO_TURN) if self._has_lost_much_time else None

    @property
    def _has_lost_much_time(self) -> bool:
        return self.turn.has_lost_much_time or self.has_restarted_load

    def of_next_batch(self) -> CallLoop:
        """Return the loop for a load's next batch. After `start_over`, the batch keeps its count of lost races."""
        batch = self._interrupted_batch or CallLoop(self.turn, self.runtime, self._log_fields)
        self._interrupted_batch = None
        return batch

    def start_over(self, batch: CallLoop) -> NoReturn:
        """End the handler's call after a conflict in a load's ``batch``, so that the next call has fresh variables."""
        self._interrupted_batch = batch
        self.has_restarted_load = True
        raise StartOver

    def _call_until_done[Result](self, call: Callable[[], Result], permit: Permit) -> Result:
        telemetry = self.runtime.telemetry
        has_differed = False
        has_met_outage = False
        while True:
            self.take_turn()
            began = self.runtime.monotonic()
            try:
                return call()
            except (LostRace, TransactionConflict) as error:
                if not (isinstance(error, LostRace) and isinstance(error.error, Unavailable)):
                    self.wait_after(error, began)
                elif has_met_outage:  # more calls would repeat the handler's outside effects, and add to the load
                    raise error.error from None
                else:
                    has_met_outage = True
                continue
            except ChecksumMismatch:  # the download may have been corrupted in transit
                if has_differed:
                    raise
                has_differed = True
                telemetry.log("warning", "the payload differs; it is read once more", **self._log_fields)
                continue
            except StartOver as request:
                permit.spool_first |= request.spooled
            reason = "when its payload is ready" if self._interrupted_batch is None else "after a conflict in its load"
            telemetry.log("info", f"the handler starts over {reason}", **self._log_fields)
            permit.start_over()  # not in the except block, whose traceback keeps the handler's data in memory

    def take_turn(self) -> None:
        """Wait for the turn if conflicts have made that necessary, or raise `NoTurn`. See `sharing.turns`."""
        with blocking_call():
            may_call = self.turn.take(is_required=self._losses_to_rivals >= _LOSSES_BEFORE_TURN)
        if self.turn.is_first_to_wait:
            self.runtime.telemetry.log("info", _TAKING_TURNS, **self._log_fields)
        if not may_call:
            raise NoTurn(_NO_TURN)

    def wait_after(self, error: LostRace | TransactionConflict, began: float) -> None:
        """Wait before the next call, or raise if there should be none. The failed call ``began`` at that time."""
        call_seconds = max(_SHORTEST_CALL_SECONDS, self.runtime.monotonic() - began)
        if isinstance(error, LostRace):
            self._count_race(error)
            has_rival = error.condition is None or self._races > 1  # a condition may simply be false
            longest = max(_LONGEST_DELAY_SECONDS, _LONGEST_DELAY_IN_CALLS * call_seconds)
            delay = self._delay_after(error, Backoff(base=call_seconds, cap=longest), has_rival=has_rival)
            self._check_time_after_race(error, delay + 2 * call_seconds)
            self.runtime.telemetry.log(
                "debug", "a condition failed; calling the handler again", attempts=self._races, **self._log_fields
            )
        else:
            self._conflicts += 1
            backoff = Backoff(base=call_seconds, cap=_LONGEST_DELAY_SECONDS)
            delay = self._delay_after(error, backoff, has_rival=not error.may_be_from_heartbeat)
            if self._deadline.remaining() <= delay:
                raise CommitUnavailable(str(error)) from None
            report_repeat(error, self._conflicts, self.runtime, self._log_fields)
        with blocking_call():
            self.runtime.sleep(delay)

    def _delay_after(self, error: LostRace | TransactionConflict, backoff: Backoff, *, has_rival: bool) -> float:
        """Record a lost call, and return a random delay, so that competing processes retry at different times.

        The first losses to a rival need none, because a turn separates the messages of one process.
        """
        losses = self._races + self._conflicts
        if has_rival:
            self._losses_to_rivals += 1
            losses_in_turn = self.turn.lose(is_deadlock=isinstance(error, Deadlock) and not error.gave_way)
            if not losses_in_turn and self._losses_to_rivals <= _LOSSES_BEFORE_TURN:
                return 0
            losses = max(losses_in_turn, losses - 1)
        return self.runtime.random() * backoff.ceiling(losses)

    def _count_race(self, race: LostRace) -> None:
        self._races += 1
        has_failed_again = race.condition is not None and race.condition == self._failed_condition
        if self._races >= MAX_CALLS or has_failed_again:
            raise race.error from None
        self._failed_condition = race.condition

    def _check_time_after_race(self, race: LostRace, needed_seconds: float) -> None:
        if not self._deadline.stopping and self._deadline.remaining() > needed_seconds:
            return
        if race.condition is None:
            text = "an item changed after tx.get(), and no time is left to call the handler again"
            raise NoTimeAfterRace(text) from None
        if self.turn.has_lost_much_time:
            raise NoTurn(_NO_TURN) from None
        raise race.error from None
