"""Implements ``claim-check send --wait``: finds the consumer of the files, and waits for their outcomes."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

from claim_check import inbox_stores
from claim_check.errors import ErrorCode, ReadRefused, Unavailable
from claim_check.inbox import InboxStore, Status
from claim_check.inbox.rows import PAUSED, RERUN
from claim_check.messages.event import Event
from claim_check.publish.sender import Published
from claim_check.runtime import Deadline, Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check.spec import tables
from claim_check.spec.backoff import Backoff
from claim_check.spec.state_settings import StateSettings
from claim_check.states.event_state import EventState
from claim_check.states.query import query_for
from claim_check.states.reader import EventStates
from claim_check_ops.discovery.catalog import Catalog, Target, only
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.discovery.inventory import DeployedFunction, DeploymentNotFound, Inventory, NoDeployment
from claim_check_ops.discovery.start_check import CannotStart, StartCheck, as_invoked
from claim_check_ops.operations.events.attempts import Baseline
from claim_check_ops.operations.status.causes import recorded_error
from claim_check_ops.shell.text import counted

_QUEUE_URL = ProducerSettings.variable("queue_url")
_POLL_SECONDS = 0.25
_OUTCOME_POLLING = Backoff(base=0.1, cap=2)


@dataclass(frozen=True, slots=True)
class Awaited:
    """The consumer that ``--wait`` waits for.

    Attributes:
        states: Reads the state of each of the consumer's events.
        start: Checks that the consumer's Lambda function can start.
        name: The consumer's name in the inbox.
        inbox: The consumer's inbox, for the error details that ``states`` leaves out.
        before: The first event's state before it was sent. Only a file that's sent alone can repeat an earlier event.
        service: The name that selects the consumer in a suggested command, if it has one.
        is_subscriber: Whether the events reach the consumer through a topic or event bus.
    """

    states: EventStates
    start: StartCheck
    name: str
    inbox: InboxStore
    before: EventState
    service: str | None
    is_subscriber: bool


def awaited_behind(
    catalog: Catalog, destination: str, target: Target, *, first: Event, by_pipeline: bool, choices: Sequence[str]
) -> Awaited:
    """Find the consumer that receives the events published to a queue, topic, or event bus."""
    variables = catalog.environment
    is_own_destination = variables.get(_QUEUE_URL, destination) == destination
    own_consumer = variables.get(StateSettings.variable("consumer"))
    if own_consumer and by_pipeline and target.function is None and _QUEUE_URL not in variables:
        readers = Consumer.among(one for one in catalog.inventory.functions if one.queue_url == destination)
        names = {reader.short_name for reader in readers}
        is_own_destination = not names or own_consumer in names  # the variables may describe another pipeline
    service = None
    if not (target.function is None and is_own_destination and own_consumer and target.name in {None, own_consumer}):
        settings = _consumer_behind(catalog, destination, target, choices).settings
        variables = StateSettings.to_environment(consumer=settings.consumer, table=settings.inbox_table)
        service = settings.service
    found = StateSettings.from_environment(variables)
    inbox = inbox_stores.inbox_table(found.table)
    states = EventStates(inbox.state_row, consumer=found.consumer)
    start = StartCheck(partial(_function_of, found, destination, target.function))
    before = states.get(str(first.idempotency_key or first.message_id), tenant_id=first.tenant_id)
    return Awaited(states, start, found.consumer, inbox, before, service, is_subscriber=destination.startswith("arn:"))


def _function_of(states: StateSettings, destination: str, named: str | None) -> DeployedFunction | None:
    """Return the Lambda function that writes these event states, or None if the consumer is a worker."""
    queue_url = None if destination.startswith("arn:") else destination
    wanted = ConsumerSettings.to_environment(consumer=states.consumer, inbox_table=states.table, queue_url=queue_url)
    inventory = Inventory()  # this runs during the wait, when the command's own inventory can be out of date
    for name in dict.fromkeys([named, None]):
        for candidate in inventory.named(name):
            if candidate.is_consumer and candidate.variables.items() >= wanted.items():
                return as_invoked(candidate)
    return None


def _consumer_behind(catalog: Catalog, destination: str, target: Target, choices: Sequence[str]) -> Consumer:
    is_topic = destination.startswith("arn:")
    if target.name is not None:
        named = catalog.one(Consumer, Target(name=target.name))
        if not is_topic and named.function.queue_url != destination:
            raise DeploymentNotFound(f"Consumer {target.name} does not read {destination}. Fix: omit --consumer")
        return named
    if target.function is not None:
        with suppress(NoDeployment):  # the function may be a producer
            named = catalog.one(Consumer, target)
            if is_topic or named.function.queue_url == destination:
                return named
    if is_topic:
        fix = "name one with --consumer" + (f", such as {' or '.join(choices)}" if choices else "")
        raise DeploymentNotFound(f"A topic or an event bus can have several consumers. Fix: {fix}")
    consumers = catalog.consumers_of(destination)
    if not consumers:
        raise NoDeployment(
            f"No Lambda function consumes {destination}, and no stack has a worker for it. Fix: set the variables of "
            "pipeline.state_environment(), or omit --wait"
        )
    return only(consumers)


def outcomes(
    awaited: Awaited, events: Iterable[Published], *, seconds: float, on_failed_attempt: Callable[[str], None]
) -> Iterator[EventState]:
    """Wait for each event in turn to be completed or dead-lettered, and yield its state.

    ``seconds`` limits the total wait. After that, the remaining events are yielded in their current state.
    ``on_failed_attempt`` receives a line about the first failed attempt of the event that is being awaited.

    Raises:
        CannotStart: The consumer's function can't start. This is raised after every state has been yielded.
    """
    deadline = Deadline(Runtime(), seconds)
    failure = None
    for event in events:
        if failure is None:
            try:
                _wait_until_seen(awaited, event, deadline)
            except CannotStart as error:
                failure = error
        yield awaited.states.get(event) if failure else _wait_until_done(awaited, event, deadline, on_failed_attempt)
    if failure is not None:
        raise failure


def _wait_until_seen(awaited: Awaited, event: Published, deadline: Deadline) -> None:
    while deadline.remaining() > 0 and not awaited.start.ended:
        with suppress(Unavailable):
            if awaited.states.get(event).status != "not-seen":
                return
        awaited.start.poll()
        time.sleep(min(_POLL_SECONDS, deadline.remaining()))


def _wait_until_done(
    awaited: Awaited, event: Published, deadline: Deadline, report: Callable[[str], None]
) -> EventState:
    """Poll through any inbox outage, and return the event's last known state."""
    runtime = Runtime()
    polls = count(1)
    is_reported = False
    state = None
    while True:
        is_last = deadline.remaining() <= 0
        try:
            state = awaited.states.get(event)
            if not (is_reported or is_last) and (error := _failed_attempt(awaited, event, state)):
                report(f"{event.message_id}  attempt failed, still waiting: {error}")
                is_reported = True
        except Unavailable:
            if is_last and state is None:
                raise
        if state is not None and (state.done or is_last):
            return state
        runtime.sleep(min(_OUTCOME_POLLING.pause(next(polls), runtime.random()), deadline.remaining()))


