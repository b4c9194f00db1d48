"""Publishes a batch of events.

A generator is read in *windows*. A list is one window, unless its streams read from one source. The events of each are
split into *rounds*, which preserve the order within FIFO message groups. Each round is prepared and sent in *waves* of
up to `WAVE` events.
"""

import sys
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched
from typing import Final

from claim_check.errors import ClaimCheckError, InvalidEvent, Overtaken, PublishError
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Inline, SentInline
from claim_check.payloads.handover import failure_of
from claim_check.payloads.read_order import has_chained_streams, read_steps
from claim_check.payloads.sections import Section
from claim_check.payloads.source import PayloadSource, Readable, Step
from claim_check.payloads.watched_files import WatchedFile
from claim_check.publish import batching, windows
from claim_check.publish.kept_ids import keep_id
from claim_check.publish.parallel import ParallelCalls
from claim_check.publish.preparation import Draft, Preparation, Prepared
from claim_check.publish.reused_files import require_own_content
from claim_check.publish.sender import IdOrError, Published, Sender, Unpublished
from claim_check.spec.limits import KIB

WAVE: Final = 100
"""How many events are prepared together. This limits the number of orphaned objects that a crash can leave."""

WAVES_AHEAD: Final = 2
"""How many waves can be in flight while the next one is prepared."""

_KEPT_BODY_LENGTH: Final = KIB
"""The longest payload that a generator's result keeps. That's about the size of the result itself."""

type OnBatchProgress = Callable[[int, Step, int, int], object]
"""A `claim_check.payloads.source.OnProgress` callback with the event's index as an extra first argument."""

type _Entry = tuple[Draft, Readable | ClaimCheckError]
"""A draft and its payload. A generator's is a *snapshot* from the time of the ``yield``, or the error of taking it."""


@dataclass(frozen=True, slots=True)
class _Wave:
    """A wave in flight: the events that couldn't be prepared, and a function that waits for the others' answers."""

    refused: list[tuple[Draft, ClaimCheckError]]
    answers: Callable[[], list[list[tuple[Prepared, IdOrError]]]]


