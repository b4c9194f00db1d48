"""Checks whether an event ID that was given without ``--tenant`` could refer to another tenant's event.

Event IDs are unique only within a tenant. Checking the received messages isn't enough, because the event that the
operator means may have completed by now, or SQS may not have returned its message.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, islice
from typing import TYPE_CHECKING

from botocore.exceptions import ClientError

from claim_check.errors import ClaimCheckError, InvalidSetting
from claim_check.inbox.rows import DELETED
from claim_check_ops.operations.dlq.replacement_message import dropped_original
from claim_check_ops.operations.events.lookup import END_OF_TIME, MAX_ROWS, EventIds, tenant_of
from claim_check_ops.shell import terminal

if TYPE_CHECKING:
    from claim_check.inbox import InboxRow
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage


def require_certain_tenant(
    dlq: DeadLetterQueue, identity: str, named: Sequence[DeadLetteredMessage], *, unseen: int
) -> None:
    """Raise `InvalidSetting` if another tenant might have an event with this ID."""
    tenants = _tenants_in_doubt(dlq, identity, named)
    if tenants and (doubt := _doubt(dlq, identity, tenants, unseen=unseen)):
        raise InvalidSetting(
            f"{identity}: {doubt}. The message that was found belongs to {', '.join(sorted(tenants))}. "
            "Fix: add --tenant, or use the SQS message ID"
        )


def check_other_tenants(
    dlq: DeadLetterQueue, ids: Sequence[str], selected: Sequence[DeadLetteredMessage], *, unseen: int = 0
) -> None:
    """Warn if an event ID from ``--id`` is ambiguous because another tenant uses the same ID.

    Event IDs are unique only within a tenant, so the operator may have meant the other tenant's event. The inbox is
    searched only for events that are unfinished or that an operator deleted.

    Raises:
        InvalidSetting: The other tenant's event is dead-lettered, and some dead-lettered messages weren't read
            (``unseen`` isn't 0). The message that the operator meant could be among the unread ones, so the command
            might act on the wrong tenant's message.
    """
    in_doubt = {
        identity: tenants
        for identity in ids
        if (tenants := _tenants_in_doubt(dlq, identity, [message for message in selected if identity in message.ids]))
    }
    if not in_doubt:
        return
    try:
        rows = list(islice(dlq.inbox.open_rows(dlq.settings.consumer), MAX_ROWS))
    except (ClaimCheckError, ClientError):  # permission to search the inbox is optional
        terminal.echo("Warning: The inbox could not be searched for other tenants with this ID.", err=True)
        return
    for identity, tenants in in_doubt.items():
        others = _of_other_tenants(rows, identity, tenants)
        names = ", ".join(sorted(tenants | set(map(tenant_of, others))))
        if unseen and any(row.state == "DEAD_LETTERED" and row.last_code != DELETED for row in others):
            raise InvalidSetting(f"--id {identity}: several tenants have this ID: {names}. Fix: add --tenant")
        if others:
            selected_names = ", ".join(sorted(tenants))
            terminal.echo(f"Warning: {names} all use the ID {identity}. Selected: {selected_names}.", err=True)


def _tenants_in_doubt(dlq: DeadLetterQueue, identity: str, named: Sequence[DeadLetteredMessage]) -> set[str]:
    """Return the tenants of the messages in ``named`` for which the ID ``identity`` may be ambiguous.

    An event ID can be ambiguous, because two tenants may use the same ID. An SQS message ID is never ambiguous, and
    neither is the event ID of a file that was uploaded to a ``load_from`` location.
    """
    if len(dlq.settings.tenants) == 1 or dlq.ingest is not None:
        return set()
    return {
        event.tenant_id
        for message in named
        if (event := message.envelope) is not None
        and identity in {event.message_id, event.idempotency_key} - {message.id, message.delivery.first_message_id}
        and dropped_original(message.delivery, event, dlq.settings) is None
    }


def _doubt(dlq: DeadLetterQueue, identity: str, tenants: set[str], *, unseen: int) -> str | None:
    if unseen:
        return f"another tenant may use this ID too, because about {unseen:,} dead-lettered messages were not received"
    consumer = dlq.settings.consumer
    try:
        unfinished = dlq.inbox.open_rows(consumer)
        completed = dlq.inbox.completed_rows(consumer, after=0, before=END_OF_TIME)
        rows = list(islice(chain(unfinished, completed), MAX_ROWS + 1))
    except (ClaimCheckError, ClientError):
        return "another tenant may use this ID too, and the inbox could not be searched"
    if others := _of_other_tenants(rows, identity, tenants):
        return f"several tenants use this ID: {', '.join(sorted(tenants | set(map(tenant_of, others))))}"
    if len(rows) > MAX_ROWS:
        return f"another tenant may use this ID too, and the inbox has more than {MAX_ROWS:,} rows to search"
    return None


def _of_other_tenants(rows: Sequence[InboxRow], identity: str, tenants: set[str]) -> list[InboxRow]:
    ids = EventIds([identity])
    return [row for row in rows if ids.of(row) and tenant_of(row) not in tenants]
