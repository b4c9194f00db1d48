"""Reads the state of an event from an inbox, and waits for its outcome."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from itertools import count
from typing import TYPE_CHECKING, Final

from claim_check import tables
from claim_check._former import former_arguments
from claim_check.consume.inbox.rows import replaced_key
from claim_check.errors import ErrorCode, InvalidSetting, Unavailable
from claim_check.messages.event import Id, shown
from claim_check.retry import Backoff
from claim_check.runtime import Deadline, Runtime
from claim_check.states.event_state import EventState, state_of
from claim_check.states.query import Query, query_for
from claim_check.states.settings import StateSettings

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxRow
    from claim_check.outbox.staging import Staged
    from claim_check.publish.sender import Published

_POLLING: Final = Backoff(base=0.1, cap=2)
_NOT_SEEN: Final = EventState(status="not-seen")


class EventStates:
    """Reads what one consumer has done with events. Safe to share between threads."""

    def __init__(
        self, read_row: Callable[[str], InboxRow | None], *, consumer: str, runtime: Runtime = Runtime()
    ) -> None:
        """Use `InboxStore.state_row` of the consumer's inbox."""
        self._read_row = read_row
        self._consumer = consumer
        self._runtime = runtime

    @staticmethod
    def from_environment(variables: Mapping[str, str] = os.environ) -> EventStates:
        """The states of a pipeline, with the settings of ``pipeline.state_environment()``.

        Args:
            variables: These settings. By default the environment variables of this process.

        Raises:
            InvalidSetting: A variable is missing or malformed.
        """
        from claim_check.aws import wiring  # noqa: PLC0415 - states can be read without boto3

        try:
            settings = StateSettings.from_environment(variables)
        except InvalidSetting as error:
            raise InvalidSetting(f"{error}. Fix: set the variables of pipeline.state_environment()") from None
        return EventStates(wiring.inbox_table(settings.table).state_row, consumer=settings.consumer)

    @staticmethod
    @former_arguments
    def from_stack(name: str, *, pipeline: str | None = None) -> EventStates:
        """The states of a pipeline of a deployed stack, with the credentials and the Region of this process.

        It is meant for scripts: a service needs no access to CloudFormation if you set its variables.

        Args:
            name: Name of the stack.
            pipeline: Which pipeline, if the stack has several: its ``consumer_name``, by default its construct id, or
                its name in ``claim-check status``.

        Raises:
            InvalidSetting: There is no such stack or pipeline, or the stack was deployed with an earlier version.
        """
        from claim_check.aws import stacks  # noqa: PLC0415 - states can be read without boto3

        return EventStates.from_environment(stacks.state_variables(name, pipeline))

    def get(
        self,
        event: Published | Staged | Id,
        *,
        tenant_id: Id | None = None,
        sqs_message_id: str | None = None,
        wait_seconds: float = 0,
    ) -> EventState:
        """The state of an event. Reads are strongly consistent.

        Args:
            event: The result of publishing or staging it, or its id. If it has an idempotency key, pass that in place
                of the id.
            tenant_id: Its tenant; required unless you pass the result of publishing it.
            sqs_message_id: With an id, SQS's id of the message. Without it, a message that the consumer has refused,
                such as one of an unknown event type, stays ``not-seen``.
            wait_seconds: How long to wait until it is done, also through outages of the inbox. When the time is up, the
                last known state is returned. By default the inbox is read once.

        Raises:
            InvalidEvent: An id is missing or malformed.
            InvalidSetting: ``wait_seconds`` is not a number of at least 0.
            ReadRefused: The table does not exist, or a permission is missing.
            Unavailable: The inbox did not answer once in all that time.
            UnsupportedVersion: A later version has recorded a state that this one does not know.
        """
        query = query_for(event, tenant_id=tenant_id, sqs_message_id=sqs_message_id)
        deadline = Deadline(self._runtime, _checked_seconds(wait_seconds))
        polls = count(1)
        state = None
        while True:
            is_last = deadline.remaining() <= 0
            try:
                state = self._read(query)
            except Unavailable:
                if is_last and state is None:
                    raise
            if state is not None and (state.done or is_last):
                return state
            pause = _POLLING.pause(next(polls), self._runtime.random())
            self._runtime.sleep(min(pause, deadline.remaining()))

    def _read(self, query: Query) -> EventState:
        """The state of the event's own row, unless that is about another message."""
        row = self._first_row(
            tables.inbox_key(consumer=self._consumer, tenant_id=query.tenant_id, idempotency_key=key)
            for key in query.idempotency_keys
        )
        if row is None:
            return self._refusal(query) or _NOT_SEEN
        state = state_of(row, self._runtime.now())
        if query.fingerprint is None:
            refusal = self._refusal(query)
            if refusal is None:
                return state
            # A redrive leaves the record of the refusal behind, and then changes the row of the event.
            is_refused = refusal.code == ErrorCode.CONFLICT or _is_later(refusal, state)
            return refusal if is_refused else state
        is_other_content = query.fingerprint != row.event_fingerprint
        if is_other_content and self._read_row(replaced_key(row.key, query.fingerprint)) is None:
            # The gate will refuse it. Behind a topic its SQS id is not known, so that its refusal cannot be awaited.
            return self._refusal(query) or EventState(status="dead-lettered", code=ErrorCode.CONFLICT)
        is_earlier_message = row.sqs_message_id != query.sqs_message_id and row.updated_at < query.published_at
        if state.status == "dead-lettered" and is_earlier_message:  # the new message will start the row again
            return self._refusal(query) or _NOT_SEEN
        return state

    def _refusal(self, query: Query) -> EventState | None:
        """The state of a message that was dead-lettered without taking the row of its event."""
        if query.sqs_message_id is None:
            return None
        row = self._first_row(tables.dead_letter_keys(query.sqs_message_id))
        if row is None or row.consumer != self._consumer:
            return None
        return state_of(row, self._runtime.now())

    def _first_row(self, keys: Iterable[str]) -> InboxRow | None:
        return next(filter(None, map(self._read_row, keys)), None)


def _is_later(state: EventState, other: EventState) -> bool:
    return state.updated_at is not None and other.updated_at is not None and state.updated_at > other.updated_at


def _checked_seconds(seconds: object) -> float:
    if isinstance(seconds, int | float) and not isinstance(seconds, bool) and seconds >= 0:
        return seconds
    raise InvalidSetting(f"wait_seconds = {shown(seconds)}: must be a number of at least 0. Fix: pass seconds, as 30")
