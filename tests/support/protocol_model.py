"""An executable model of the consumer's protocol, small enough to check every interleaving.

The world of the model: one identity, a standard queue that delivers at least once, two workers, a DLQ. Leases end at
any moment, a message may be delivered again at any moment, a worker may die between any two calls, any answer may be
lost, the infrastructure may fail, SQS may move a message to the DLQ by itself, and what is in the DLQ may be redriven
under new message ids.

What happens to the row is not modelled: every step of a worker that touches it calls the library's own `Inbox` (and so
`may_take`, `taken` and `judge`) on a table of one row. What the model adds is what `Processor` and `Consumer` do
between those calls, and everything that can go wrong there.

In every reachable state:

1. the effect was applied at most once;
2. nothing is lost: it was applied, or a message or a copy still exists;
3. COMPLETED is final;
4. a life has so many attempts and no more, refunds not counted, and nothing is dead-lettered for them before;
5. from every state the source queue can still become empty: nobody waits for something that never comes.

In a scenario with `parts` the handler is a load: it commits these parts one by one, from the position in the row that
it has taken, before it completes. Each is applied once and in order, and resets the attempts. A worker is frozen for as
long as the others take steps, and a write of its heartbeat may arrive at any later moment. With `late_gates`, so may a
copy of its request to the gate, which gives the row its token again; that can add an attempt, so 4 is not checked.

Each name of `BUGS` breaks one rule on purpose, and some scenario must then fail.

Run: python -m tests.support.protocol_model [--bug NAME]
"""

import gc
import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from typing import NamedTuple

from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import ErrorCode, LostLease
from claim_check.inbox import FailResult, Guard, Inbox, InboxRow, Lease, Refused, Taken, Verdict, may_take, taken
from claim_check.inbox.rows import Position
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Inline
from claim_check.spec import tables
from claim_check.spec.tables import InboxState
from claim_check.testing.clock import ManualClock
from claim_check.testing.inbox import InMemoryInbox

MAX_ATTEMPTS = 2
FRESH = 9
"""The number of a newly created token or lease. Canonical states use smaller numbers."""

FORMER = 2
"""Stands for each token that the row does not have."""


class Row(NamedTuple):
    """The fields of an inbox row that the protocol uses.

    Attributes:
        state: The row's state.
        owner: Token of its owner; 0 if nobody has it any more.
        lease: Number of its lease, 0 for none. Only equality matters.
        attempts: Attempts of this life.
        life: SQS message id.
        crashed: Whether its last code is HandlerCrashed.
        position: Committed parts of its load.
        renewed: Position at which the token was last renewed; 0 for the gate's token.
    """

    state: InboxState
    owner: int
    lease: int
    attempts: int
    life: int
    crashed: bool
    position: int = 0
    renewed: int = 0


class Worker(NamedTuple):
    """A worker between two calls.

    Attributes:
        step: What it does next.
        mid: The SQS ID of its current message.
        held: Its copy of the row, which may be outdated.
    """

    step: str
    mid: int
    held: Row | None


class State(NamedTuple):
    """The state of the whole system.

    Attributes:
        row: The identity's row.
        ended: Whether the lease of the row has ended.
        effect: How often the effect was applied.
        tries: Attempts that count in the row's present life, by the model's own count.
        queue: Messages in the source queue; each can be received at any time.
        dlq: Messages with a copy in the DLQ.
        workers: The workers.
        next_id: SQS's next message id.
        crashes: Remaining crashes.
        redrives: Remaining redrives.
        native: Remaining moves to the DLQ by SQS itself.
        outages: Remaining outages.
        loaded: Parts of the load that were applied.
        late_gates: Remaining delayed requests to the gate.
    """

    row: Row | None
    ended: bool
    effect: int
    tries: int
    queue: frozenset[int]
    dlq: frozenset[int]
    workers: tuple[Worker, ...]
    next_id: int
    crashes: int
    redrives: int
    native: int
    outages: int
    loaded: int = 0
    late_gates: int = 0


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """The initial state, the number of faults of each kind, and whether workers extend their leases."""

    workers: int = 2
    messages: int = 1
    crashes: int = 0
    redrives: int = 0
    native: int = 0
    outages: int = 0
    heartbeats: bool = False
    parts: int = 0
    late_gates: int = 0