class Batch:
    """The state of one call to `claim_check.Producer.publish_batch`."""

    def __init__(
        self, preparation: Preparation, sender: Sender, *, limits: batching.Limits, threads: ParallelCalls
    ) -> None:
        self._preparation = preparation
        self._sender = sender
        self._limits = limits
        self._threads = threads
        self._fifo = preparation.fifo
        self._results: dict[int, Published | Unpublished] = {}
        self._stopped_groups: set[str | None] = set()
        self._keeps_bodies = True
        self._callers_error = sys.exception()

    def publish(
        self, events: Iterable[Event], trace_header: str | None, on_progress: OnBatchProgress | None
    ) -> list[Published | Unpublished]:
        if isinstance(events, list | tuple):  # none of the caller's code runs between its events
            if has_chained_streams([event.payload for event in events]):
                self._publish_in_windows(events, trace_header, on_progress)
            else:
                self._publish_window([(event, event.payload) for event in events], trace_header, on_progress)
            self._keep_ids_if_failed(events)
        else:
            self._keeps_bodies = False
            self._publish_in_windows(events, trace_header, on_progress)
        return [self._results[index] for index in range(len(self._results))]

    def _publish_in_windows(
        self, events: Iterable[Event], trace_header: str | None, on_progress: OnBatchProgress | None
    ) -> None:
        """Capture each event's payload before the next one's, even if the event is going to fail."""
        remaining = map(self._checked, events)
        with ExitStack() as cleanup:
            while window := self._next_window(remaining, cleanup):
                self._publish_window(window, trace_header, on_progress)
                cleanup.close()

    def _keep_ids_if_failed(self, events: Sequence[Event]) -> None:
        """If the call is going to raise, let its published events keep their IDs too, for a retry of the whole list."""
        published = {index: result for index, result in self._results.items() if isinstance(result, Published)}
        if len(published) < len(events):
            for index, result in published.items():
                keep_id(events[index], self._preparation.queue_url, result.message_id)

    def _checked(self, event: Event) -> Event:
        self._preparation.warn_of_changed_file(event)
        return event

    def _next_window(self, events: Iterator[Event], cleanup: ExitStack) -> windows.Window:
        try:
            return windows.next_window(events, cleanup, max_bytes=self._preparation.max_payload_bytes)
        except Exception as error:
            published = sum(isinstance(result, Published) for result in self._results.values())
            error.add_note(
                f"publish_batch had published {published} events when their iterator raised this. Publishing them "
                "again with the same IDs is safe."
            )
            raise

    def _publish_window(
        self, window: windows.Window, trace_header: str | None, on_progress: OnBatchProgress | None
    ) -> None:
        entries: dict[int, _Entry] = {}
        for index, (event, payload) in enumerate(window, start=len(self._results)):
            try:
                progress = on_progress and partial(on_progress, index)
                entries[index] = self._preparation.draft(event, trace_header, progress, index=index), payload
            except ClaimCheckError as error:
                self._record_failure(index, event, event.message_id, error)
        items = [batching.Item(draft.index, 0, draft.group_id if self._fifo else None) for draft, _ in entries.values()]
        for round_items in batching.rounds(items):
            self._publish_round([entries[item.index] for item in round_items])

    def _publish_round(self, entries: Sequence[_Entry]) -> None:
        """Publish at most one event from each FIFO message group. Each wave is sent while the next is prepared."""
        free = []
        for draft, payload in entries:
            if self._fifo and draft.group_id in self._stopped_groups:
                self._fail(draft, _overtaken(draft))
            else:
                free.append((draft, payload))
        waves = list(batched(free, WAVE))
        sending: deque[_Wave] = deque()
        for number, wave in enumerate(waves, 1):
            sending.append(self._send_wave(wave, last=number == len(waves)))
            if len(sending) > WAVES_AHEAD:
                self._settle(sending.popleft())
        for sent in sending:
            self._settle(sent)

    def _send_wave(self, entries: Sequence[_Entry], *, last: bool) -> _Wave:
        outcomes = [(draft, outcome) for (draft, _), outcome in zip(entries, self._prepare_all(entries), strict=True)]
        refused = [(draft, outcome) for draft, outcome in outcomes if not isinstance(outcome, Prepared)]
        prepared = [outcome for _, outcome in outcomes if isinstance(outcome, Prepared)]
        return _Wave(refused, self._threads.start(self._sender.send, self._calls(prepared), wait=last))

    def _prepare_all(self, entries: Sequence[_Entry]) -> list[Prepared | ClaimCheckError]:
        """Return each entry's message or error, in order. Small inline ones aren't worth handing to a thread."""
        small = [self._preparation.prepare_small(draft, payload) for draft, payload in entries]
        left = [entry for entry, prepared in zip(entries, small, strict=True) if prepared is None]
        outcomes: dict[int, Prepared | ClaimCheckError] = {}
        for step in read_steps([payload for _, payload in left]):
            results = self._threads.map(partial(self._prepare, turn=step.turn), [left[index] for index in step.indexes])
            outcomes.update(zip(step.indexes, results, strict=True))
        others = (outcomes[index] for index in range(len(left)))
        return [prepared or next(others) for prepared in small]

    def _prepare(self, entry: _Entry, turn: Hashable) -> Prepared | ClaimCheckError:
        draft, payload = entry
        if isinstance(payload, ClaimCheckError):
            return payload
        try:
            if payload is draft.event.payload:  # a snapshot was checked when it was taken
                require_own_content(draft.event)
            with self._preparation.open_payload(draft, payload, turn) as source:
                if not _is_intact_snapshot(payload, source):
                    self._preparation.warn_of_changed_file(draft.event)
                return self._preparation.prepare_inline(draft, source) or self._preparation.prepare_claim(draft, source)
        except Exception as error:  # noqa: BLE001 - one event's failure must not stop the others
            return failure_of(error)

    def _settle(self, wave: _Wave) -> None:
        failed = wave.refused
        for call in wave.answers():
            for prepared, answer in call:
                if isinstance(answer, str):
                    result = self._sender.record_success(prepared, answer)
                    self._results[prepared.draft.index] = result if self._keeps_bodies else _without_long_body(result)
                else:
                    failed.append((prepared.draft, answer))
        for draft, error in failed:
            self._fail(draft, error)

    def _fail(self, draft: Draft, error: ClaimCheckError) -> None:
        self._record_failure(draft.index, draft.event, draft.message_id, error)
        keep_id(draft.event, self._preparation.queue_url, draft.message_id)
        self._stopped_groups.add(draft.group_id)

    def _record_failure(self, index: int, event: Event, message_id: str | None, error: ClaimCheckError) -> None:
        """Record that an event failed, without the traceback, whose frames would keep many payloads in memory."""
        self._results[index] = self._sender.record_failure(event, message_id, error)
        chain: list[BaseException] = [error]
        for failure in chain:
            failure.__traceback__ = None
            for cause in (failure.__cause__, failure.__context__):
                if cause is not None and cause is not self._callers_error and cause not in chain:
                    chain.append(cause)

    def _calls(self, prepared: Sequence[Prepared]) -> list[list[Prepared]]:
        """Pack messages into requests, in order."""
        items = [batching.Item(index, self._preparation.size(message)) for index, message in enumerate(prepared)]
        return [[prepared[item.index] for item in call] for call in batching.pack(items, self._limits)]


def batch_error(results: Sequence[Published | Unpublished]) -> PublishError:
    """Build the error for a batch in which some events failed. Its cause is the first event's error."""
    failures = [(index, result.error) for index, result in enumerate(results) if isinstance(result, Unpublished)]
    index, first = failures[0]
    reason = f"its {first.field} is invalid" if isinstance(first, InvalidEvent) else first  # it quotes event values
    error = PublishError(
        f"{len(failures)} of {len(results)} events were not published. This error's results show which ones, so "
        f"that you can retry only those. The first is at index {index}: {reason}"
    )
    error.results = results
    error.__cause__ = first
    return error


def _is_intact_snapshot(payload: Readable, source: PayloadSource) -> bool:
    """Return whether the payload is a generator's snapshot, and ``source`` still has the content that it had then."""
    if isinstance(payload, WatchedFile):  # a path, with the size and hash that its file had
        return source.content_length == payload.length  # opening the source has verified these bytes
    return isinstance(payload, Section)  # a fixed range of an open file


def _without_long_body(result: Published) -> Published:
    payload = result.payload
    if not isinstance(payload, Inline) or len(payload.body) <= _KEPT_BODY_LENGTH:
        return result
    sent = SentInline(  # type: ignore[call-arg]  # mypy still expects the removed field
        content_type=payload.content_type, content_length=payload.content_length, sha256=payload.sha256
    )
    return replace(result, payload=sent, envelope=result.envelope and replace(result.envelope, payload=sent))


def _overtaken(draft: Draft) -> Overtaken:
    return Overtaken(
        f"not sent: an earlier event of group {draft.event.group_id} in this batch was not published. "
        "Fix: publish both again, in order"
    )
