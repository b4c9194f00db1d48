"""Redrives dead-lettered messages: first one as a test (the canary), and then the rest at a limited rate.

A message is deleted only after SQS has confirmed its copy. So whenever the process dies, the message is still in the
dead-letter queue, or its copy is in the destination queue, or both. The next redrive may send it again, and the inbox
ignores the second copy.

SQS's ``StartMessageMoveTask`` isn't used, because a move task can't select messages, check their payloads, limit bytes
per second, or find the source queue of a copy that the consumer sent.
"""

from collections import Counter
from collections.abc import Callable, Container, Generator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import Final

from claim_check.errors import ClaimCheckError, ErrorCode, LostLease
from claim_check.inbox import Guard
from claim_check.messages.delivery import OutgoingMessage, is_fifo
from claim_check.publish.batching import Item
from claim_check.publish.sending import send_all
from claim_check.runtime import Retry
from claim_check.spec.tables import dead_letter_key, is_database_url
from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE
from claim_check_ops.operations.defaults import DEFAULT_CANARY_MINUTES, DEFAULT_MAX_FAILURES, DEFAULT_SETTLE_SECONDS
from claim_check_ops.operations.dlq.announcement import Stopped
from claim_check_ops.operations.dlq.inbox_copies import save_skipped_message
from claim_check_ops.operations.dlq.order import Gaps, how_to_keep_order
from claim_check_ops.operations.dlq.pace import Limit, Pace, calls
from claim_check_ops.operations.dlq.planner import Planned, RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.report import Accounts, Moved, Report
from claim_check_ops.operations.dlq.sources import Source
from claim_check_ops.operations.dlq.wording import Why
from claim_check_ops.operations.events.attempts import Baseline
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.notes import Note
from claim_check_ops.shell.aws import Queue
from claim_check_ops.shell.text import counted

WINDOW: Final = 100
"""The number of messages to read and plan in one batch."""

_CHECK_SECONDS: Final = 2.0
SEND_RETRY: Final = Retry(attempts=4, base=0.5, cap=2.0)

type OnProgress = Callable[[str, int, int], object]
"""Called with the current step, even while it waits, and the messages and payload bytes sent since the last call."""


