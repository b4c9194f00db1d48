"""Lists, retries, and discards an outbox's committed but unsent messages."""

import math
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Self

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import shared
from claim_check.outbox import wiring
from claim_check.outbox.failed import Decided, FailedRows
from claim_check.outbox.rows import OutboxRow, retry_limit, unknown_state_of
from claim_check.settings import RelaySettings
from claim_check_ops.shell.aws import AWS_ERRORS
from claim_check_ops.shell.text import camel_case, iso

DONE: Final[frozenset[Decided]] = frozenset({"retried", "hurried", "discarded"})
MEANINGS: Final[Mapping[Decided, str]] = {
    "retried": "The next sweep sends retried messages.",
    "hurried": "A hurried message's backoff has ended. The next sweep sends it, after any earlier ones of its group.",
    "unknown state": "A row in an unknown state was written by a newer version, or is damaged.",
    "of another outbox": "To change a message in another outbox, select that outbox with --outbox.",
    "too old": (
        "A message that is too old could outlive its payload or its inbox row in the queues. "
        "Fix: raise the outbox's before_send above the message's age, deploy, and retry it."
    ),
    "payload gone": (
        "A message cannot be sent without its payload. Fix: publish the same event to the same destination with a "
        "Producer, keeping its IDs. Only then discard the message, because that lets its FIFO group continue."
    ),
}
BEFORE_DISCARD: Final = "A discarded message is never sent, and its message group continues without it."
STOPPED_PARTWAY: Final = (
    "It stopped partway. The messages listed here were handled, and the next one may have been. "
    "To finish, correct the error, and repeat it for the rest."
)
NO_ROW: Final = "no row has this key"
_STATES: Final = {
    "SENT": "it has already been sent",
    "DISCARDED": "it has already been discarded",
    "PENDING": "it is pending, so the relay will send it",
    "FAILED": "it has just failed",
}


def state_in_words(failed: FailedRows, row: OutboxRow | None) -> str:
    if row is None:
        return NO_ROW
    if not failed.is_own(row):
        return "it belongs to another outbox"
    if row.state == "SCHEDULED":
        return f"it is scheduled for {iso(row.due_at)}"
    return _STATES.get(row.state, "its state is unknown")


def in_words(failed: FailedRows, decided: Mapping[str, Decided]) -> dict[str, str]:
    """Return each row's outcome. A row that was in the wrong state is read again, to say which state that is."""
    unchanged = [key for key, what in decided.items() if what == "not failed"]
    try:
        states = {key: state_in_words(failed, failed.row(key)) for key in unchanged}
    except AWS_ERRORS:  # the other rows have changed, which must still be reported
        states = dict.fromkeys(unchanged, "it has not failed, or doesn't exist (its row couldn't be read again)")
    return {**decided, **states}


def open_outbox(settings: RelaySettings) -> FailedRows:
    return FailedRows(wiring.outbox_table(settings.table), S3ObjectStore(shared().s3), settings)


def what_to_do(rows: Iterable[OutboxRow], settings: RelaySettings, *, now: float) -> list[str]:
    """Return the advice for the failed ones among these rows, with the safe step first."""
    deadlines = [row.staged_at + retry_limit(settings) for row in rows if row.state == "FAILED"]
    if not deadlines:
        return []
    lines = ["A failed message stays unsent, and can block its FIFO group. Correct the cause, and then retry it."]
    if upcoming := [deadline for deadline in deadlines if deadline >= now]:
        lines.append(f"Retry by {iso(min(upcoming))}, or one of those listed becomes too old to send.")
    if min(deadlines) < now:
        lines.append(MEANINGS["too old"])
    return [*lines, f"Discard a message only if no consumer needs it. {BEFORE_DISCARD}"]


def retry(failed: FailedRows, keys: Sequence[str] | None) -> Iterator[tuple[str, Decided]]:
    """Retry rows in the given order. Without keys, retry every failed row, and end the backoff of pending ones.

    Like `discard`, it yields each row's outcome at once, so that the caller can still report them after an error.
    """
    wanted = dict.fromkeys(keys_in_group_order(failed.rows()) if keys is None else keys)
    yield from ((key, failed.retry(key)) for key in wanted)
    if keys is None:
        delayed = [row.key for row in failed.delayed_rows() if row.key not in wanted]
        yield from ((key, what) for key in delayed if (what := failed.retry(key)) != "not failed")


def discard(failed: FailedRows, keys: Sequence[str]) -> Iterator[tuple[str, Decided]]:
    return ((key, failed.discard(key)) for key in dict.fromkeys(keys))


def keys_in_group_order(failed: Iterable[OutboxRow]) -> list[str]:
    """Return the failed rows' keys in the order in which they failed, which is the order that their groups had.

    A group that continued has forgotten these rows' places. The staging time can't replace them, because transactions
    can commit in a different order than they staged.
    """
    return [key for *_, key in sorted((row.updated_at, row.staged_at, row.key) for row in failed)]


@dataclass(frozen=True, kw_only=True)
class UnsentMessage:
    """An outbox row, without its payload. The fields' names are the keys of the JSON."""

    key: str
    state: str
    code: str | None
    reason: str | None
    attempts: int
    age_seconds: int
    due_in_seconds: int | None
    due_at: str | None
    tenant_id: str | None
    event_type: str | None
    message_id: str | None
    group_id: str | None
    payload_bytes: int | None

    @classmethod
    def of(cls, row: OutboxRow) -> Self:
        if error := unknown_state_of(row):
            row = replace(row, last_code=error.code, last_message=str(error))
        is_timed = row.state in {"PENDING", "SCHEDULED"}
        return cls(
            key=row.key,
            state=row.state,
            code=row.last_code,
            reason=row.last_message,
            attempts=row.attempts,
            age_seconds=round(time.time() - row.staged_at),
            due_in_seconds=max(0, math.ceil(row.due_at - time.time())) if is_timed else None,
            due_at=iso(row.due_at) if row.state == "SCHEDULED" else None,
            tenant_id=row.tenant_id,
            event_type=row.event_type,
            message_id=row.message_id,
            group_id=row.group_id,
            payload_bytes=row.payload_bytes,
        )

    def document(self) -> dict[str, Any]:
        return camel_case(vars(self))
