"""Finds rejected messages in the inbox. A consumer that has no dead-letter queue keeps copies of them there."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING

from claim_check.inbox.rows import event_key, is_rejection
from claim_check_ops.operations.dlq.inbox_copies import export_command
from claim_check_ops.operations.events.lookup import END_OF_TIME
from claim_check_ops.shell.terminal import iso

if TYPE_CHECKING:
    from claim_check.inbox import InboxReader, InboxRow
    from claim_check.settings import ConsumerSettings
    from claim_check_ops.operations.erase.report import ErasureReport
    from claim_check_ops.operations.events.selection import Selection


def rejected_rows(
    inbox: InboxReader, settings: ConsumerSettings, selection: Selection, report: ErasureReport
) -> Iterator[InboxRow]:
    """Yield the inbox rows that match ``selection`` and hold a message that the consumer rejected.

    These rows are keyed by SQS message ID, so a lookup by tenant or event ID would miss them. This function therefore
    reads the whole table.

    A row can't be matched if its tenant is unknown, or if ``selection`` has IDs and the row's event ID is unknown. If
    such a row holds a message, it is listed in ``report.not_reached``, so that the operator can check it.
    """
    blocking = inbox.open_rows(settings.consumer, state="FAILED")
    skipped = inbox.completed_rows(settings.consumer, after=0, before=END_OF_TIME)
    for row in filter(is_rejection, chain(blocking, skipped)):
        if row.tenant_id not in {None, report.tenant_id}:
            continue
        if row.tenant_id is not None and not selection.ids:
            continue  # erased with the tenant's other rows
        if row.fingerprint:
            if selection.has_key(event_key(row)):
                yield row
        elif row.message is not None:
            report.not_reached.append(
                f"the copy of rejected message {row.sqs_message_id}, whose {'event ID' if row.tenant_id else 'tenant'} "
                f"is unknown. If it is not received again, it expires at {iso(row.ttl)}. "
                f"To check it: `{export_command(row, settings)}`"
            )