SCENARIOS = {
    "two deaths": Scenario(crashes=2),
    "outages, a death": Scenario(crashes=1, outages=2),
    "heartbeats, two deaths": Scenario(crashes=2, outages=1, heartbeats=True),
    "moved by SQS, redriven": Scenario(native=1, redrives=1),
    "two messages, a death": Scenario(messages=2, crashes=1),
    "redriven, a death": Scenario(crashes=1, redrives=1),
    "two messages, one moved by SQS": Scenario(messages=2, native=1, crashes=1),
}
"""These scenarios have between 2,000 and 119,000 states."""

LOADS = {
    "a load, a death, an outage": Scenario(parts=2, crashes=1, outages=1),
    "a load with heartbeats": Scenario(parts=2, outages=1, heartbeats=True),
    "a load, a late request to the gate": Scenario(parts=1, late_gates=1, heartbeats=True),
    "a load, redriven": Scenario(parts=1, redrives=1),
    "a load, two messages": Scenario(parts=1, messages=2),
}

BUGS = {
    "ack-on-lost-lease": Scenario(crashes=1),
    "ack-while-leased": Scenario(crashes=1),
    "attempts-not-counted": Scenario(),
    "attempts-outlive-a-life": Scenario(redrives=1),
    "commit-not-fenced": Scenario(),
    "completed-is-taken": Scenario(),
    "failure-not-fenced": Scenario(),
    "dead-letter-not-fenced": Scenario(),
    "dead-lettered-always-acked": Scenario(redrives=1),
    "dead-lettered-before-copied": Scenario(crashes=1),
    "dead-lettered-not-fenced": Scenario(messages=2),
    "dead-lettering-left-is-acked": Scenario(crashes=1),
    "dead-lettering-never-taken-over": Scenario(workers=1, crashes=1, native=1, messages=2),
    "gate-drops-position": Scenario(parts=1),
    "heartbeat-ignores-position": Scenario(parts=1, late_gates=1, heartbeats=True),
    "failure-ignores-position": Scenario(parts=1, late_gates=1),
    "part-keeps-attempts": Scenario(parts=1),
    "part-ignores-position": Scenario(parts=1, late_gates=1),
    "part-not-fenced": Scenario(parts=1),
    "refunds-count": Scenario(outages=1),
    "set-aside-is-counted": Scenario(crashes=1),
}
"""Rules that can be broken on purpose, and the smallest scenario that shows it."""

_ABOUT_ATTEMPTS = ("an attempt too many", "given up after")

IDLE = Worker("idle", 0, None)
CONSUMER = "c"
ENVELOPE = Envelope(
    message_id="m",
    event_type="T",
    tenant_id="t",
    idempotency_key="m",
    payload=Inline(content_type="text/plain", body=""),
    domain_ref={},
)
KEY = tables.inbox_key(consumer=CONSUMER, tenant_id="t", idempotency_key="m")
EFFECT = TableWrite(action="Put", table="effects", key={"pk": "1"}, item={"pk": "1"})


# --- The library's own code, on a table of one row --------------------------------------------------------------------


