"""Decides which dead-lettered messages a redrive sends, and to which queue."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

from claim_check.dead_letters.deadlines import Retentions
from claim_check.errors import ErrorCode, InvalidSetting, ReadRefused, Stale
from claim_check.inbox.rows import NEVER
from claim_check.messages.delivery import queue_name
from claim_check.messages.payload_kinds import PinnedClaim
from claim_check.publish.parallel import ParallelCalls
from claim_check.spec.limits import DAY_SECONDS
from claim_check_ops.discovery.former_retention import former_retention
from claim_check_ops.operations.dlq import uploads
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.events.advice import NEW_IDENTITY
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage, PayloadCheck, PayloadState
from claim_check_ops.shell.aws import Queue, find_queue, location
from claim_check_ops.shell.suggestions import suggest

Action = Literal["send", "stay", "done"]
"""The action that a redrive takes for a message. ``done`` means that it's obsolete, and is deleted unsent."""

ROW_EXPIRED: Final = "RowExpired"
ALREADY_COMPLETED: Final = "AlreadyCompleted"
REPLACED: Final = "Replaced"
_PAYLOAD_ARCHIVED: Final = "PayloadArchived"

MAY_BE_REPEATED: Final = (
    "it has no inbox row, and is old enough for one to have expired before the retention was extended. "
    "Anything that it has committed would be applied again"
)

_RESTORE: Final = "restore it with `claim-check dlq replace`"

_REUSED_ID: Final = (
    f"If this is a new event that reuses the ID, publish it {NEW_IDENTITY}, and then delete this message. It is then "
    "processed in addition to the first event"
)

_NO_SOURCE_QUEUE: Final = (
    "the queue it came from is unknown or has another dead-letter queue; name a queue with --to in "
    "`claim-check dlq redrive`"
)
_NO_GROUP: Final = "it has no message group, so a FIFO queue can't take it; publish its content with a group"

_PAYLOAD_PROBLEMS: Final[dict[PayloadState, tuple[str, str]]] = {
    "missing": (ErrorCode.MISSING_PAYLOAD, f"its payload no longer exists; {_RESTORE}"),
    "archived": (
        _PAYLOAD_ARCHIVED,
        "S3 has archived its object; restore it with `aws s3api restore-object`, and wait for the restore to finish",
    ),
    "key unusable": (
        ErrorCode.ACCESS_DENIED,
        "its payload's KMS key is disabled or pending deletion; cancel any deletion, and enable the key",
    ),
    "denied": (ErrorCode.ACCESS_DENIED, "S3 denies you access to its payload; fix the policy or the key"),
    "role denied": (
        ErrorCode.ACCESS_DENIED,
        (
            "the consumer's role may not read its payload; if a bucket policy allows it, use --no-check-role with "
            "`claim-check dlq redrive`"
        ),
    ),
    "size differs": ("SizeDiffers", f"the size of its payload has changed; {_RESTORE}"),
    "hash differs": (ErrorCode.CHECKSUM_MISMATCH, f"its payload is not what was published; {_RESTORE}"),
    "unknown": (ErrorCode.UNAVAILABLE, "S3 did not respond; try again"),
    "untrusted": (ErrorCode.UNTRUSTED_REFERENCE, "its payload is in a location that the consumer does not trust"),
}
_FILE_PROBLEMS: Final[dict[PayloadState, tuple[str, str]]] = {
    **_PAYLOAD_PROBLEMS,
    "missing": (
        ErrorCode.MISSING_PAYLOAD,
        (
            "its file was overwritten or deleted. If a newer upload corrects it, follow "
            f"docs/runbook.md#missingpayload, which says whether to undo its committed items. Otherwise, {_RESTORE}. "
            'Unless load_from has once_per="name", another upload repeats whatever this one has committed'
        ),
    ),
}
_DECODED_AGAIN: Final = "DecodedAgain"
_TEMPORARY: Final = frozenset({ErrorCode.ACCESS_DENIED, ErrorCode.UNAVAILABLE, ROW_EXPIRED, _PAYLOAD_ARCHIVED})


