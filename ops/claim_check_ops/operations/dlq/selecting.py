"""Finds the dead letters that an operator means, and makes sure that an ID can't refer to another tenant's event.

Event IDs are unique only within a tenant. Checking the received messages isn't enough, because the event that the
operator means may have completed by now, or SQS may not have returned its message.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from itertools import chain, islice

from botocore.exceptions import ClientError

from claim_check.errors import ClaimCheckError, InvalidSetting
from claim_check.inbox import InboxRow, Status
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops.operations.defaults import MAX_LOOKUP_ROWS
from claim_check_ops.operations.dlq.queue import AT_LIMIT, DeadLetterQueue, Observer, Sample
from claim_check_ops.operations.dlq.uploads import dropped_original
from claim_check_ops.operations.dlq.views import why_unseen
from claim_check_ops.operations.events.advice import next_step
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.lookup import END_OF_TIME, EventIds, find, several_tenants, tenant_of
from claim_check_ops.operations.events.selection import Selection, if_expired
from claim_check_ops.shell.suggestions import suggest


class NoSuchMessage(Exception):
    """No message has the ID. The text is a whole report, which says where else to look."""


class PartlyRead(ClaimCheckError):
    """Nothing was found in the part of a dead-letter queue that SQS returned."""


def selected_messages(sample: Sample, selection: Selection, now: float) -> list[DeadLetteredMessage]:
    """Return the messages that match at ``now``. Raise if there are only others, or if an ID is ambiguous."""
    selected = [message for message in sample.messages if selection.matches(message, now=now)]
    if sample.messages and not selected:
        kinds = Counter(message.kind for message in sample.messages)
        raise no_match(selection, kinds, unseen=sample.unseen, at_limit=sample.at_limit)
    selection.refuse_ambiguous((message.tenant_id, message.ids) for message in selected)
    return selected


def no_match(
    selection: Selection, kinds: Counter[tuple[str, str, str]], *, unseen: int, at_limit: bool
) -> ClaimCheckError:
    """Return the error for filters that match nothing. At SQS's limit they may be right, so it's no usage error."""
    error = selection.without_match(kinds, unseen=unseen)
    return PartlyRead(f"{error}. {AT_LIMIT}") if at_limit else error


def messages_with_id(
    dlq: DeadLetterQueue, sample: Sample, identity: str, *, tenant: str | None = None
) -> list[DeadLetteredMessage]:
    """Return the messages that have this ID, or raise `NoSuchMessage`."""
    if named := [message for message in sample.messages if identity in message.ids]:
        return named
    why = why_unseen(at_limit=sample.at_limit)
    unseen = f" About {sample.unseen:,} more could not be received: {why}." if sample.unseen else ""
    fix = f" Fix: take an ID from `{suggest('dlq list --messages')}`" if sample.seen and not sample.at_limit else ""
    advice = _advice_if_unfinished(dlq, identity, tenant) or f"{if_expired()}{fix}"
    raise NoSuchMessage(
        f"{identity} is not among the dead-lettered messages ({sample.seen:,} searched).{unseen} {advice}"
    )


def _advice_if_unfinished(dlq: DeadLetterQueue, identity: str, tenant: str | None) -> str | None:
    if dlq.ingest is not None:
        return None
    now = dlq.runtime.now()
    try:
        rows = find(dlq.inbox, identity, consumer=dlq.settings.consumer, tenant=tenant)
    except ClaimCheckError, ClientError:  # permission to search the inbox is optional
        return None
    for row in rows:
        # The message of a stuck row may really have expired.
        if row.is_unfinished and not row.is_stuck(now, after_seconds=DEFAULT_STUCK_SECONDS):
            return next_step(row, dlq.settings, now=now, then="run this command again once it's dead-lettered")
    return None


def unmatched_ids(
    observer: Observer, selection: Selection, seen_ids: Collection[str], *, is_partial: bool
) -> list[str]:
    """Warn of the values of --id that selected nothing, and return them. After a partial read, they may be right."""
    unmatched = selection.ids_not_among(seen_ids)
    problem = f"no selected message has this ID. {if_expired()} Fix: check the ID and the other options"
    if is_partial:
        problem = "is not among the messages that were read."
    for identity in unmatched:
        observer.warn(f"--id {identity}: {problem}")
    return unmatched


def ids_of(messages: Iterable[DeadLetteredMessage]) -> set[str]:
    return {identity for message in messages for identity in message.ids}


def unambiguous(
    dlq: DeadLetterQueue,
    selection: Selection,
    *,
    now: float,
    further: Callable[[Sample], Iterable[DeadLetteredMessage]] = lambda _: (),
    heartbeat: Callable[[], object] = lambda: None,
) -> Selection:
    """Before anything is changed, narrow a selection by ID to the messages that `checked_selection` finds.

    ``further`` returns more messages to consider. ``heartbeat`` is called regularly, and may raise.
    """
    if not selection.can_be_ambiguous:
        return selection
    dlq.watch_fifo_archive(heartbeat)
    sample = dlq.sample(bodies=False, on_progress=lambda *_: heartbeat())
    sample.messages += further(sample)
    selected = checked_selection(dlq, sample, selection, now)
    return replace(selection, sqs_ids={message.id for message in selected} or selection.ids)


def checked_selection(
    dlq: DeadLetterQueue, sample: Sample, selection: Selection, now: float
) -> list[DeadLetteredMessage]:
    selected = selected_messages(sample, selection, now)
    if selection.can_be_ambiguous:
        check_other_tenants(dlq, list(selection.ids), selected, unseen=sample.unseen)
    return selected


def require_certain_tenant(
    dlq: DeadLetterQueue, identity: str, named: Sequence[DeadLetteredMessage], *, unseen: int
) -> None:
    """Search all rows for other tenants. On a large inbox it raises, so ``delete`` and ``redrive`` can't use it."""
    tenants = _tenants_in_doubt(dlq, identity, named)
    if tenants and (doubt := _doubt(dlq, identity, tenants, unseen=unseen)):
        raise InvalidSetting(
            f"{identity}: {doubt}. The message that was found belongs to {', '.join(sorted(tenants))}. "
            "Fix: add --tenant, or use the SQS message ID"
        )


