"""Erases dead-lettered messages."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from claim_check.dead_letters.archive import UnreadableDelivery
from claim_check.errors import UntrustedReference
from claim_check.messages.delivery import Delivery, queue_name
from claim_check.settings import ForeignMessages
from claim_check_ops.operations.dlq.queue import WINDOW, DeadLetterQueue
from claim_check_ops.operations.dlq.sources import Source
from claim_check_ops.operations.dlq.views import why_unseen
from claim_check_ops.operations.erase.report import ErasureReport, note_payload
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.originals import object_of_message
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted


def erase_messages(
    dlqs: Sequence[DeadLetterQueue],
    selection: Selection,
    report: ErasureReport,
    *,
    left_to_others: list[str],
    on_found: Callable[[str], None] = lambda _: None,
) -> Iterator[int]:
    """Delete the selected dead letters. Report one that can't be decoded, if it's unclear whether it matches.

    ``dlqs`` has the same queue once for each of its consumers, whose settings decode it. Other consumers' messages
    stay, and are named in ``left_to_others``. ``on_found`` receives the inbox key of each match that has one.
    """
    dlq = dlqs[0]
    of_others = defaultdict[str, list[str]](list)
    with dlq.sources(set()) as sources:
        for source in reversed(sources):  # the archive is last, because DlqMonitor may be moving messages to it
            unseen = source.count_at_start()
            backlog = source.backlog
            keeps_arriving = False
            while window := source.take(WINDOW):
                messages = _read(dlqs, window, source.name)
                named = [message for message in messages if _is_named(message, selection)]
                for message in named:
                    if message.inbox_key is not None:
                        on_found(message.inbox_key)
                    if message.origin == "other":
                        of_others[message.source_queue or "-"].append(message.id)
                own = [message for message in named if message.origin != "other"]
                _note_payloads(own, dlqs, report)
                selected = [message.delivery for message in own]
                keeps_arriving |= any(map(backlog.is_probably_newer, selected))
                refused = () if report.dry_run else source.remove(selected)
                report.not_deleted += [f"dead-lettered message {identity}" for identity in refused]
                report.not_deleted += _uncertain_lines(messages, dlqs, selection)
                report.not_deleted += _unreadable_lines(window, dlq)
                unseen -= len(messages)
                yield len(selected) - len(refused)
                source.keep()
            report.not_deleted += _unsearched_lines(source, dlq, max(unseen, backlog.missed))
            if keeps_arriving and backlog.is_over:
                report.not_deleted.append(
                    f"matching dead letters of {dlq.settings.consumer} are still arriving. "
                    "Fix: stop their producer, and run this command again"
                )
    left_to_others.extend(_other_queue_lines(of_others, dlq, selection, report.tenant_id))


def _uncertain_lines(
    messages: Sequence[DeadLetteredMessage], dlqs: Sequence[DeadLetterQueue], selection: Selection
) -> Iterator[str]:
    for message in messages:
        owners = [dlq for dlq in dlqs if queue_name(dlq.settings.queue_url) == message.source_queue] or dlqs
        if _may_be_selected(message, selection):
            problem = "is not a valid event, but mentions the tenant or an event that you are erasing"
        elif any(_may_have_tenant(message, selection, dlq.settings.foreign) for dlq in owners):
            problem = "cannot be decoded here, and may contain data that you are erasing"
        else:
            continue
        fix = _check_and_delete(message, owners[0])
        yield f"dead-lettered message {message.id} of {owners[0].settings.consumer} {problem}. Fix: {fix}"


def _unreadable_lines(window: Sequence[Delivery], dlq: DeadLetterQueue) -> list[str]:
    return [
        f"archived message {delivery.sqs_message_id} of {dlq.settings.consumer} cannot be read: {delivery.error}"
        for delivery in window
        if isinstance(delivery, UnreadableDelivery)
    ]


def _unsearched_lines(source: Source, dlq: DeadLetterQueue, unseen: int) -> Iterator[str]:
    if unseen > 0 or source.at_limit:
        missed = counted(max(1, unseen), "dead-lettered message")
        why = why_unseen(at_limit=source.at_limit)
        yield f"about {missed} of {dlq.settings.consumer} could not be searched: {why}"


def _other_queue_lines(
    ids_by_queue: Mapping[str, list[str]], dlq: DeadLetterQueue, selection: Selection, tenant_id: str
) -> Iterator[str]:
    for queue, ids in ids_by_queue.items():
        filters = (
            [word for identity in ids for word in ("--id", identity)] if selection.ids else ["--tenant", tenant_id]
        )
        delete = _delete(dlq, "--source-queue", queue, *filters)
        yield (
            f"{counted(len(ids), 'message')} in the dead-letter queue of {dlq.settings.consumer} came from the queue "
            f"{queue}. Fix: erase the data of that queue's consumer, or {delete}"
        )


def _check_and_delete(message: DeadLetteredMessage, dlq: DeadLetterQueue) -> str:
    """Suggest commands that name the message's consumer, because they wouldn't find it under another."""
    show = suggest("dlq show", message.id, reveal=True, consumer=dlq.settings.service)
    return f"check it with `{show}`. To erase it, {_delete(dlq, '--id', message.id)}"


def _delete(dlq: DeadLetterQueue, *options: str) -> str:
    command = suggest("dlq delete", *options, tenant=None, consumer=dlq.settings.service)
    return f"run `{command}` with --go, and remove the backup file that it writes"


def _read(dlqs: Sequence[DeadLetterQueue], window: Sequence[Delivery], source: str) -> list[DeadLetteredMessage]:
    candidates = zip(*(dlq.inspector.read(window, source=source) for dlq in dlqs), strict=True)
    order = ("own", "unsure", "other")
    return [min(decoded, key=lambda message: order.index(message.origin)) for decoded in candidates]


def _note_payloads(
    messages: Sequence[DeadLetteredMessage], dlqs: Sequence[DeadLetterQueue], report: ErasureReport
) -> None:
    """Add each payload's location to the report, except an untrusted one, which could be another tenant's."""
    consumers = [dlq.settings for dlq in dlqs]
    for message in messages:
        if not isinstance(message.refusal, UntrustedReference):
            note_payload(report, consumers, *object_of_message(message))


def _may_have_tenant(message: DeadLetteredMessage, selection: Selection, foreign: ForeignMessages | None) -> bool:
    """Return whether a decoder, a ``load_from`` prefix, or a default could give an unparsed message this tenant."""
    if message.envelope is not None or message.origin == "other":
        return False
    if isinstance(message.delivery, UnreadableDelivery) or _is_named(message, selection):  # already handled
        return False
    if message.by_decoder or (message.of_files and message.refusal is None):
        return True
    if foreign is None:
        return False
    return not selection.ids and message.known_tenant is None and foreign.default_tenant in selection.tenants


def _is_named(message: DeadLetteredMessage, selection: Selection) -> bool:
    if message.inbox_key is not None:
        return selection.has_key(message.inbox_key)
    if message.by_decoder:  # the decoder may return a different tenant than the attribute has
        return False
    return not selection.ids and message.known_tenant in selection.tenants


def _may_be_selected(message: DeadLetteredMessage, selection: Selection) -> bool:
    """Return whether an unparsed message mentions a selected ID or tenant, and isn't known to be another's."""
    if message.envelope is not None or message.origin == "other" or _is_named(message, selection):
        return False
    if message.known_tenant not in {None, *selection.tenants}:
        return False
    names = "|".join(map(re.escape, selection.ids or selection.tenants))
    return re.search(rf"(?<![\w.-])({names})(?!\.?[\w-])", message.delivery.body) is not None