class Table(InMemoryInbox):
    """The in-memory inbox table, with rules that can be broken on purpose."""

    def __init__(self, row: Row | None, bug: str) -> None:
        super().__init__(rows={KEY: _lift(row)} if row else {})
        self.bug = bug

    def take(self, wanted: InboxRow, *, now: float, max_attempts: int) -> Taken | Refused:
        row = self.rows.get(wanted.key)
        broken = row is not None and self.bug == "completed-is-taken" and row.state == "COMPLETED"
        shut = {"dead-lettering-never-taken-over": "DEAD_LETTERING", "dead-lettered-always-acked": "DEAD_LETTERED"}.get(
            self.bug
        )
        if row is not None and row.state == shut:
            return Refused(row)
        if broken or may_take(row, wanted, now=now, max_attempts=max_attempts):
            after = taken(wanted, row)
            if self.bug == "attempts-not-counted":
                after = replace(after, row=replace(after.row, attempts=1))
            if self.bug == "gate-drops-position":
                after = replace(after, row=replace(after.row, fingerprint=wanted.fingerprint))
            self.rows[wanted.key] = after.row
            return after
        return Refused(row)

    def _matches(self, key: str, guard: Guard | None) -> bool:
        if guard is not None and self.bug.endswith("-ignores-position"):
            guard = replace(guard, fingerprint=None)
        return self.bug.endswith("-not-fenced") or super()._matches(key, guard)


def _lift(row: Row) -> InboxRow:
    lifted = InboxRow(
        key=KEY,
        state=row.state,
        consumer=CONSUMER,
        sqs_message_id=str(row.life),
        fingerprint=ENVELOPE.fingerprint,
        owner=f"{row.owner}/1/{row.renewed}" if row.renewed else str(row.owner),
        lease_until=100.0 * row.lease,
        attempts=row.attempts,
        last_code=ErrorCode.HANDLER_CRASHED if row.crashed else ErrorCode.HANDLER_FAILED,
    )
    return replace(lifted, fingerprint=lifted.fingerprint_at(Position(1, row.position))) if row.position else lifted


def _lower(row: InboxRow) -> Row:
    crashed = row.last_code == ErrorCode.HANDLER_CRASHED
    lease = int(row.lease_until) // 100
    owner, *renewal = map(int, row.owner.split("/"))
    renewed = renewal[-1] if renewal else 0
    return Row(row.state, owner, lease, row.attempts, int(row.sqs_message_id), crashed, row.position.items, renewed)


def _inbox(table: Table, *, ended: bool = False, token: int = FRESH) -> tuple[Inbox, float]:
    """The library's inbox at a time before or after the end of lease 1, and the length of a fresh lease."""
    now = 100.0 if ended else 0.0
    inbox = Inbox(
        table,
        consumer=CONSUMER,
        ttl_seconds=1,
        runtime=ManualClock(now).runtime(new_id=lambda: str(token)),
    )
    return inbox, 100.0 * FRESH - now


def _delivery(mid: int) -> Delivery:
    return Delivery(sqs_message_id=str(mid), receipt_handle="h", body="")


def _left(table: Table) -> Row | None:
    return _lower(table.rows[KEY]) if table.rows else None


Answer = tuple[Row | None, str, Row | None]
"""The row afterwards, what the worker does next, and the row it holds."""


@cache
def gate(row: Row | None, ended: bool, mid: int, token: int, bug: str) -> Answer:
    """Call `Inbox.gate`, and handle its result as `Processor` does."""
    table = Table(row, bug)
    inbox, seconds = _inbox(table, ended=ended, token=token)
    answer = inbox.gate(ENVELOPE, _delivery(mid), lease_seconds=seconds, max_attempts=MAX_ATTEMPTS)
    if isinstance(answer, Lease):
        return _left(table), "crashing" if answer.possibly_crashing else "run", _lower(answer.row)
    step = {
        Verdict.DONE: "ack",
        Verdict.DUPLICATE: "ack",
        Verdict.DEAD_LETTERED: "ack",
        Verdict.WAIT: "wait",
        Verdict.FINISH_DEAD_LETTERING: "dead_letter",
        Verdict.EXHAUSTED: "give up",
    }[answer.verdict]
    if bug == "ack-while-leased" and answer.verdict is Verdict.WAIT:
        step = "ack"
    if bug == "dead-lettering-left-is-acked" and answer.verdict is Verdict.FINISH_DEAD_LETTERING:
        step = "ack"
    if bug == "dead-lettered-always-acked" and answer.row.state == "DEAD_LETTERED":
        step = "ack"
    return _left(table), step, _lower(answer.row)


