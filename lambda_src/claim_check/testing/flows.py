"""Delivers an `InMemoryOutbox`'s events to several handlers, in place of the relay, the topics, and the queues.

Work is done in this order, so that a test fails only where a deployed process would:

1. New events. The consumers take turns, because one may need what another writes.
2. Messages that asked to wait, if anything has finished since they did. They're kept for the next call otherwise.
3. Messages that failed. Their backoff is skipped.
4. The earliest timer that's due. The test may have skipped days, in which everything before it would have finished.

A message has the body that was staged, and so the time at which it was published.
"""

import heapq
import itertools
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from types import BuiltinMethodType, MethodType
from typing import Any, Final
from uuid import uuid4

from claim_check.consume.consumer import Consumer
from claim_check.consume.outcomes import DEFERRED_BRIEFLY, Outcome
from claim_check.errors import WAITING, ErrorCode, InvalidSetting
from claim_check.handler.signatures import Handler
from claim_check.messages.delivery import Delivery
from claim_check.messages.event import id_text
from claim_check.metrics import Metric
from claim_check.outbox.rows import OutboxRow
from claim_check.spec.limits import LAMBDA_MAX_SECONDS, LEASE_SLACK_SECONDS
from claim_check.testing.faults import Crash
from claim_check.testing.world import Simulation

type Handlers = Mapping[Any, Any]
"""For each destination, the handler of its queue, or a list of the handlers that subscribe to its topic.

It's checked at run time, because mypy infers ``dict[str, object]`` for a variable that mixes the two.
"""

_CRASH_SECONDS: Final = LAMBDA_MAX_SECONDS + LEASE_SLACK_SECONDS + 1
"""The time after which a crashed attempt's lease has ended."""


@dataclass(eq=False)
class _Queued:
    """An event on one consumer's queue. ``place`` names the consumer as the test did, such as ``facts[1]``."""

    row: OutboxRow
    place: str
    group: str | None
    sent_at: float
    sqs_message_id: str = field(default_factory=lambda: str(uuid4()))
    receives: int = 0
    crashes: int = 0

    @property
    def delivery(self) -> Delivery:
        """The message that the outbox row holds, as its next receive would deliver it."""
        return Delivery(
            sqs_message_id=self.sqs_message_id,
            receipt_handle=self.sqs_message_id,
            body=self.row.message.body,
            attributes=self.row.attributes,
            sent_at=self.sent_at,
            receive_count=self.receives + 1,
            group_id=self.row.group_id,
            trace_header=self.row.trace_header,
        )


@dataclass(eq=False)
class Pipeline:
    """A handler and its queue. Its ``name`` selects its rows in the inbox, and so never changes.

    Attributes:
        groups: For each FIFO group that's blocked, or has a message in one of the other lists, the later messages.
    """

    name: str
    handler: Handler
    ready: deque[_Queued] = field(default_factory=deque)
    waiting: list[_Queued] = field(default_factory=list)
    failed: list[_Queued] = field(default_factory=list)
    groups: dict[str, deque[_Queued]] = field(default_factory=dict)

    def add(self, message: _Queued) -> None:
        if message.group in self.groups:
            self.groups[message.group].append(message)
            return
        if message.group is not None:
            self.groups[message.group] = deque()
        self.ready.append(message)

    def finish(self, message: _Queued) -> None:
        if message.group is None:
            return
        if behind := self.groups[message.group]:
            self.ready.append(behind.popleft())
        else:
            del self.groups[message.group]