@dataclass(frozen=True, slots=True)
class Planned:
    message: DeadLetteredMessage
    action: Action
    destination: Queue | None = None
    code: str = ""
    text: str = ""
    is_about_uploads: bool = False
    """Whether the action is due to another upload of the same file. If so, ``dlq replace`` isn't suggested."""
    must_be_named: bool = False
    """Whether the message stays only because the operator hasn't named it with ``--id``."""
    deadline: float | None = None
    """The last moment at which the message can be redriven. See `RedrivePlanner.deadline`."""
    is_for_another_reader: bool = False
    """Whether the message goes to a queue that the consumer's inbox knows nothing about."""

    @property
    def why_it_stays(self) -> str:
        return f"{'A redrive holds it back' if self.must_be_named else 'It cannot be redriven'}: {self.text}."

    @property
    def inbox_key(self) -> str | None:
        """The key of the row that will show the redrive's outcome, or None if no known row will."""
        return None if self.code == _DECODED_AGAIN or self.is_for_another_reader else self.message.inbox_key

    @property
    def stays_for_good(self) -> bool:
        """Whether the consumer would reject the message in every redrive, so the operator may have to delete it."""
        return self.action == "stay" and (self.code == ErrorCode.CONFLICT or self.message.refusal is not None)

    @property
    def blocks_group(self) -> bool:
        """Whether a temporary obstacle, such as an outage, makes the rest of its FIFO group wait too."""
        return self.action == "stay" and self.code in _TEMPORARY


