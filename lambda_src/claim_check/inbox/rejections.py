"""Records a rejected message that blocks its FIFO group, so that an operator can see, export, and skip it.

The record is keyed by the SQS message ID, because the event's inbox row can't be used. Either no such row exists, or a
different message with the same idempotency key already owns the row. The record stays ``FAILED`` until one of three
things happens: an operator skips it, an operator erases it, or the consumer cancels it in order to try the message
again. Each action is one conditional write, so only one can succeed.

See docs/internals/protocol.md#before-the-gate.
"""

from dataclasses import dataclass, replace
from typing import Final

from claim_check.errors import InvalidEnvelope, PermanentError
from claim_check.inbox.kept_messages import encode_copy
from claim_check.inbox.rows import WITHDRAWN, InboxRow, Status, storable_text
from claim_check.inbox.store import Guard, InboxTable
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.runtime import Runtime
from claim_check.spec import tables
from claim_check.spec.object_keys import id_hash, is_name
from claim_check.spec.wire_format import ATTRIBUTE_TENANT_ID

_OWNER: Final = "rejected"
"""Every record has the same owner, because a consumer can't read rows and must still be able to withdraw one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rejections:
    """Records rejected messages for a consumer that has no dead-letter queue. Both methods can raise `Unavailable`."""

    table: InboxTable
    consumer: str
    ttl_seconds: int
    keep_messages: bool
    runtime: Runtime

    def record(self, delivery: Delivery, envelope: Envelope | None, error: PermanentError, *, by_decoder: bool) -> bool:
        """Record a rejection. Return True if the message is already settled, and so can be deleted."""
        row = self._failed_row(delivery, envelope, error, by_decoder=by_decoder)
        refused = self.table.replace(row, guard=None)
        present = None if refused is None else refused.row
        if present is None or present.version_error:
            return False
        guard = Guard(owner=present.owner, state=present.state)
        if not present.is_settled:
            self.table.replace(row, guard=guard)
            return False
        if present.status is Status.SKIPPED and present.message is None and row.message is not None:
            self.table.replace(replace(present, message=row.message), guard=guard)
        return True

    def withdraw(self, delivery: Delivery) -> bool:
        """Cancel the record of an earlier rejection, if there is one, so that the consumer can try the message again.

        Return True if it's too late, because the message has been skipped, erased, or dead-lettered. The consumer must
        then not process it.
        """
        withdrawn = replace(self._row(delivery), state="COMPLETED", last_code=WITHDRAWN)
        refused = self.table.replace(withdrawn, guard=Guard(owner=_OWNER, state="FAILED"))
        return refused is not None and refused.row is not None and refused.row.is_settled

    def _failed_row(
        self, delivery: Delivery, envelope: Envelope | None, error: PermanentError, *, by_decoder: bool
    ) -> InboxRow:
        """Build the record. It omits the payload's location, because the claim may point to another tenant's object."""
        row = replace(
            self._row(delivery),
            attempts=delivery.receive_count,
            last_code=error.code,
            last_message=storable_text(error),
            group_id=delivery.group_id,
            message=encode_copy(envelope, delivery) if self.keep_messages else None,
        )
        if envelope is None:  # a decoder may choose a different tenant from the attribute's
            return row if by_decoder else replace(row, tenant_id=_tenant_attribute(delivery))
        is_id_storable = not isinstance(error, InvalidEnvelope)  # the ID may be what the table rejected
        return replace(
            row,
            fingerprint=id_hash(envelope.idempotency_key),
            tenant_id=envelope.tenant_id,
            event_type=envelope.event_type,
            message_id=envelope.message_id if is_id_storable else None,
            payload_bytes=envelope.payload.content_length,
        )

    def _row(self, delivery: Delivery) -> InboxRow:
        now = self.runtime.now()
        return InboxRow(
            key=tables.dead_letter_key(delivery.sqs_message_id),
            state="FAILED",
            consumer=self.consumer,
            sqs_message_id=delivery.sqs_message_id,
            owner=_OWNER,
            first_seen_at=delivery.sent_at or now,
            updated_at=now,
            ttl=int(now) + self.ttl_seconds,
        )


def _tenant_attribute(delivery: Delivery) -> str | None:
    attribute = delivery.attributes.get(ATTRIBUTE_TENANT_ID)
    value = None if attribute is None else attribute.value
    return value if isinstance(value, str) and is_name(value) else None