@cache
def commit(row: Row, held: Row, bug: str) -> tuple[Row | None, str, int]:
    """`Inbox.complete`: the row afterwards, the next step, and how often the effect was applied by it."""
    table = Table(row, bug if bug == "commit-not-fenced" else "")
    inbox, _ = _inbox(table)
    try:
        inbox.complete(Lease(_lift(held), possibly_crashing=False), [EFFECT], at=0.0)
    except LostLease:
        return row, "ack" if bug == "ack-on-lost-lease" else "leave", 0
    return _left(table), "ack", len(table.applied)


@cache
def advance(row: Row, held: Row, bug: str) -> tuple[Row | None, Row | None, int]:
    """`Inbox.advance`: the row afterwards, the new lease or None if it was lost, and how often the part was applied."""
    table = Table(row, bug if bug.startswith("part-") else "")
    inbox, _ = _inbox(table)
    try:
        lease = inbox.advance(Lease(_lift(held), possibly_crashing=False), [EFFECT], Position(1, held.position + 1))
    except LostLease:
        return row, None, 0
    assert isinstance(lease, Lease)
    known = _lower(lease.row)
    if bug == "part-keeps-attempts":
        known = known._replace(attempts=held.attempts)
    if table.applied and known != _lower(lease.row):
        table.rows[KEY] = _lift(known)
    return _left(table), known, len(table.applied)


@cache
def fail(row: Row, held: Row, kind: str, bug: str) -> tuple[Row | None, str]:
    """Call `Inbox.fail` for a failure, a refund, or a message that's set aside because it may crash."""
    table = Table(row, bug if bug.startswith("failure-") else "")
    inbox, _ = _inbox(table)
    crashed = kind == "set aside"
    refund = (kind == "refund" and bug != "refunds-count") or (crashed and bug != "set-aside-is-counted")
    code = ErrorCode.HANDLER_CRASHED if crashed else ErrorCode.HANDLER_FAILED
    try:
        result = inbox.fail(Lease(_lift(held), possibly_crashing=False), code=code, text="", refund=refund)
    except LostLease:
        return row, "leave"
    if result is FailResult.ALREADY_COMMITTED:
        return row, "ack"
    return _left(table), "alone" if crashed else "wait"


@cache
def extend(row: Row, held: Row, bug: str) -> tuple[Row | None, Row | None]:
    """`Inbox.extend`: the row afterwards, and the lease as its owner knows it, None if it was lost."""
    table = Table(row, bug if bug.startswith("heartbeat-") else "")
    inbox, seconds = _inbox(table)
    try:
        lease = inbox.extend(Lease(_lift(held), possibly_crashing=False), seconds=seconds)
    except LostLease:
        return row, None
    return _left(table), _lower(lease.row)


@cache
def start_dead_lettering(row: Row, held: Row, mid: int, bug: str, *, holds_lease: bool = False) -> Answer:
    table = Table(row, bug if bug == "dead-letter-not-fenced" else "")
    inbox, seconds = _inbox(table)
    code = ErrorCode.HANDLER_CRASHED if held.crashed else ErrorCode.HANDLER_FAILED
    try:
        dead_lettering = inbox.start_dead_lettering(
            _lift(held), _delivery(mid), code=code, text="", lease_seconds=seconds, holds_lease=holds_lease
        )
    except LostLease:
        return row, "leave", None
    if bug == "attempts-outlive-a-life":
        table.rows[KEY] = replace(table.rows[KEY], attempts=held.attempts)
    return _left(table), "finish" if bug == "dead-lettered-before-copied" else "copy", _lower(dead_lettering)


@cache
def finish_dead_lettering(row: Row, held: Row, bug: str) -> tuple[Row | None, str]:
    table = Table(row, bug if bug == "dead-lettered-not-fenced" else "")
    inbox, _ = _inbox(table)
    lifted = _lift(held)
    if bug == "attempts-outlive-a-life":
        lifted = replace(lifted, attempts=row.attempts)
    try:
        inbox.finish_dead_lettering(lifted)
    except LostLease:
        return row, "leave"
    return _left(table), "copy" if bug == "dead-lettered-before-copied" else "ack"