def _failed_attempt(awaited: Awaited, event: Published, state: EventState) -> str | None:
    """Return the error of an unfinished event's last failed attempt, or None if none has failed since the send."""
    awaits_retry = state.status == "retrying" and state.code not in {PAUSED, RERUN} and state != awaited.before
    baseline = Baseline(attempts=_ended_attempts(awaited.before), items=awaited.before.items)
    has_failed = awaits_retry and baseline.is_new_failure(state.code, attempts=state.attempts, items=state.items)
    is_in_retry = state.status == "processing" and _ended_attempts(state) > baseline.attempts
    if not (has_failed or is_in_retry):
        return None
    tenant_id = query_for(event, tenant_id=None, sqs_message_id=None).tenant_id
    key = tables.inbox_key(consumer=awaited.name, tenant_id=tenant_id, idempotency_key=event.idempotency_key)
    try:
        row = awaited.inbox.rows([key]).get(key)
    except ReadRefused:
        return f"{state.code or 'unknown error'} (for details, this command needs permission to read whole inbox rows)"
    if row is None or row.is_completed or row.last_outcome in {Status.PAUSED, Status.REOPENED}:
        return state.code
    return recorded_error(row) if row.last_error else ErrorCode.HANDLER_CRASHED


def _ended_attempts(state: EventState) -> int:
    if state.status == "retrying":
        return state.attempts
    return state.attempts - 1 if state.status == "processing" else 0


def state_text(state: EventState) -> str:
    text = f"{state.status} ({state.code})" if state.code else state.status
    return f"{text}, {counted(state.items, 'item')} committed" if state.items else text


def state_document(state: EventState | None) -> dict[str, Any] | None:
    if state is None:
        return None
    return {
        "status": state.status,
        "code": state.code,
        "attempts": state.attempts,
        "committedItems": state.items or None,
    }