def check_other_tenants(
    dlq: DeadLetterQueue, ids: Sequence[str], selected: Sequence[DeadLetteredMessage], *, unseen: int = 0
) -> None:
    """Warn if another tenant has an unfinished or deleted event with an ID. Raise if it may be ``unseen``."""
    in_doubt = {identity: tenants for identity in ids if (tenants := _tenants_in_doubt(dlq, identity, selected))}
    if not in_doubt:
        return
    try:
        rows = list(islice(dlq.inbox.open_rows(dlq.settings.consumer), MAX_LOOKUP_ROWS))
    except ClaimCheckError, ClientError:  # permission to search the inbox is optional
        dlq.observer.warn("Warning: The inbox could not be searched for other tenants with this ID.")
        return
    for identity, tenants in in_doubt.items():
        others = _of_other_tenants(rows, identity, tenants)
        problem = several_tenants(tenants.union(map(tenant_of, others)))
        if unseen and any(row.status is Status.DEAD_LETTERED for row in others):
            raise InvalidSetting(f"--id {identity}: {problem}. Fix: add --tenant")
        if others:
            dlq.observer.warn(f"Warning: {identity}: {problem}. Selected: {', '.join(sorted(tenants))}.")


def _tenants_in_doubt(dlq: DeadLetterQueue, identity: str, messages: Sequence[DeadLetteredMessage]) -> set[str]:
    """Return the tenants whose messages have an ID, unless it's unique, as an SQS message ID or a dropped file's is."""
    if len(dlq.settings.tenants) == 1 or dlq.ingest is not None:
        return set()
    return {
        event.tenant_id
        for message in messages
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
        rows = list(islice(chain(unfinished, completed), MAX_LOOKUP_ROWS + 1))
    except ClaimCheckError, ClientError:
        return "another tenant may use this ID too, and the inbox could not be searched"
    if others := _of_other_tenants(rows, identity, tenants):
        return several_tenants(tenants.union(map(tenant_of, others)))
    if len(rows) > MAX_LOOKUP_ROWS:
        return f"another tenant may use this ID too, and the inbox has more than {MAX_LOOKUP_ROWS:,} rows to search"
    return None


def _of_other_tenants(rows: Sequence[InboxRow], identity: str, tenants: set[str]) -> list[InboxRow]:
    ids = EventIds([identity])
    return [row for row in rows if ids.of(row) and tenant_of(row) not in tenants]