# --- The world --------------------------------------------------------------------------------------------------------

Step = tuple[str, State, str]
"""A step's name, the resulting state, and the violation that it causes, if any."""


class Model:
    """Generates the possible steps from a state, optionally with one rule broken."""

    def __init__(self, bug: str = "", *, heartbeats: bool = False, parts: int = 0) -> None:
        """Optionally break one rule."""
        self.bug = bug
        self.heartbeats = heartbeats
        self.parts = parts

    def steps(self, state: State) -> Iterator[Step]:
        yield from self._surroundings(state)
        for number, worker in enumerate(state.workers):
            if worker.step == "idle":
                yield from self._receive(state, number)
                continue
            if state.crashes:
                yield f"w{number} dies before {worker.step}", _put(state, number, IDLE, crashes=state.crashes - 1), ""
            for name, after, wrong in self._work(state, number, worker):
                yield f"w{number} {name}", after, wrong

    def _surroundings(self, state: State) -> Iterator[Step]:
        if state.native:
            for mid in state.queue:
                moved = state._replace(queue=state.queue - {mid}, dlq=state.dlq | {mid}, native=state.native - 1)
                yield f"SQS moves {mid} to the DLQ", moved, ""
        if state.row and state.row.lease and not state.ended:
            yield "the lease ends", state._replace(ended=True), ""
        if state.redrives:
            for mid in state.dlq:
                sent = state._replace(
                    queue=state.queue | {state.next_id}, next_id=state.next_id + 1, redrives=state.redrives - 1
                )
                yield f"{mid} is redriven as {state.next_id}", sent._replace(dlq=state.dlq - {mid}), ""
                yield f"{mid} is redriven as {state.next_id} and kept", sent, ""

    @staticmethod
    def _receive(state: State, number: int) -> Iterator[Step]:
        for mid in state.queue:
            yield f"w{number} receives {mid}", _put(state, number, Worker("gate", mid, None)), ""

    def _work(self, state: State, number: int, worker: Worker) -> Iterator[Step]:
        step, mid, held = worker
        if step in {"gate", "alone", "gate again"}:
            yield from self._gate(state, number, worker)
        elif step == "copy":
            after = "ack" if self.bug == "dead-lettered-before-copied" else "finish"
            yield f"copies {mid}", _put(state, number, Worker(after, mid, held), dlq=state.dlq | {mid}), ""
        elif step == "ack":
            yield f"deletes {mid}", _put(state, number, IDLE, queue=state.queue - {mid}), ""
            yield f"cannot delete {mid}", _put(state, number, IDLE), ""
        else:
            assert held is not None
            assert state.row is not None
            act = {"advance": self._advance, "late heartbeat": self._late_heartbeat}.get(step, self._write)
            yield from act(state, number, worker, state.row, held)
            if self.heartbeats and step == "advance" and IDLE in state.workers:
                delayed = _put(state, state.workers.index(IDLE), Worker("late heartbeat", mid, held))
                yield "sends a heartbeat, which is delayed", delayed, ""
            is_running = step in {"advance", "commit", "fail", "refund", "dead_letter"} and held.state == "IN_PROGRESS"
            if self.heartbeats and is_running:
                yield from self._heartbeat(state, number, worker, state.row, held)
            if state.late_gates and is_running:
                yield from self._late_gate(state, number, worker, held)

    def _late_gate(self, state: State, number: int, worker: Worker, held: Row) -> Iterator[Step]:
        """The request with which a worker took the row arrives once more, and nobody reads the response."""
        row, _, _ = gate(state.row, state.ended, worker.mid, FRESH, self.bug)
        if row != state.row:
            owner = worker._replace(held=held._replace(owner=FRESH))
            yield (
                "has its token restored by a late gate",
                _put(state, number, owner, row=row, ended=False, late_gates=0),
                "",
            )

    def _heartbeat(self, state: State, number: int, worker: Worker, row: Row, held: Row) -> Iterator[Step]:
        """A lost lease changes nothing. After a lost response, the owner still knows only the previous lease."""
        after, known = extend(row, held, self.bug)
        if known is not None and after != row:
            extended = _put(state, number, worker._replace(held=known), row=after, ended=False)
            yield "extends its lease", extended, ""
            yield "extends its lease, its answer is lost", _put(extended, number, worker), ""

    def _late_heartbeat(self, state: State, number: int, _: Worker, row: Row, held: Row) -> Iterator[Step]:
        """Deliver an abandoned request. It occupies a worker's slot until it arrives."""
        after, _known = extend(row, held, self.bug)
        yield (
            "is a heartbeat that arrives",
            _put(state, number, IDLE, row=after, ended=state.ended and after == row),
            "",
        )

    def _advance(self, state: State, number: int, worker: Worker, row: Row, held: Row) -> Iterator[Step]:
        after, known, applied = advance(row, held, self.bug)
        part = held.position + 1
        if known is None:
            yield f"cannot commit part {part}", _put(state, number, IDLE), ""
            return
        wrong = f"part {part} was applied after part {state.loaded}" if applied and part != state.loaded + 1 else ""
        changes: dict[str, object] = {"row": after, "loaded": part, "tries": 0} if applied else {}
        if applied and after and after.attempts:
            wrong = "an attempt that has made progress still counts"
        for name, running, _ in self._run(state, number, worker._replace(held=known), changes):
            yield f"commits part {part}, {name}", running, wrong
        if applied:
            yield f"commits part {part}, its answer is lost", _put(state, number, worker, **changes), wrong
            if state.outages:
                lost = _put(state, number, worker._replace(step="refund"), **changes, outages=state.outages - 1)
                yield f"commits part {part}, all answers are lost", lost, wrong

    def _gate(self, state: State, number: int, worker: Worker) -> Iterator[Step]:
        mid, token = worker.mid, worker.held.owner if worker.held and worker.held.owner != FORMER else FRESH
        row, step, held = gate(state.row, state.ended, mid, token, self.bug)
        changes: dict[str, object] = {"row": row}
        if row != state.row:
            new_life = state.row is None or state.row.state in {"DEAD_LETTERING", "DEAD_LETTERED"}
            changes |= {"ended": False, "tries": 1 if new_life else state.tries + 1}
        following = [step]
        if step == "crashing":
            following = ["run"] if worker.step == "alone" else ["run", "set aside"]
        for nxt in following:
            if nxt == "run":
                for name, running, _ in self._run(state, number, Worker(nxt, mid, held), changes):
                    yield f"gate {mid}: taken, {name}", running, ""
            else:
                yield f"gate {mid}: {nxt}", _go(state, number, Worker(nxt, mid, held), changes), ""
        if row != state.row and worker.step != "gate again":
            again = Worker("gate again", mid, held)
            yield f"gate {mid}, its answer is lost", _put(state, number, again, **changes), ""

    def _run(self, state: State, number: int, worker: Worker, changes: dict[str, object]) -> Iterator[Step]:
        """Choose the handler's outcome. Its timing doesn't matter until the worker's next call."""
        _, mid, held = worker
        assert held is not None
        tired = held.attempts >= MAX_ATTEMPTS
        success = "advance" if held.position < self.parts else "commit"
        endings = {"succeed": success, "fail": "give up" if tired else "fail", "fail for good": "dead_letter"}
        for name, step in endings.items():
            yield f"will {name}", _put(state, number, Worker(step, mid, held), **changes), ""
        if state.outages:
            refund = _put(state, number, Worker("refund", mid, held), **changes)
            yield "an outage follows", refund._replace(outages=state.outages - 1), ""

    def _write(self, state: State, number: int, worker: Worker, row: Row, held: Row) -> Iterator[Step]:
        step, mid, _ = worker
        if step == "commit":
            after, nxt, applied = commit(row, held, self.bug)
            changes: dict[str, object] = {"row": after, "effect": state.effect + applied}
            wrong = "completed before all parts were applied" if applied and state.loaded != self.parts else ""
            yield f"commits: {nxt}", _go(state, number, Worker(nxt, mid, None), changes), wrong
            if applied:
                yield "commits, its answer is lost", _put(state, number, worker, **changes), ""
                if state.outages:
                    lost = _put(state, number, Worker("refund", mid, held), **changes)
                    yield "commits, all answers are lost", lost._replace(outages=state.outages - 1), ""
        elif step in {"fail", "refund", "set aside"}:
            after, nxt = fail(row, held, step, self.bug)
            refunded = step != "fail" and after != row
            changes = {"row": after, "tries": max(0, state.tries - refunded)}
            yield f"{step}: {nxt}", _go(state, number, Worker(nxt, mid, None), changes), ""
        elif step in {"dead_letter", "give up"}:
            holds_lease = step == "dead_letter" and held.state == "IN_PROGRESS"
            after, nxt, dead_lettering = start_dead_lettering(row, held, mid, self.bug, holds_lease=holds_lease)
            tries = 0 if row.state in {"DEAD_LETTERED", "DEAD_LETTERING"} and row.life != mid else state.tries
            early = step == "give up" and nxt != "leave" and tries < MAX_ATTEMPTS
            wrong = f"given up after {tries} attempts" if early else ""
            changes = {"row": after} | ({} if nxt == "leave" else {"ended": False})
            yield (
                f"starts dead-lettering {mid}: {nxt}",
                _go(state, number, Worker(nxt, mid, dead_lettering), changes),
                wrong,
            )
        else:
            assert step == "finish", step
            after, nxt = finish_dead_lettering(row, held, self.bug)
            yield (
                f"finishes dead-lettering {mid}: {nxt}",
                _go(state, number, Worker(nxt, mid, held), {"row": after}),
                "",
            )


