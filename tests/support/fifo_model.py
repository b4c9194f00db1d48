"""The protocol's model for one FIFO group: several messages in order, two workers, every interleaving.

The world: a group whose messages are received in order. As on SQS, a hidden message blocks only the messages after it,
so a receive returns any number of those before the first hidden one. Each message's visibility timeout and each lease
end at any moment, so a worker may go on with a batch of which another has received all or a part. Workers die between
any two calls, responses are lost, the infrastructure fails, and any delete may have no effect, as with an expired
receipt.

What touches a row is the library's own `Inbox`, by the steps of `protocol_model`. This model adds what `Consumer` does
with a group: it takes one message after the other, stops at the first that isn't acknowledged, hands the rest back
untouched, and deletes what was acknowledged.

In every reachable state:

1. a message takes effect only when everything before it in its group did, or was dead-lettered; where poison blocks,
   only when everything before it did;
2. nobody starts on a message, so that nothing is counted for it, before everything before it is done with;
3. every effect is applied at most once;
4. nothing is lost: it was applied, or a message or a copy still exists;
5. from every state the queue can still become empty.

Each name of `BUGS` breaks one rule on purpose, and its scenario must then fail.

Run: python -m tests.support.fifo_model [--bug NAME]
"""

import gc
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from itertools import combinations, permutations, takewhile
from typing import NamedTuple

from tests.support import protocol_model as one

Row = one.Row


class Worker(NamedTuple):
    """A worker between two calls.

    Attributes:
        step: What it does next.
        todo: The rest of its batch, including the current message, as positions in the group.
        acked: The messages to delete when the batch ends.
        held: Its copy of the current message's row, which may be outdated.
    """

    step: str
    todo: tuple[int, ...] = ()
    acked: tuple[int, ...] = ()
    held: Row | None = None


class State(NamedTuple):
    """The state of the whole system.

    Attributes:
        rows: Row of each message of the group.
        ended: Whether the lease of each row has ended.
        applied: Messages that took effect, in that order.
        dead_lettered: Messages with a copy in the DLQ.
        queue: Messages in the source queue.
        hidden: Messages in flight.
        workers: The workers.
        crashes: The number of crashes that may still happen.
        outages: The number of outages and lost responses that may still happen.
    """

    rows: tuple[Row | None, ...]
    ended: tuple[bool, ...]
    applied: tuple[int, ...]
    dead_lettered: frozenset[int]
    queue: tuple[int, ...]
    hidden: frozenset[int]
    workers: tuple[Worker, ...]
    crashes: int
    outages: int


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """The initial state, the policy for poison messages, and the number of faults of each kind."""

    messages: int = 2
    workers: int = 2
    blocks: bool = False
    crashes: int = 0
    outages: int = 0


@dataclass(frozen=True)
class Findings(one.Findings):
    """The result of exploring a scenario.

    Attributes:
        partial_receives: Receives that returned the front of the group while a later message was hidden.
        split_states: States in which two workers held different parts of the group.
    """

    partial_receives: int = 0
    split_states: int = 0


SCENARIOS = {
    "block, three messages": Scenario(blocks=True, messages=3, workers=1, crashes=2, outages=1),
    "block, a death": Scenario(blocks=True, crashes=1),
    "dead-letter, three messages": Scenario(messages=3, workers=1, crashes=1, outages=1),
    "block, an outage": Scenario(blocks=True, outages=1),
    "dead-letter, an outage": Scenario(outages=1),
    "dead-letter, a death": Scenario(crashes=1),
}
"""These scenarios have between 20,000 and 137,000 states."""

BUGS = {
    "ack-while-leased": Scenario(),
    "block-dead-letters": Scenario(blocks=True, workers=1),
    "commit-not-fenced": Scenario(),
    "completed-is-taken": Scenario(),
    "failure-is-acked": Scenario(workers=1),
    "lost-lease-goes-on": Scenario(),
    "dead-lettered-before-copied": Scenario(workers=1, crashes=1),
    "dead-lettering-left-is-acked": Scenario(workers=1, crashes=1),
    "queue-without-groups": Scenario(),
    "queue-skips-hidden": Scenario(messages=3, workers=1),
    "crashing-alone-at-the-end": Scenario(workers=1, crashes=1),
    "tail-goes-on": Scenario(workers=1),
    "tail-is-acked": Scenario(workers=1),
    "waiting-goes-on": Scenario(),
}
"""Rules that can be broken on purpose, and the smallest scenario that shows it."""

IDLE = Worker("idle")
STOPPED = {"wait", "leave"}
OF_THE_ROW = {"ack-while-leased", "commit-not-fenced", "completed-is-taken", "dead-lettering-left-is-acked"}
"""Bugs that `tests.support.protocol_model` knows."""

Step = tuple[str, State, str]
"""A step's name, the resulting state, and the violation that it causes, if any."""