class RedrivePlanner:
    def __init__(self, dlq: DeadLetterQueue, *, to: str | None = None, named_ids: Collection[str] = ()) -> None:
        """Send to each message's source queue, or to the one named ``to``. ``named_ids`` come from ``--id``."""
        self._dlq = dlq
        self._named_ids = set(named_ids)
        self.queue = dlq.describe()
        self._named = None if to is None else find_queue(dlq.sqs, to)
        if to is not None and (self._named is None or self._named.arn == self.queue.arn):
            problem = "there is no such queue" if self._named is None else "this is the dead-letter queue itself"
            raise InvalidSetting(f"--to {to}: {problem}. Fix: name a queue of {location()}")
        self._source_queues: dict[str, Queue | None] = {}

    def plan(self, messages: Sequence[DeadLetteredMessage]) -> list[Planned]:
        messages = list(map(self._with_row_at_destination, messages))
        checks = self._dlq.inspector.check_payloads(messages)
        steps = [
            replace(
                self._decide(message, self._as_consumer(message, check)),
                deadline=self.deadline(message, check),
                is_for_another_reader=self._is_for_another_reader(message),
            )
            for message, check in zip(messages, checks, strict=True)
        ]
        if not self._dlq.settings.load_from:
            return steps
        with ParallelCalls(self._dlq.parallel) as pool:
            return pool.start(self._with_other_uploads, steps, wait=True)()

    def _with_row_at_destination(self, message: DeadLetteredMessage) -> DeadLetteredMessage:
        if message.unrelated_row is not None and self._goes_to_consumer(message):
            return replace(message, row=message.unrelated_row)
        return message

    def _is_for_another_reader(self, message: DeadLetteredMessage) -> bool:
        return not (message.origin == "own" or message.is_recorded_in(message.row) or self._goes_to_consumer(message))

    def _goes_to_consumer(self, message: DeadLetteredMessage) -> bool:
        destination = self._destination(message)
        return destination is not None and destination.name == queue_name(self._dlq.settings.queue_url)

    def _with_other_uploads(self, step: Planned) -> Planned:
        verdict = (
            None if step.action == "done" or step.message.replaced else uploads.verdict_on(self._dlq, step.message)
        )
        if verdict is not None and verdict.if_named and step.message.ids & self._named_ids:
            verdict = uploads.Verdict("send", verdict.code, verdict.if_named)
        if verdict is None or (verdict.action == "send" and step.action == "stay"):
            return step
        return replace(
            step,
            action=verdict.action,
            code=verdict.code,
            text=verdict.text,
            is_about_uploads=True,
            must_be_named=bool(verdict.if_named) and step.action == "send",
        )

    def last_chance(self, message: DeadLetteredMessage, payload: PayloadCheck) -> float | None:
        """Return the time after which a message is refused as ``Stale`` or ``ShortLived``, if that is known."""
        in_s3 = message.claim is not None
        if message.envelope is None or (in_s3 and self._destination(message) is None):
            return None
        return self._retentions(message).last_chance(self._expires_at(message, payload), in_s3=in_s3)

    def deadline(self, message: DeadLetteredMessage, payload: PayloadCheck | None = None) -> float | None:
        """Return a message's redrive deadline in epoch seconds, or None if it's unknown or the payload is gone."""
        try:
            retentions = self._retentions(message)
        except ReadRefused:  # listing messages must work without access to their source queue
            return None
        if (payload and payload.state == "missing") or (message.archived_at and retentions.archive is None):
            return None
        deadline = retentions.deadline(
            sent_at=message.dead_lettered_at,
            archived_at=message.archived_at,
            expires_at=self._expires_at(message, payload),
            in_s3=message.claim is not None,
            now=self._dlq.runtime.now(),
        )
        row = message.row
        return deadline if row is None or row.ttl == NEVER else min(deadline, row.ttl)

    def may_have_lost_row(self, message: DeadLetteredMessage) -> bool:
        """Return whether a message's row may have expired, so that the consumer would start the event from scratch.

        It estimates the inbox's original retention, because rows keep their TTL when the retention is extended.
        """
        if message.row is not None:
            return False
        retention = former_retention(self._retentions(message).queued)
        return (message.expires_at(retention) or math.inf) < self._dlq.runtime.now()

    def _as_consumer(self, message: DeadLetteredMessage, payload: PayloadCheck) -> PayloadCheck:
        """Correct a check with the operator's credentials for the consumer's role, if its permissions are known."""
        if message.claim is None or payload.state not in {"readable", "denied"}:
            return payload
        allowed = self._dlq.role.may_read(message.claim)
        if allowed is None or (allowed and payload.state == "readable"):
            return payload
        return replace(payload, state="not checked" if allowed else "role denied")

    def _decide(self, message: DeadLetteredMessage, payload: PayloadCheck) -> Planned:
        destination = self._destination(message)
        if message.row is not None and (error := message.row.version_error):
            return Planned(message, "stay", destination, error.code, str(error))
        if settled := _settled_by_inbox(message, destination):
            return settled
        if destination is not None and _depends_on_decoder(message):
            text = "the consumer's decoder reads it again, so neither its payload nor its completion can be checked"
            return Planned(message, "send", destination, _DECODED_AGAIN, text)
        if problem := self._problem(message, payload, destination):
            return Planned(message, "stay", destination, *problem)
        return self._decide_sendable(message, payload, destination)

    def _decide_sendable(
        self, message: DeadLetteredMessage, payload: PayloadCheck, destination: Queue | None
    ) -> Planned:
        if self.may_have_lost_row(message):
            return self._only_if_named(message, destination)
        if payload.state == "not checked":
            text = "S3 denies you access to its payload, so it could not be checked"
            return Planned(message, "send", destination, "NotChecked", text)
        return Planned(message, "send", destination)

    def _only_if_named(self, message: DeadLetteredMessage, destination: Queue | None) -> Planned:
        if message.ids & self._named_ids:
            return Planned(message, "send", destination, ROW_EXPIRED, MAY_BE_REPEATED)
        text = f"{MAY_BE_REPEATED}. Once none of its data is in your tables, run `{suggest('dlq redrive --id ID')}`"
        return Planned(message, "stay", destination, ROW_EXPIRED, text, must_be_named=True)

    def _problem(
        self, message: DeadLetteredMessage, payload: PayloadCheck, destination: Queue | None
    ) -> tuple[str, str] | None:
        if message.is_conflict and not uploads.may_take_over(self._dlq.settings, message):
            text = "a different event has the same idempotency key, so the consumer would dead-letter it again"
            if message.row is not None and not message.row.is_completed:
                text += ". To correct the file of that event, use `claim-check dlq replace`"
            if not message.of_files:  # a dropped file has no ID to choose
                text += f". {_REUSED_ID}"
            return ErrorCode.CONFLICT, text
        if message.refusal is not None:
            return message.refusal.code, f"the consumer rejects it ({message.refusal})"
        problems = _FILE_PROBLEMS if message.of_files else _PAYLOAD_PROBLEMS
        if payload.state in problems:
            return problems[payload.state]
        if destination is None:
            return "NoDestination", _NO_SOURCE_QUEUE if self._named is None else _NO_GROUP
        needed = self._queued_seconds(destination)
        left = self._expires_at(message, payload) - self._dlq.runtime.now()
        if message.claim is None or left >= needed:
            return None
        text = (
            f"its payload expires in {left / DAY_SECONDS:.1f} days, but a redriven message can stay queued for "
            f"{needed / DAY_SECONDS:.1f} days; save it with `claim-check dlq export`, and {_RESTORE}"
        )
        return "ShortLived", text

    def _queued_seconds(self, destination: Queue) -> int:
        queues = {queue.arn: queue for queue in (destination, self.queue)}
        return sum(queue.retention_seconds for queue in queues.values())

    def _retentions(self, message: DeadLetteredMessage) -> Retentions:
        monitor = self._dlq.monitor
        return Retentions(
            dlq=self.queue.retention_seconds,
            queued=self._queued_seconds(self._destination(message) or self.queue),
            archive_after=monitor.archive_after_seconds if monitor else None,
            archive=monitor.archive_keep_seconds if monitor else None,
        )

    def _expires_at(self, message: DeadLetteredMessage, payload: PayloadCheck | None) -> float:
        """Return when the event becomes ``Stale`` or its payload is deleted, whichever comes first."""
        retention = self._dlq.settings.inbox_ttl_seconds
        ends = [message.expires_at(retention)]
        if payload is not None:
            has_own_rules = isinstance(message.claim, PinnedClaim)  # its bucket lacks the pipeline's lifecycle rule
            ends.append(payload.expires_at if has_own_rules else payload.gone_at(retention))
        return min((end for end in ends if end is not None), default=math.inf)

    def _destination(self, message: DeadLetteredMessage) -> Queue | None:
        queue = self._named or self._source_queue(message)
        if queue is not None and queue.fifo and message.delivery.group_id is None:
            return None
        return queue

    def _source_queue(self, message: DeadLetteredMessage) -> Queue | None:
        """Return the queue that a message names, if it uses this dead-letter queue: a sender can name any queue."""
        name = message.source_queue
        account = (message.delivery.dead_letter_source or "").rpartition(":")[0]
        if name is None or (message.dead_lettered is None and account != self.queue.arn.rpartition(":")[0]):
            return None
        if name not in self._source_queues:
            queue = find_queue(self._dlq.sqs, name)
            self._source_queues[name] = queue if queue is not None and queue.dlq_arn == self.queue.arn else None
        return self._source_queues[name]