def _put(state: State, number: int, worker: Worker, **changes: object) -> State:
    workers = (*state.workers[:number], worker, *state.workers[number + 1 :])
    return state._replace(workers=workers, **changes)  # type: ignore[arg-type]  # fields of State


def _go(state: State, number: int, worker: Worker, changes: dict[str, object]) -> State:
    """Like `_put`; a worker that waits or leaves is done with its message, and an acknowledging one holds nothing."""
    if worker.step in {"wait", "leave"}:
        worker = IDLE
    elif worker.step in {"ack", "alone"}:
        worker = worker._replace(held=None)
    return _put(state, number, worker, **changes)


def complaint(before: State, after: State) -> str:
    """Return the invariant that a state violates, if any."""
    if after.effect > 1:
        return "the effect was applied twice"
    if not (after.effect or after.queue or after.dlq):
        return "the message is lost"
    if before.row and before.row.state == "COMPLETED" and after.row != before.row:
        return "COMPLETED was not final"
    if after.tries > MAX_ATTEMPTS:
        return "an attempt too many"
    return ""


def canonical(state: State) -> State:
    """Normalize a state: renumber tokens and leases, and sort the workers, which are interchangeable.

    A worker whose row was taken over can write nothing any more, so that all it remembers is the same; unless
    a late request to the gate can restore its token.
    """
    row, workers = _renamed(state.row, state.workers, state.late_gates)
    return state._replace(row=row, ended=state.ended and bool(row and row.lease), workers=workers)