class _Finished(Exception):
    """Raised once the requested number of messages has been sent, or all expected messages are handled."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RedriveOptions:
    """The options of a redrive.

    Attributes:
        expected_ids: The SQS message IDs of the selected messages, if they're known. The redrive ends once it has
            handled them all, and reports those that it hasn't.
        canary_seconds: How long to wait for the consumer to complete the first redriven message (the canary) before
            sending the rest. None sends no canary.
        max_failures: The number of redriven messages that may fail again. One more failure stops the redrive.
        settle_seconds: How long to wait for the last outcomes. None means 30 seconds and, if there is a canary, the
            lease of any message that had crashed.
        if_canary_is_slow: What to advise if the canary needs more time. Not every caller has an option for that.
        must_match: Whether it's an error if there are messages, but none is selected.
    """

    selection: Selection
    limit: Limit
    max_messages: int | None = None
    expected_ids: frozenset[str] = frozenset()
    canary_seconds: float | None = DEFAULT_CANARY_MINUTES * 60.0
    max_failures: int = DEFAULT_MAX_FAILURES
    settle_seconds: float | None = None
    if_canary_is_slow: str = "wait until this event is completed before you continue. Each run tests one event first"
    must_match: bool = True


class Redrive:
    def __init__(
        self,
        dlq: DeadLetterQueue,
        planner: RedrivePlanner,
        options: RedriveOptions,
        *,
        run: str,
        began_at: float | None = None,
        on_progress: OnProgress = lambda *_: None,
        on_planned: Callable[[Sequence[Planned]], object] = lambda _: None,
        heartbeat: Callable[[Report], object] = lambda _: None,
    ) -> None:
        """Prepare a redrive with the ID ``run``.

        The redrive skips messages that are dead-lettered while it runs, unless they are selected by ID.
        ``heartbeat`` is called between steps, and may raise `Stopped`. The selection's ages count from ``began_at``,
        which defaults to now.
        """
        self._heartbeat = heartbeat
        self._dlq = dlq
        self._planner = planner
        self._options = options
        self._on_progress = on_progress
        self._on_planned = on_planned
        self._runtime = dlq.runtime
        self._pace = Pace(options.limit)
        self._report = Report(run=run, expected_ids=options.expected_ids)
        now = dlq.runtime.now() if began_at is None else began_at
        self._accounts = Accounts(dlq, self._report, options.selection, now=now)
        self._gaps: Gaps | None = Gaps(dlq, options.selection, now=now)
        self._settle_seconds = DEFAULT_SETTLE_SECONDS if options.settle_seconds is None else options.settle_seconds
        self._canary_due = options.canary_seconds is not None
        self._checked_at = dlq.runtime.monotonic()
        self._first_sent_at: float | None = None
        self._step = "starting"
        self._refused = 0
        self._source: Source
        self._waiting_groups: set[str] = set()  # spans the archive and the queue, which is read after it
        self._refused_groups: set[str | None] = set()  # groups with a copy that SQS rejected

    def run(self) -> Report:
        """Redrive the dead-letter queue and its archive, and release what stays. Errors are reported, not raised."""
        self._dlq.watch_fifo_archive(lambda: self._heartbeat(self._report))
        return self._run(self._dlq.sources(self._report.hidden))

    def run_from(self, source: Source) -> Report:
        """Like `run`, but read only ``source``. Never receive from ``dlq``, which may be the consumer's live queue."""
        self._gaps = None  # the operator has chosen the source's messages
        return self._run(nullcontext([source]))

    def _run(self, sources: AbstractContextManager[Sequence[Source]]) -> Report:
        report = self._report
        with ExitStack() as reading:
            try:
                with suppress(_Finished):
                    for source in reading.enter_context(sources):
                        self._drain(source)
                self._accounts.end_run()
                self._settle()
            except Stopped as stopped:
                report.stopped = str(stopped)
            except ClaimCheckError as error:
                report.stopped = f"{type(error).__name__}: {error}"
            except KeyboardInterrupt:
                report.stopped = "interrupted"
                report.interrupted = True
        return report

    # --- Reading ----------------------------------------------------------------------------------------------------

    def _drain(self, source: Source) -> None:
        self._source = source
        self._heartbeat(self._report)  # `dlq stop` must find the redrive before its first window has been read
        self._accounts.begin_source(source)
        with closing(self._dlq.ahead(source, self._windows(source))) as coming:
            for window in coming:
                self._keep()
                self._process(window)
        self._accounts.end_source()

    def _windows(self, source: Source) -> Generator[list[Planned]]:
        while deliveries := source.take(WINDOW):
            messages = self._dlq.inspector.read(deliveries, source=source.name)
            window = self._planner.plan(self._accounts.select(messages))
            if self._gaps:
                window = self._gaps.hold_back(messages, window)
            self._on_planned(window)
            yield window

    def _process(self, window: Sequence[Planned]) -> None:
        options = self._options
        report = self._report
        self._delete([step.message for step in window if self._accounts.is_handled(step.message)])
        new = [step for step in window if not self._accounts.is_handled(step.message)]
        self._discard([step for step in new if step.action == "done"])
        to_send = [step for step in new if step.action != "done" and self._can_be_sent(step)]
        if options.max_messages is not None:
            allowed = options.max_messages - len(report.moved)
            to_send, left_out = to_send[:allowed], to_send[allowed:]
            # If a send fails, the limit isn't reached and the run goes on. Later messages mustn't overtake these.
            self._waiting_groups.update(filter(None, (step.message.delivery.group_id for step in left_out)))
        if self._canary_due and to_send:
            canary = _most_frequent(to_send, ordered=self._source.ordered)
            to_send.remove(canary)
            self._send_canary(canary)
            self._show("sent")
        by_queue: dict[str, list[Planned]] = {}
        for step in to_send:
            by_queue.setdefault(_queue(step).url, []).append(step)
        for steps in by_queue.values():
            self._send_all(steps)
        self._check_copies()
        if len(report.moved) == options.max_messages or (report.expected_ids and not report.unhandled):
            raise _Finished

    def _discard(self, obsolete: Sequence[Planned]) -> None:
        messages = [step.message for step in obsolete if self._save_if_skipped(step)]
        self._delete(messages)
        self._accounts.note_obsolete(messages)

    def _save_if_skipped(self, step: Planned) -> bool:
        try:
            self._report.saved += save_skipped_message(self._dlq, step.message)
        except ClaimCheckError as error:
            self._stay(step.message, Note(Why.COPY_NOT_SAVED, code=step.code, error_type=type(error).__name__))
            return False
        return True

    def _can_be_sent(self, step: Planned) -> bool:
        if step.action != "send":
            self._stay(step.message, step.why, blocks_group=step.blocks_group)
            return False
        if self._must_wait(step.message, self._waiting_groups):
            return False
        plain = step.message.event_id == step.message.delivery.first_message_id  # its SQS ID is its only ID
        if plain and ATTRIBUTE_REDRIVE not in self._copy_of(step).attributes:
            self._stay(step.message, Note(Why.ID_WOULD_BE_LOST), blocks_group=True)
            return False
        if not self._keep_position(step):
            self._stay(step.message, Note(Why.ROW_JUST_EXPIRED), blocks_group=True)
            return False
        return True

    def _keep_position(self, step: Planned) -> bool:
        """Extend the row of a partial load if it could expire before the redelivery. Return False if it's gone.

        A PostgreSQL consumer deletes expired rows before its gate, so the load would restart from its first item.
        """
        row = step.message.row
        now = self._runtime.now()
        if row is None or not row.position.loops or row.ttl > now + _queue(step).retention_seconds:
            return True
        renewed = replace(row, ttl=int(now) + self._dlq.settings.inbox_ttl_seconds)
        guard = Guard.of(row, with_lease=True)
        try:
            refused = self._dlq.inbox.replace(renewed, guard=guard)
        except ClaimCheckError:  # a redrive needs no write access to the inbox, unless the row is about to be deleted
            if row.ttl <= now and is_database_url(self._dlq.settings.inbox_table):
                raise
            return True
        return refused is None or refused.row is not None

    def _must_wait(self, message: DeadLetteredMessage, groups: Container[str | None]) -> bool:
        if not self._source.ordered or message.delivery.group_id not in groups:
            return False
        self._stay(message, Note(Why.GROUP_WAITS))
        return True

    def _stay(self, message: DeadLetteredMessage, why: Note[Why], *, blocks_group: bool = False) -> None:
        self._accounts.note_stayed(message, why)
        if blocks_group and message.delivery.group_id is not None:
            self._waiting_groups.add(message.delivery.group_id)

    # --- Sending ----------------------------------------------------------------------------------------------------

    def _send_canary(self, step: Planned) -> None:
        """Redrive one message as a test, and wait until the consumer has completed it, on any attempt.

        Success is read from the event's inbox row. If the row's key is unknown, the redrive can detect only a
        rejection. In that case, the wait is limited to ``settle_seconds``, and a timeout isn't an error.
        """
        self._canary_due = False
        copies = self._send([step])
        if not copies:
            raise Stopped("the canary could not be sent")
        self._show("waiting for the first message to finish")
        copy = copies[0]
        name = f"the canary, {copy.message_id or copy.sqs_message_id} (its copy is {copy.copy_sqs_message_id}),"
        seconds = self._options.canary_seconds or 0.0
        if step.inbox_key is None:
            seconds = min(seconds, self._settle_seconds)
        deadline = self._runtime.monotonic() + seconds
        keeping_order = how_to_keep_order(step, self._dlq)
        advice = f". {keeping_order}" if keeping_order else ""
        self._report.canary_lost_place = keeping_order is not None  # the wait can also end with Ctrl-C or `dlq stop`
        failure = None
        while copy.is_pending:
            if copy.outcome == "failed":
                failure = copy.code
                self._show(f"the first message failed with {failure}, waiting for its retry")
            if self._runtime.monotonic() >= deadline:
                if step.inbox_key is None:
                    break
                raise Stopped(
                    f"{name} was not completed within {self._options.canary_seconds:.15g} s. "
                    f"{self._why_unfinished(copy, failure)}, or {self._options.if_canary_is_slow}{advice}"
                )
            self._wait(1.0)
            self._report.update(self._dlq.inbox, self._runtime.monotonic)
        self._report.canary_lost_place = False
        if copy.is_skipped_or_erased and copy.code:
            raise Stopped(f"{name} was {copy.code.lower()} by an operator, not processed")
        if copy.outcome == "failed":
            self._report.canary_lost_place = keeping_order is not None
            raise Stopped(f"{name} failed: {copy.code}. Fix the cause first{advice}")

    def _why_unfinished(self, canary: Moved, failure: str | None) -> str:
        if failure:
            return f"Its last attempt failed: {failure}. Fix the cause first"
        if canary.has_waited:
            return "Its handler has asked to wait. Fix: check what it's waiting for"
        in_fifo = " and that no earlier event blocks its group" if is_fifo(self._dlq.settings.queue_url) else ""
        return f"Fix: check that the consumer is running{in_fifo}"

    def _send_all(self, steps: Sequence[Planned]) -> None:
        """Send messages to one queue, in order, with at most one message of a FIFO group in each call."""
        fifo = _queue(steps[0]).fifo
        items = [
            Item(index, self._copy_of(step).size, step.message.delivery.group_id if fifo else None)
            for index, step in enumerate(steps)
        ]
        for call in calls(items, [step.message.payload_bytes for step in steps], self._options.limit):
            # `_waiting_groups` also has groups that are blocked by a later message, which mustn't hold these back.
            ready = [steps[index] for index in call if not self._must_wait(steps[index].message, self._refused_groups)]
            if ready:
                self._send(ready)
                self._check_copies()

    def _copy_of(self, step: Planned) -> OutgoingMessage:
        return self._source.copy_of(step.message, _queue(step), run=self._report.run, now=self._runtime.now())

    def _prepare(self, step: Planned) -> bool:
        try:
            self._source.prepare(step.message)
        except LostLease:
            self._stay(step.message, Note(Why.IN_PROGRESS))
            return False
        return True

    def _send(self, steps: Sequence[Planned]) -> list[Moved]:
        """Send one batch as soon as the rate allows, and delete each message whose copy SQS confirms."""
        self._wait_for_pace(steps)  # first, because an event can be erased during the wait
        steps = [step for step in steps if self._prepare(step)]
        if not steps:
            return []
        copies = [self._copy_of(step) for step in steps]
        results = send_all(self._dlq.queue, _queue(steps[0]).url, copies, retry=SEND_RETRY, runtime=self._runtime)
        if not any(result.sqs_message_id or result.sender_fault for result in results):
            raise Stopped(f"SQS is not accepting messages: {results[0].error_code}")
        moved = []
        deletable = []
        for step, result in zip(steps, results, strict=True):
            message = step.message
            if result.sqs_message_id is None:
                self._stay(message, Note(Why.COPY_REFUSED, error_code=result.error_code), blocks_group=True)
                self._refused_groups.add(message.delivery.group_id)
                self._refused += 1
                continue
            copy = Moved(message.id, message.event_id, result.sqs_message_id, _queue(step).name, message.payload_bytes)
            copy.inbox_key = step.inbox_key or dead_letter_key(result.sqs_message_id)  # a rejection gets that key
            copy.baseline = _baseline(message)
            copy.crash_watch.had_crashed = message.reason == ErrorCode.HANDLER_CRASHED
            moved.append(copy)
            deletable.append(message)
        if moved:
            self._accounts.note_sent(moved)
            self._delete(deletable)
            self._show("sent", len(moved), sum(copy.payload_bytes for copy in moved))
            self._report.seconds = self._runtime.monotonic() - (self._first_sent_at or 0.0)
        return moved

    def _wait_for_pace(self, steps: Sequence[Planned]) -> None:
        while (seconds := self._pace.wait(self._runtime.monotonic())) > 0:
            self._wait(min(seconds, _CHECK_SECONDS))
        now = self._runtime.monotonic()
        self._pace.take(messages=len(steps), payload_bytes=sum(step.message.payload_bytes for step in steps), now=now)
        if self._first_sent_at is None:
            self._first_sent_at = now
        self._keep()

    def _wait(self, seconds: float) -> None:
        self._runtime.sleep(seconds)
        self._keep()

    def _keep(self) -> None:
        self._source.keep()
        self._heartbeat(self._report)
        self._show(self._step)

    def _show(self, step: str, messages: int = 0, payload_bytes: int = 0) -> None:
        self._step = step
        self._on_progress(step, messages, payload_bytes)

    def _delete(self, messages: Sequence[DeadLetteredMessage]) -> None:
        if messages:
            refused = self._source.remove([message.delivery for message in messages])
            self._accounts.note_deletion(messages, refused=refused)

    # --- Checking copies --------------------------------------------------------------------------------------------

    def _check_copies(self, *, now: bool = False) -> None:
        if not now and self._runtime.monotonic() - self._checked_at < _CHECK_SECONDS:
            return
        self._report.update(self._dlq.inbox, self._runtime.monotonic)
        self._checked_at = self._runtime.monotonic()
        failed = self._report.failed
        most = self._options.max_failures
        if self._refused > most:
            raise Stopped(f"SQS rejected {counted(self._refused, 'message')}")
        if max(len(failed), self._report.came_back) > most:
            codes = ", ".join(sorted({copy.code or "" for copy in failed}))
            raise Stopped(f"{counted(len(failed), 'message')} failed again ({codes}). Fix the cause first")

    def _settle(self) -> None:
        self._show("waiting for outcomes")
        began = self._runtime.monotonic()
        self._check_copies(now=True)
        while self._runtime.monotonic() < began + max(map(self._patience, self._report.moved), default=0.0):
            self._wait(1.0)
            self._check_copies(now=True)

    def _patience(self, copy: Moved) -> float:
        """Return how long to wait for a message's outcome. Another crash shows only when its lease runs out."""
        if not copy.is_pending:
            return 0.0
        if self._options.settle_seconds is None and self._options.canary_seconds is not None:
            return self._settle_seconds + copy.crash_watch.lease_seconds
        return self._settle_seconds


def _most_frequent(planned: Sequence[Planned], *, ordered: bool) -> Planned:
    """Choose the canary, which is the first message with the most common reason and event type.

    Messages whose outcome can be observed are preferred. In a FIFO group, only the first message is eligible.
    """
    kinds = Counter((step.message.reason, step.message.event_type) for step in planned)
    heads: dict[str | None, Planned] = {}
    for step in planned:
        heads.setdefault(step.message.delivery.group_id if ordered else step.message.id, step)
    traceable = [step for step in heads.values() if step.inbox_key is not None]
    return max(traceable or heads.values(), key=lambda step: kinds[step.message.reason, step.message.event_type])


def _baseline(message: DeadLetteredMessage) -> Baseline:
    row = message.row
    if row is None:
        return Baseline()
    starts_over = row.is_completed or message.is_conflict  # a rerun or a new payload resets the attempts
    return Baseline(attempts=0 if starts_over else row.attempts, items=row.position.items)


def _queue(step: Planned) -> Queue:
    if step.destination is None:
        raise ValueError(step.message.id)
    return step.destination