class Model:
    """Generates the possible steps from a state, optionally with one rule broken."""

    def __init__(self, scenario: Scenario, bug: str = "") -> None:
        """Optionally break one rule."""
        self.blocks = scenario.blocks
        self.bug = bug
        self.row_bug = bug if bug in OF_THE_ROW else ""

    def steps(self, state: State) -> Iterator[Step]:
        for place in sorted(state.hidden):
            yield f"{place} is visible again", state._replace(hidden=state.hidden - {place}), ""
        for place, row in enumerate(state.rows):
            if row and row.lease and not state.ended[place]:
                yield f"the lease of {place} ends", state._replace(ended=_at(state.ended, place, new=True)), ""
        for number, worker in enumerate(state.workers):
            if worker.step == "idle":
                yield from self._receive(state, number)
                continue
            if state.crashes:
                yield f"w{number} dies before {worker.step}", _put(state, number, IDLE, crashes=state.crashes - 1), ""
            for name, after, wrong in self._work(state, number, worker):
                yield f"w{number} {name}", after, wrong

    def _receive(self, state: State, number: int) -> Iterator[Step]:
        for batch in self._batches(state):
            received = _put(state, number, Worker("gate", todo=batch), hidden=state.hidden | set(batch))
            yield f"w{number} receives {batch}", received, ""

    def _batches(self, state: State) -> list[tuple[int, ...]]:
        if self.bug == "queue-without-groups":
            return [state.queue[start:] for start in range(len(state.queue))]
        available = _before_hidden(state)
        if self.bug == "queue-skips-hidden" and available:
            available = tuple(place for place in state.queue if place not in state.hidden)
        return [available[: last + 1] for last in range(len(available))]

    def _work(self, state: State, number: int, worker: Worker) -> Iterator[Step]:
        step = worker.step
        if step == "answer":
            for deleted in _subsets(worker.acked):
                kept = tuple(place for place in state.queue if place not in deleted)
                after = _put(state, number, IDLE, queue=kept, hidden=state.hidden - set(deleted))
                yield f"ends, {deleted} are deleted", after, ""
        elif step in {"gate", "gate again", "alone"}:
            yield from self._gate(state, number, worker)
        elif step == "copy":
            dead_lettered = state.dead_lettered | {worker.todo[0]}
            yield "copies", _put(state, number, worker._replace(step="finish"), dead_lettered=dead_lettered), ""
        elif step == "copy late":
            late: dict[str, object] = {"dead_lettered": state.dead_lettered | {worker.todo[0]}}
            yield "copies", self._go(state, number, worker, "ack", None, late), ""
        else:
            yield from self._write(state, number, worker)

    # --- The gate ---------------------------------------------------------------------------------------------------

    def _gate(self, state: State, number: int, worker: Worker) -> Iterator[Step]:
        place = worker.todo[0]
        before = state.rows[place]
        token = worker.held.owner if worker.held else one.FRESH
        row, step, held = one.gate(self._unlimited(before), state.ended[place], place + 1, token, self.row_bug)
        changes: dict[str, object] = {}
        wrong = ""
        if row != self._unlimited(before):
            changes = {"rows": _at(state.rows, place, row), "ended": _at(state.ended, place, new=False)}
            if step in {"run", "crashing"}:
                wrong = self._too_early(state, place)
        following = [step]
        if step == "crashing":
            following = ["run"] if worker.step == "alone" else ["run", "set aside"]
        for nxt in following:
            if nxt == "run":
                for name, then in self._endings(state, held):
                    left = {"outages": state.outages - 1} if then == "refund" else {}
                    after = _put(state, number, worker._replace(step=then, held=held), **changes, **left)
                    yield f"gate {place}: taken, will {name}", after, wrong
            else:
                yield f"gate {place}: {nxt}", self._go(state, number, worker, nxt, held, changes), wrong
        if changes and state.outages:
            again = worker._replace(step="gate again", held=held)
            lost = _put(state, number, again, **changes, outages=state.outages - 1)
            yield f"gate {place}, its answer is lost", lost, wrong

    def _unlimited(self, row: Row | None) -> Row | None:
        """Without dead-lettering, attempts are unlimited, so the model only needs to count to one."""
        return row._replace(attempts=min(row.attempts, 1)) if row and self.blocks else row

    def _endings(self, state: State, held: Row | None) -> list[tuple[str, str]]:
        assert held is not None
        tired = held.attempts >= one.MAX_ATTEMPTS and not self.blocks
        poison = "fail" if self.blocks and self.bug != "block-dead-letters" else "dead_letter"
        endings = [("succeed", "commit"), ("fail", "give up" if tired else "fail"), ("fail for good", poison)]
        return endings + ([("meet an outage", "refund")] if state.outages else [])

    def _too_early(self, state: State, place: int) -> str:
        waiting = [earlier for earlier in range(place) if not self._is_done(state, earlier)]
        return f"{place} was started before {waiting}" if waiting else ""

    def _is_done(self, state: State, place: int) -> bool:
        return place in state.applied or (place in state.dead_lettered and not self.blocks)

    # --- Writes -----------------------------------------------------------------------------------------------------

    def _write(self, state: State, number: int, worker: Worker) -> Iterator[Step]:
        step, place, held = worker.step, worker.todo[0], worker.held
        row = state.rows[place]
        changes: dict[str, object]
        assert row is not None
        assert held is not None
        if step == "commit":
            after, nxt, times = one.commit(row, held, self.row_bug)
            changes = {"rows": _at(state.rows, place, after), "applied": state.applied + (place,) * times}
            wrong = self._too_early(state, place) if times else ""
            yield f"commits {place}: {nxt}", self._go(state, number, worker, nxt, None, changes), wrong
            if times and state.outages:
                lost = _put(state, number, worker, **changes, outages=state.outages - 1)
                yield f"commits {place}, its answer is lost", lost, wrong
        elif step in {"fail", "refund", "set aside"}:
            after, nxt = one.fail(row, held, step, self.row_bug)
            if nxt == "wait" and self.bug == "failure-is-acked":
                nxt = "ack"
            changes = {"rows": _at(state.rows, place, after)}
            yield f"{step} {place}: {nxt}", self._go(state, number, worker, nxt, None, changes), ""
        elif step in {"dead_letter", "give up"}:
            after, nxt, dead_lettering = one.start_dead_lettering(row, held, place + 1, self.row_bug)
            changes = {"rows": _at(state.rows, place, after)}
            if nxt != "leave":
                changes["ended"] = _at(state.ended, place, new=False)
                nxt = "finish early" if self.bug == "dead-lettered-before-copied" else nxt
            yield (
                f"starts dead-lettering {place}: {nxt}",
                self._go(state, number, worker, nxt, dead_lettering, changes),
                "",
            )
        else:
            assert step in {"finish", "finish early"}, step
            after, nxt = one.finish_dead_lettering(row, held, self.row_bug)
            changes = {"rows": _at(state.rows, place, after)}
            if step == "finish early" and nxt == "ack":
                yield (
                    f"finishes dead-lettering {place}",
                    _put(state, number, worker._replace(step="copy late"), **changes),
                    "",
                )
            else:
                yield f"finishes dead-lettering {place}: {nxt}", self._go(state, number, worker, nxt, None, changes), ""

    # --- The group ---------------------------------------------------------------------------------------------------

    def _go(  # noqa: PLR0917 - what a step knows
        self, state: State, number: int, worker: Worker, nxt: str, held: Row | None, changes: dict[str, object]
    ) -> State:
        """Move to the next message or end the batch, as `Batch.work_through` does."""
        first, *rest = worker.todo
        if nxt == "ack" or (nxt in STOPPED and rest and self._carelessly(nxt)):
            acked = (*worker.acked, first) if nxt == "ack" else worker.acked
            return _put(
                state, number, worker._replace(step=_next(rest), todo=tuple(rest), acked=acked, held=None), **changes
            )
        if nxt in STOPPED:
            acked = (*worker.acked, *rest) if self.bug == "tail-is-acked" else worker.acked
            return _put(state, number, worker._replace(step="answer", todo=(), acked=acked, held=None), **changes)
        if nxt == "alone":
            todo = (*rest, first) if self.bug == "crashing-alone-at-the-end" else worker.todo
            return _put(state, number, worker._replace(step="alone", todo=todo, held=None), **changes)
        return _put(state, number, worker._replace(step=nxt, held=held), **changes)

    def _carelessly(self, nxt: str) -> bool:
        broken = {"wait": {"tail-goes-on", "waiting-goes-on"}, "leave": {"tail-goes-on", "lost-lease-goes-on"}}
        return self.bug in broken[nxt]


