"""The commits of a *load* (``tx.load``), in which a handler writes a large payload in batches.

Each batch is committed together with its position, so a later attempt resumes after it. `claim_check.handler.loads`
forms the batches, and has the whole payload verified before the first one is committed.
"""

from functools import partial

from claim_check.consume.derived_objects import DerivedObjects
from claim_check.consume.held_lease import HeldLease
from claim_check.consume.task import Task
from claim_check.handler.call_loop import CallLoop
from claim_check.handler.commit import commit
from claim_check.handler.loads.progress import Progress
from claim_check.handler.message import Message
from claim_check.inbox import InboxRow, Position, Status, WriteRefused
from claim_check.payloads.payload import Payload


class LoadCommits:
    """Commits the batches of one call of a handler, under the attempt's lease."""

    def __init__(self, task: Task, held: HeldLease, calls: CallLoop, derived: DerivedObjects) -> None:
        self._task = task
        self._held = held
        self._calls = calls
        self._derived = derived
        self._runtime = calls.runtime

    def progress_from(self, row: InboxRow, message: Message, payload: Payload | None) -> Progress:
        """Build the state of the handler's loads, which resume at the position that's saved in ``row``."""
        return Progress(
            start=row.position,
            calls=self._calls,
            log=self._task.log,
            verify=message.end_reading,
            content_id=lambda: (payload.sha256 if payload else None) or self._task.envelope.fingerprint,
            transaction=partial(self._held.transaction, self._task.deadline, message.end_reading, self._runtime),
            advance=self._commit_batch,
            is_replacement=row.position.loops > 0 and self._task.delivery.replacement_note is not None,
            has_failed_before=self._held.has_conflicted or row.last_outcome not in {None, Status.PAUSED},
        )

    def _commit_batch(self, writes: object, position: Position) -> WriteRefused | None:
        self._derived.check_all_stored()
        advance = partial(self._held.advance, writes, position, receive_count=self._task.delivery.receive_count)
        return commit(advance, self._task.deadline, self._runtime, **self._task.log.fields)