@cache
def _renamed(row: Row | None, before: tuple[Worker, ...], late_gates: int) -> tuple[Row | None, tuple[Worker, ...]]:
    owner, lease = (row.owner, row.lease) if row else (0, 0)
    mine = False
    workers = []
    for step, mid, held in before:
        if held is None:
            workers.append(Worker(step, mid, None))
        elif held.owner != owner and late_gates:
            workers.append(Worker(step, mid, held._replace(owner=FORMER, lease=2)))
        elif held.owner != owner:
            workers.append(Worker(step, mid, Row(held.state, FORMER, 2, min(held.attempts, 1), mid, crashed=False)))
        else:
            mine = True
            same = held.lease if held.lease == 0 else (1 if held.lease == lease else 2)
            workers.append(Worker(step, mid, held._replace(owner=1, lease=same)))
    if row:
        row = row._replace(owner=1 if mine else 0, lease=1 if row.lease else 0)
    return row, tuple(sorted(workers, key=_order))


def _order(worker: Worker) -> tuple[str, int, tuple[object, ...]]:
    return worker.step, worker.mid, worker.held or ()


@dataclass(frozen=True)
class Findings:
    """The result of exploring a scenario.

    Attributes:
        states: Number of states.
        rows: Every state that the row was in.
        steps: Everything that a worker was about to do.
        problem: The violation, if any.
        trace: The shortest sequence of steps that causes it.
    """

    states: int
    rows: frozenset[str]
    steps: frozenset[str]
    problem: str = ""
    trace: tuple[str, ...] = ()