@dataclass
class Flow:
    """What lasts from one `InMemoryOutbox.deliver` to the next, even if it raised an error.

    Attributes:
        on_poison: The policy of each FIFO destination.
        prefix: What the names of the consumers start with.
        places: The pipeline that last had each destination and position.
        unsent: The committed events that aren't delayed, in order, each with its number.
        timers: A heap of the delayed events, each with its due time and its number.
        dead_letters: The messages that were dead-lettered, with their codes, until a result reports them. Every result
            reports those that block their groups.
    """

    destinations: Sequence[str]
    on_poison: Mapping[str, str]
    prefix: str
    pipelines: list[Pipeline] = field(default_factory=list)
    places: dict[tuple[str, int], Pipeline] = field(default_factory=dict)
    unsent: deque[tuple[int, OutboxRow]] = field(default_factory=deque)
    timers: list[tuple[float, int, OutboxRow]] = field(default_factory=list)
    dead_letters: list[tuple[_Queued, str]] = field(default_factory=list)
    count: int = 0

    def add(self, rows: Iterable[OutboxRow]) -> None:
        for row in rows:
            self.count += 1
            if row.state == "SCHEDULED":
                heapq.heappush(self.timers, (row.due_at, self.count, row))
            else:
                self.unsent.append((self.count, row))

    def routes(self, handlers: Handlers) -> dict[str, list[Pipeline]]:
        """Return each destination's pipelines. A handler has one pipeline, however many destinations lead to it.

        A handler that's new takes over the pipeline of the one that it replaces, as in a deployment. A test may create
        its lambdas and partials again for each call.
        """
        listed = _listed(handlers, self.destinations)
        passed = list(itertools.chain.from_iterable(listed.values()))
        routes: dict[str, list[Pipeline]] = {destination: [] for destination in listed}
        for destination, subscribers in listed.items():
            for position, handler in enumerate(subscribers):
                pipeline = self._pipeline_of(handler, self.places.get((destination, position)), passed)
                self.places[destination, position] = pipeline
                routes[destination].append(pipeline)
        return routes

    def _pipeline_of(self, handler: Handler, former: Pipeline | None, passed: Sequence[Handler]) -> Pipeline:
        for pipeline in self.pipelines:
            if _is_same(pipeline.handler, handler):
                return pipeline
        if former is not None and not any(_is_same(former.handler, other) for other in passed):
            former.handler = handler
            return former
        self.pipelines.append(Pipeline(f"{self.prefix}-{len(self.pipelines) + 1}", handler))
        return self.pipelines[-1]

    def take_dead_letters(self) -> dict[str, str]:
        """Return the error codes by event ID. An ID that's taken gets its tenant, or its place, as a prefix."""
        codes: dict[str, str] = {}
        first_tenants: dict[str, str] = {}
        for message, code in self.dead_letters:
            name = message.row.message_id
            if first_tenants.setdefault(name, message.row.tenant_id) != message.row.tenant_id:
                name = f"{message.row.tenant_id}#{name}"
            codes[f"{message.place}#{name}" if name in codes else name] = code
        self.dead_letters = [(message, code) for message, code in self.dead_letters if self.blocks(message)]
        return codes

    def blocks(self, message: _Queued) -> bool:
        return self.on_poison.get(message.row.destination) == "block"


@dataclass(kw_only=True)
class FlowRun:
    """One call of `InMemoryOutbox.deliver`.

    Attributes:
        new_rows: Returns the events that were committed since it was last called.
    """

    flow: Flow
    routes: Mapping[str, Sequence[Pipeline]]
    consumers: Mapping[Pipeline, Consumer]
    world: Simulation
    new_rows: Callable[[], Iterable[OutboxRow]]
    crashes: int
    fifo: bool
    max_events: int
    _staged_before: int = 0
    _sent_types: Counter[str] = field(default_factory=Counter)
    _dead_codes: dict[str, str] = field(default_factory=dict)
    _has_news: bool = True
    _backoff: int = 0

    def settle(self) -> None:
        """Deliver events until nothing is due."""
        self.flow.add(self.new_rows())
        self._staged_before = self.flow.count
        self._send()
        while self._take_turns() or self._wake() or self._retry() or self._release_timer():
            self.flow.add(self.new_rows())
            self._send()

    # --- The relay ----------------------------------------------------------------------------------------------------

    def _send(self) -> None:
        """Copy the unsent events to their pipelines' queues. An event that causes an error stays unsent."""
        unsent = self.flow.unsent
        while unsent:
            number, row = unsent[0]
            if row.destination not in self.routes:
                raise InvalidSetting(
                    f"handlers: none for the destination {row.destination!r}, where a {row.event_type} is due. Fix: "
                    f'call deliver() again with its handler, or with "{row.destination}": [] to drop its events'
                )
            if number > self._staged_before:
                self._count(row)
            for position, pipeline in enumerate(self.routes[row.destination]):
                group = row.group_id if self.fifo or row.ordered else None
                pipeline.add(_Queued(row, f"{row.destination}[{position}]", group, self.world.clock.now()))
            unsent.popleft()

    def _count(self, row: OutboxRow) -> None:
        self._sent_types[row.event_type] += 1
        if self._sent_types.total() > self.max_events:
            ((most_common, _),) = self._sent_types.most_common(1)
            raise InvalidSetting(
                f"max_events = {self.max_events:,}: the handlers have staged more events than that, most often "
                f"{most_common}, so the flow may never end. Fix: end the loop, or pass a higher max_events"
            )

    def _release_timer(self) -> bool:
        """Release the earliest timer if it's due by the test's clock, along with any others for the same time."""
        timers = self.flow.timers
        if not timers or (due_at := timers[0][0]) > time.time():
            return False
        while timers and timers[0][0] == due_at:
            self.flow.unsent.append(heapq.heappop(timers)[1:])
        return True

    # --- The queues ---------------------------------------------------------------------------------------------------

    def _take_turns(self) -> bool:
        """Deliver one batch to each pipeline that has messages."""
        busy = [pipeline for pipeline in self.flow.pipelines if pipeline.ready]
        for pipeline in busy:
            self._deliver(pipeline, list(itertools.islice(pipeline.ready, self.world.batch_size)))
        return bool(busy)

    def _wake(self) -> bool:
        if not self._has_news:
            return False
        self._has_news = False
        for pipeline in self.flow.pipelines:
            for message in pipeline.waiting:
                message.sent_at = self.world.clock.now()  # the limits on waiting don't apply
            pipeline.ready.extend(pipeline.waiting)
            pipeline.waiting.clear()
        return True

    def _retry(self) -> bool:
        failing = [pipeline for pipeline in self.flow.pipelines if pipeline.failed]
        self.world.clock.advance(self._backoff)
        self._backoff = 0
        for pipeline in failing:
            pipeline.ready.extend(pipeline.failed)
            pipeline.failed.clear()
        return bool(failing)

    def _deliver(self, pipeline: Pipeline, batch: Sequence[_Queued]) -> None:
        """Deliver the first messages of a queue. They stay there if this crashes, or raises an error."""
        self.world.crashes = int(any(message.crashes < self.crashes for message in batch))
        deliveries = [message.delivery for message in batch]
        outcomes = None
        with suppress(Crash):
            outcomes = self.consumers[pipeline].handle(deliveries, remaining_seconds=LAMBDA_MAX_SECONDS)
        self._dead_codes |= self.world.take_dead_letters()  # even a batch that crashed may have sent some
        if outcomes is None:
            self.world.clock.advance(_CRASH_SECONDS)
            for message in batch:
                message.receives += 1
                message.crashes += 1
            return
        for message, outcome in zip(batch, outcomes, strict=True):
            pipeline.ready.popleft()
            self._settle(pipeline, message, outcome)

    def _settle(self, pipeline: Pipeline, message: _Queued, outcome: Outcome) -> None:
        code = self.world.last_code(message.sqs_message_id)
        if outcome.acknowledged:
            self._finish(pipeline, message, self._dead_codes.pop(message.sqs_message_id, None))
        elif outcome == DEFERRED_BRIEFLY:  # a load was interrupted
            pipeline.ready.append(message)
        elif outcome.name == Metric.RETRIED and code == WAITING:
            pipeline.waiting.append(message)
        elif message.receives + 1 >= self.world.limits.receives:  # SQS would move it
            self._finish(pipeline, message, code or ErrorCode.UNAVAILABLE)
        else:
            message.receives += 1
            self._backoff = max(self._backoff, outcome.hide_seconds or 0)
            pipeline.failed.append(message)

    def _finish(self, pipeline: Pipeline, message: _Queued, dead_code: str | None) -> None:
        self._has_news = True
        if dead_code is None or not self.flow.blocks(message):
            pipeline.finish(message)
        if dead_code is not None:
            self.flow.dead_letters.append((message, dead_code))


