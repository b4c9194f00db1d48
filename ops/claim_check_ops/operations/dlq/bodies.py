"""Drops the body of a dead-lettered message, so that a command can remember many messages of any size."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, ClassVar

from claim_check.inbox.message_copies import without_copy
from claim_check.messages.payload_kinds import Inline
from claim_check.messages.replacement import replacement_note

if TYPE_CHECKING:
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage


@dataclass(frozen=True, slots=True, kw_only=True)
class _Dropped(Inline):
    """Takes the place of an inline payload, and gives its envelope the same size and fingerprint."""

    length: int
    digest: str

    @property
    def content_length(self) -> int:
        return self.length

    @property
    def sha256(self) -> str:
        return self.digest


class _DroppedUnverified(_Dropped):
    __slots__ = ()

    verified: ClassVar[bool] = False


def without_body(message: DeadLetteredMessage) -> DeadLetteredMessage:
    """Return a message that can be selected, planned, and listed, but must never be sent, exported, or backed up."""
    envelope = message.envelope
    if envelope is not None and isinstance(inline := envelope.payload, Inline):
        kind = _Dropped if inline.verified else _DroppedUnverified
        dropped = kind(content_type=inline.content_type, body="", length=inline.content_length, digest=inline.sha256)
        envelope = replace(envelope, payload=dropped)
    body = message.delivery.body if replacement_note(message.delivery) else ""  # the note names the original file
    delivery = replace(message.delivery, body=body, receipt_handle="")
    return replace(message, delivery=delivery, envelope=envelope, row=message.row and without_copy(message.row))