def _before_hidden(state: State) -> tuple[int, ...]:
    return tuple(takewhile(lambda place: place not in state.hidden, state.queue))


def _subsets(places: tuple[int, ...]) -> list[tuple[int, ...]]:
    return [subset for size in range(len(places) + 1) for subset in combinations(places, size)]


def _is_split(state: State) -> bool:
    """Whether one worker is about to start on the front of the group, while another holds a later, hidden message."""
    return any(
        first.step == "gate" and place > first.todo[-1] and place in state.hidden
        for first, second in permutations(state.workers, 2)
        for place in second.todo
    )


def _next(rest: list[int]) -> str:
    return "gate" if rest else "answer"


def _at(values: tuple, place: int, new: object) -> tuple:  # type: ignore[type-arg]  # rows or flags
    return (*values[:place], new, *values[place + 1 :])


def _put(state: State, number: int, worker: Worker, **changes: object) -> State:
    workers = (*state.workers[:number], worker, *state.workers[number + 1 :])
    return state._replace(workers=workers, **changes)  # type: ignore[arg-type]  # fields of State


def complaint(state: State) -> str:
    """Return the invariant that a state violates, if any."""
    if len(set(state.applied)) < len(state.applied):
        return "an effect was applied twice"
    lost = set(range(len(state.rows))) - set(state.applied) - state.dead_lettered - set(state.queue)
    return f"{sorted(lost)} lost" if lost else ""