def poison_policies(fifo: object, destinations: Sequence[str]) -> dict[str, str]:
    """Check the ``fifo`` argument of `InMemoryOutbox`, and return the policy of each destination in it."""
    if isinstance(fifo, Mapping | None):
        policies = {id_text(name): policy for name, policy in (fifo or {}).items()}
        if all(name in destinations and policy in {"block", "dead-letter"} for name, policy in policies.items()):
            return policies
    raise InvalidSetting(
        f'fifo = {fifo!r}: must map some of the destinations {", ".join(destinations)} to "block" or "dead-letter". '
        f'Fix: pass fifo={{"{destinations[0]}": "block"}}, with the on_poison of that pipeline'
    )


def _listed(handlers: Handlers, destinations: Sequence[str]) -> dict[str, list[Handler]]:
    """Check the argument of `InMemoryOutbox.deliver`, and return a list of handlers for each destination in it."""
    if not isinstance(handlers, Mapping):
        raise InvalidSetting(f'handlers: must be a dict. Fix: call deliver({{"{destinations[0]}": handle}})')
    listed = {}
    for key, value in handlers.items():
        destination = id_text(key)
        if destination not in destinations:
            raise InvalidSetting(
                f"handlers: {destination!r} is not a destination of this outbox, which has {', '.join(destinations)}. "
                "Fix: use one of those, or pass the name to InMemoryOutbox"
            )
        subscribers = list(value) if isinstance(value, Sequence) else [value]
        if not all(map(callable, subscribers)):
            raise InvalidSetting(
                f"handlers: the value for {destination!r} is not a handler. Fix: pass the function or the router "
                "itself, or a list of them for a topic"
            )
        if any(itertools.starmap(_is_same, itertools.combinations(subscribers, 2))):
            raise InvalidSetting(
                f"handlers: {destination!r} has the same handler twice. Fix: if two pipelines share it, wrap it for "
                "each of them, as in [partial(handle), partial(handle)]"
            )
        listed[destination] = subscribers
    return listed


def _is_same(one: Handler, other: Handler) -> bool:
    """Compare handlers by identity. A method is a new object each time that it's looked up."""
    return one is other or (isinstance(one, MethodType | BuiltinMethodType) and one == other)
