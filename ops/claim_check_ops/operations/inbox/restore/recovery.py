"""Resends the events that were lost when a database was restored from a backup.

The messages come from the pre-restore inbox. An event that the live inbox has completed isn't resent, so no event is
applied twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from claim_check.errors import AccessDenied
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.publish.parallel import ParallelCalls
from claim_check_ops.operations.dlq import uploads
from claim_check_ops.operations.dlq.planner import Planned
from claim_check_ops.operations.events.dead_letters import PARALLEL
from claim_check_ops.operations.events.republishing import how_to_finish
from claim_check_ops.operations.inbox.rerun import ALREADY_COMPLETED, KeptMessages, Rerun, RerunPlanner

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow, InboxStore
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, PayloadCheck

_OVERWRITTEN: Final = (
    'its file has been overwritten, and with once_per="name" the consumer loads only the current upload; upload the '
    'earlier content again under the same name. Any other consumer of that file needs once_per="name" too, or it can '
    "load the content twice"
)


class RecoveryPlanner(RerunPlanner):
    """Decides which messages to resend after a database was restored from a backup.

    The messages come from the old inbox, which the consumer used until the restore.
    """

    def _decide_kept(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        if message.row is not None and message.row.state == "COMPLETED":
            return Planned(message, "stay", None, *ALREADY_COMPLETED)
        if _needs_replacement(self._events, message):
            return self._decide_without_row(message, payload)
        return self._decide_as_redrive(message, payload)

    def _with_other_uploads(self, step: Planned) -> Planned:
        step = super()._with_other_uploads(step)
        if step.action == "send" and self._would_be_dropped(step.message):
            return replace(step, action="stay", code=uploads.NEWER_UPLOAD, text=_OVERWRITTEN)
        return step

    def _would_be_dropped(self, message: DeadLetteredMessage) -> bool:
        """Return whether the consumer would take a file's message for the late notification of an earlier upload."""
        claim = message.claim
        if not isinstance(claim, PinnedClaim) or not uploads.is_by_name(self._events.settings, message):
            return False
        if message.row is not None and (not message.is_conflict or _needs_replacement(self._events, message)):
            return False
        with suppress(AccessDenied):  # the consumer may have access, and otherwise the event is reported as unfinished
            current = uploads.current_upload(self._events, claim)
            return current is not None and current.claim.etag != claim.etag
        return False

    def _remedy(self, message: DeadLetteredMessage) -> str:
        return how_to_finish(self._events.row_with(message))


class Recovery(Rerun):
    """Resends the events whose results were lost when a database was restored from a backup.

    The messages come from the inbox that was in use before the restore. Only events that the current inbox hasn't
    completed are sent.
    """

    def _is_first_completion(self, message: DeadLetteredMessage) -> bool:  # noqa: ARG002 - overrides a method
        return True

    def _prepare_row(self, message: DeadLetteredMessage) -> None:
        """Apply an earlier ``dlq replace`` to the message's inbox row again, if a database restore has undone it.

        A row that was restored from a backup can still describe the event's old payload. The consumer would then reject
        the message as a conflict, because the message has the new payload.
        """
        if message.row is not None and message.envelope is not None and _needs_replacement(self._events, message):
            self._events.inbox_changes.record_replaced(message.row)
            self._events.inbox_changes.replace_payload(message.row, message.envelope, exists=True)


def copy_records(records: Sequence[InboxRow], live: InboxStore) -> list[InboxRow]:
    """Copy rows to the live inbox, and return the rows that were refused because their event already has a row."""
    with ParallelCalls(PARALLEL) as pool:
        replies = pool.start(partial(live.replace, guard=None), records, wait=True)()
    return [
        record
        for record, refused in zip(records, replies, strict=True)
        if refused is not None and (refused.row is None or refused.row.owner != record.owner)
    ]


def _needs_replacement(events: KeptMessages, message: DeadLetteredMessage) -> bool:
    return message.row is not None and message.is_conflict and message.row == events.replaced.get(message.row.key)