def canonical(state: State) -> State:
    """Normalize a state: renumber tokens and leases, and sort the workers, which are interchangeable."""
    rows, workers = _renamed(state.rows, state.workers)
    ended = tuple(over and bool(row and row.lease) for over, row in zip(state.ended, rows, strict=True))
    applied = tuple(sorted(state.applied))  # the order was judged when it came about
    return state._replace(rows=rows, ended=ended, applied=applied, workers=workers)


@cache
def _renamed(
    stored: tuple[Row | None, ...], before: tuple[Worker, ...]
) -> tuple[tuple[Row | None, ...], tuple[Worker, ...]]:
    rows = list(stored)
    mine: set[int] = set()
    workers = []
    for worker in before:
        held = worker.held
        if held is not None:
            row = rows[worker.todo[0]]
            if row is None or held.owner != row.owner:
                held = Row(held.state, 2, 2, min(held.attempts, 1), held.life, crashed=False)
            else:
                mine.add(worker.todo[0])
                held = held._replace(owner=1, lease=0 if not held.lease else (1 if held.lease == row.lease else 2))
        workers.append(worker._replace(held=held, acked=tuple(sorted(worker.acked))))
    for place, row in enumerate(rows):
        if row:
            rows[place] = row._replace(owner=1 if place in mine else 0, lease=1 if row.lease else 0)
    return tuple(rows), tuple(sorted(workers, key=_order))


def _order(worker: Worker) -> tuple[object, ...]:
    return worker.step, worker.todo, worker.acked, worker.held or ()


def explore(scenario: Scenario, bug: str = "") -> Findings:
    """Visit every reachable state, breadth first."""
    gc.disable()  # many tuples, none of which is garbage before the end
    try:
        return _explore(scenario, bug)
    finally:
        gc.enable()


def _explore(scenario: Scenario, bug: str) -> Findings:
    places = tuple(range(scenario.messages))
    start = State(
        rows=(None,) * len(places),
        ended=(False,) * len(places),
        applied=(),
        dead_lettered=frozenset(),
        queue=places,
        hidden=frozenset(),
        workers=(IDLE,) * scenario.workers,
        crashes=scenario.crashes,
        outages=scenario.outages,
    )
    model = Model(scenario, bug)
    number = {start: 0}
    came: list[tuple[int, str]] = [(-1, "start")]
    leading_to: list[list[int]] = [[]]
    quiet: list[int] = []
    todo = deque([start])
    rows, steps = set[str](), set[str]()
    partial_receives = 0
    while todo:
        state = todo.popleft()
        here = number[state]
        rows.update(row.state if row else "" for row in state.rows)
        steps.update(worker.step for worker in state.workers)
        if not state.queue:
            quiet.append(here)
        for name, raw, wrong in model.steps(state):
            problem = wrong or complaint(raw)
            if problem:
                trace = (*one._trace(came, here), name)
                return Findings(len(number), frozenset(rows), frozenset(steps), problem, trace)
            partial_receives += bool(state.hidden and raw.hidden > state.hidden)
            after = canonical(raw)
            there = number.setdefault(after, len(came))
            if there == len(came):
                came.append((here, name))
                leading_to.append([])
                todo.append(after)
            leading_to[there].append(here)
    found = Findings(
        len(number),
        frozenset(rows),
        frozenset(steps),
        partial_receives=partial_receives,
        split_states=sum(map(_is_split, number)),
    )
    stuck = one._never_quiet(leading_to, quiet)
    if stuck is None:
        return found
    return replace(found, problem="a message is never done with", trace=one._trace(came, stuck))


def main(arguments: list[str]) -> int:
    """Explore every scenario, or break one rule; print what was found."""
    bug = arguments[arguments.index("--bug") + 1] if "--bug" in arguments else ""
    wrong = False
    for name, scenario in ({bug: BUGS[bug]} if bug else SCENARIOS).items():
        found = explore(scenario, bug)
        reach = f"{found.partial_receives} partial receives, {found.split_states} split states"
        print(f"{name}: {found.states} states, {found.problem or f'{reach}, nothing wrong'}")  # noqa: T201 - a command
        for step in found.trace:
            print("   ", step)  # noqa: T201 - a command
        wrong |= bool(found.problem)
    return wrong


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
