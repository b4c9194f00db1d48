"""Finds rows that earlier releases stored under other keys. See `claim_check.spec.stored_formats`."""

from dataclasses import replace

from claim_check.inbox.rows import InboxRow
from claim_check.inbox.store import Guard, InboxTable, look
from claim_check.messages.envelope import Envelope
from claim_check.spec import tables
from claim_check.spec.stored_formats import former_dead_letter_key


def stored_tenant(table: InboxTable, consumer: str, envelope: Envelope, former_tenant: str) -> str:
    """Return the former spelling of a decoder's enum tenant if the event's row has it, and otherwise today's."""
    key = tables.inbox_key(consumer=consumer, tenant_id=former_tenant, idempotency_key=envelope.idempotency_key)
    return envelope.tenant_id if look(table, key, consumer=consumer) is None else str(former_tenant)


def under_former_key(table: InboxTable, row: InboxRow) -> InboxRow:
    """Return ``row`` under the key that release 0.1 used, if that release began to dead-letter the message.

    As in `look`, the write is sure to fail: its condition requires ``row.owner``, which hasn't been stored yet.
    """
    former = replace(row, key=former_dead_letter_key(row.sqs_message_id))
    refused = table.replace(former, guard=Guard.of(row))
    return row if refused is not None and refused.row is None else former