def explore(scenario: Scenario, bug: str = "") -> Findings:
    """Visit every reachable state, breadth first."""
    gc.disable()  # millions of tuples, none of which is garbage before the end
    try:
        return _explore(scenario, bug)
    finally:
        gc.enable()


def _explore(scenario: Scenario, bug: str) -> Findings:
    queue = frozenset(range(1, scenario.messages + 1))
    start = State(
        row=None,
        ended=False,
        effect=0,
        tries=0,
        queue=queue,
        dlq=frozenset(),
        workers=(IDLE,) * scenario.workers,
        next_id=scenario.messages + 1,
        crashes=scenario.crashes,
        redrives=scenario.redrives,
        native=scenario.native,
        outages=scenario.outages,
        late_gates=scenario.late_gates,
    )
    model = Model(bug, heartbeats=scenario.heartbeats, parts=scenario.parts)
    number = {start: 0}
    came: list[tuple[int, str]] = [(-1, "start")]
    leading_to: list[list[int]] = [[]]
    quiet: list[int] = []
    todo = deque([start])
    rows, steps = set[str](), set[str]()
    while todo:
        state = todo.popleft()
        here = number[state]
        rows.add(state.row.state if state.row else "")
        steps.update(worker.step for worker in state.workers)
        if not state.queue:
            quiet.append(here)
        for name, raw, wrong in model.steps(state):
            after = canonical(raw)
            problem = wrong or complaint(state, raw)
            if problem and not (scenario.late_gates and problem.startswith(_ABOUT_ATTEMPTS)):
                return Findings(len(number), frozenset(rows), frozenset(steps), problem, (*_trace(came, here), name))
            there = number.setdefault(after, len(came))
            if there == len(came):
                came.append((here, name))
                leading_to.append([])
                todo.append(after)
            leading_to[there].append(here)
    found = Findings(len(number), frozenset(rows), frozenset(steps))
    stuck = _never_quiet(leading_to, quiet)
    if stuck is None:
        return found
    return replace(found, problem="a message is never done with", trace=_trace(came, stuck))


def _never_quiet(leading_to: list[list[int]], quiet: list[int]) -> int | None:
    """Return the first state from which the queue can never become empty."""
    good = bytearray(len(leading_to))
    todo = list(quiet)
    for state in todo:
        good[state] = 1
    while todo:
        for before in leading_to[todo.pop()]:
            if not good[before]:
                good[before] = 1
                todo.append(before)
    first = good.find(0)
    return None if first < 0 else first


def _trace(came: list[tuple[int, str]], state: int) -> tuple[str, ...]:
    steps: list[str] = []
    while state >= 0:
        state, name = came[state]
        steps.append(name)
    return tuple(reversed(steps))


def main(arguments: list[str]) -> int:
    """Explore every scenario, or break one rule; print what was found."""
    bug = arguments[arguments.index("--bug") + 1] if "--bug" in arguments else ""
    wrong = False
    for name, scenario in ({bug: BUGS[bug]} if bug else SCENARIOS | LOADS).items():
        found = explore(scenario, bug)
        print(f"{name}: {found.states} states, {found.problem or 'nothing wrong'}")  # noqa: T201 - a command
        for step in found.trace:
            print("   ", step)  # noqa: T201 - a command
        wrong |= bool(found.problem)
    return wrong


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