def why_obsolete(message: DeadLetteredMessage) -> str | None:
    step = _settled_by_inbox(message, None)
    return step.code if step is not None and step.action == "done" else None


def _settled_by_inbox(message: DeadLetteredMessage, destination: Queue | None) -> Planned | None:
    row = message.row
    if row is None or message.origin != "own":
        return None
    if message.replaced and not row.is_completed:
        text = (
            "its event has another file and is not finished; if no other message is left, "
            "repeat `claim-check dlq replace`"
        )
        return Planned(message, "stay", destination, "BeingReplaced", text)
    if message.replaced:
        return Planned(message, "done", destination, REPLACED, "its event's file has been replaced")
    if row.is_completed and not message.is_conflict:
        text = (
            f"its event was {row.status.name.lower()}" if row.is_skipped_or_erased else "its event is already completed"
        )
        return Planned(message, "done", destination, ALREADY_COMPLETED, text)
    return None


def _depends_on_decoder(message: DeadLetteredMessage) -> bool:
    """Return whether only the consumer's custom decoder can tell the outcome of a redrive.

    That's so if its result wasn't recorded, or was rejected: the decoder may have been fixed since.
    """
    if not message.by_decoder or isinstance(message.refusal, Stale):
        return False
    return message.envelope is None or message.refusal is not None or message.is_conflict
