"""Keeps a completed row up to date when the gate turns away a later message for its event."""

from dataclasses import replace

from claim_check.errors import Unavailable
from claim_check.inbox.kept_messages import shorten
from claim_check.inbox.rows import InboxRow, Status, replaced_key
from claim_check.inbox.store import Guard, InboxTable, look
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope


class Duplicates:
    """In its methods, ``row`` is the stored row, and ``wanted`` is the one that the gate tried to write."""

    def __init__(self, table: InboxTable, *, ttl_seconds: int, keep_messages: bool) -> None:
        self._table = table
        self._ttl_seconds = ttl_seconds
        self._keep_messages = keep_messages

    def keep_row(self, row: InboxRow, wanted: InboxRow, envelope: Envelope, delivery: Delivery) -> None:
        """Keep a completed row for as long as this duplicate can be redelivered, or it would be processed as new."""
        lacks_message = self._keep_messages and row.status is Status.SKIPPED and row.message is None  # for a rerun
        if lacks_message or self._could_outlive(delivery, row):
            self._renew(self._with_duplicate(row, envelope, delivery), ttl=wanted.ttl)

    def is_obsolete(self, row: InboxRow, wanted: InboxRow, delivery: Delivery) -> bool:
        """Whether a conflict is only a late message with a payload that was replaced. See `record_replaced`.

        That requires a completed event. Before then, this may be its only message, if the replacement was never sent.
        """
        key = replaced_key(row.key, wanted.fingerprint)
        marker = look(self._table, key, consumer=wanted.consumer) if row.is_completed else None
        if marker is None:
            return False
        for stored in (marker, row):
            # Renewing an uploaded file's row could overwrite a concurrent `keep_forever`.
            if self._could_outlive(delivery, stored) and not wanted.is_of_file:
                self._renew(stored, ttl=wanted.ttl)
        return True

    def _could_outlive(self, delivery: Delivery, row: InboxRow) -> bool:
        return int(delivery.sent_at) + self._ttl_seconds > row.ttl

    def _renew(self, row: InboxRow, *, ttl: int) -> None:
        if self._table.replace(replace(row, ttl=ttl), guard=Guard.of(row, "COMPLETED")) is not None:
            raise Unavailable("the inbox row changed while the gate was checking it")

    def _with_duplicate(self, row: InboxRow, envelope: Envelope, delivery: Delivery) -> InboxRow:
        """Point a completed row at a newer duplicate, whose payload expires later, so that a rerun reads that one."""
        if row.status is Status.ERASED:  # erased data must not come back
            return row
        changed = row.with_claim_of(envelope)
        if self._keep_messages and row.kept_message.is_readable:  # update the message that the row already has
            message = row.kept_message.renewed(envelope, changed.kept_message)
            return row if message is None else replace(changed, message=message)
        changed = replace(changed, group_id=delivery.group_id, correlation_id=envelope.correlation_id)
        message = shorten(envelope, changed.kept_message, delivery) if self._keep_messages else None
        needs_copy = message is None or delivery.was_completed  # only a copy shows that a rerun was skipped
        if needs_copy and self._keep_messages and row.status is Status.SKIPPED:
            return changed.with_copy(envelope, delivery)
        return replace(changed, message=message)
