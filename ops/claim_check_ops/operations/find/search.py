"""Searches all deployed components for events.

The search writes nothing. It receives SQS messages only from dead-letter queues.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from difflib import SequenceMatcher
from itertools import islice
from typing import Final

from claim_check.aws import wiring
from claim_check.errors import ClaimCheckError
from claim_check.settings import ConsumerSettings, IngestSettings, RelaySettings
from claim_check_ops.discovery import deployments
from claim_check_ops.discovery.inventory import Inventory, WorkersUnknown, unreadable, why_unreadable
from claim_check_ops.discovery.start_check import reading_settings_of
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.find.caveats import caveats_among
from claim_check_ops.operations.find.consumers import ConsumerSearch
from claim_check_ops.operations.find.files import read_files
from claim_check_ops.operations.find.outboxes import search_outbox
from claim_check_ops.operations.find.reading import Reading
from claim_check_ops.operations.find.results import FoundEvent, Gap, SearchResult
from claim_check_ops.operations.find.strays import stray_files
from claim_check_ops.shell.suggestions import suggest

MAX_ROWS: Final = 200_000
"""The default limit on the rows read from each table, and on the keys read from each file location."""

_SAMPLE_ROWS: Final = 1000
"""The number of rows to sample from each inbox when suggesting other tenants."""

_OTHER_TENANTS: Final = 5


def search(
    inventory: Inventory,
    environment: Mapping[str, str],
    *,
    tenants: Collection[str] = (),
    ids: Collection[str] = (),
    types: Collection[str] = (),
    since: float | None = None,
    before: float | None = None,
    consumer: str | None = None,
    function: str | None = None,
    max_rows: int = MAX_ROWS,
    on_progress: Callable[[str], object] = lambda _: None,
    receive: Callable[..., Sample] = DeadLetterQueue.sample,
) -> SearchResult:
    """Find the events that match all the criteria.

    An event must have been first seen before ``before``, and last updated at or after ``since``. Both are epoch
    seconds. ``ids`` can also contain a file's name, key, or ``s3://`` address.

    A store that can't be read, or has more than ``max_rows`` rows, is reported as a gap in the result.

    ``receive`` reads a dead-letter queue. Two simultaneous reads hide messages from each other, so if your program also
    reads those queues, pass a function that makes the reads take turns.

    Raises:
        DeploymentNotFound: Nothing is deployed, or the named consumer doesn't exist.
    """
    reading = Reading(
        selection=Selection(tenants=tenants, ids=ids, types=types),
        since=since,
        before=before,
        now=time.time(),
        max_rows=max_rows,
        on_progress=on_progress,
        receive=receive,
    )
    consumers: list[ConsumerSearch] = []
    searched: list[str] = []
    events: list[FoundEvent] = []
    for kind, (deployed, *_) in deployments.deployed(inventory, environment, function=function, consumer=consumer):
        option = deployments.selector(kind, deployed)
        with reading_settings_of(deployed.deployed_name or "Your shell"):
            is_searched = kind in {ConsumerSettings, RelaySettings, IngestSettings}
            settings = kind.from_environment(deployed.variables) if is_searched else None
        if isinstance(settings, ConsumerSettings):
            consumers.append(ConsumerSearch(reading=reading, settings=settings, option=option))
        elif isinstance(settings, RelaySettings):
            searched.append(settings.service or settings.name)
            events += search_outbox(reading, settings, name=searched[-1], option=option)
        elif isinstance(settings, IngestSettings):
            reading.gaps.append(_ingest_gap(settings, option))
    if consumer is None and function is None and ConsumerSettings.variable("consumer") not in environment:
        _check_inventory(reading, inventory)
    if deployments.is_limited_by_shell(environment, function=function, consumer=consumer):
        reading.gaps.append(Gap(kind="elsewhere", place="", text=deployments.LIMITED_BY_SHELL))
    events += _search_consumers(reading, consumers, inventory, {} if function else environment)
    events += stray_files(reading, consumers, _possible_names(ids, events))
    return SearchResult(
        events=sorted(_with_domain_refs(events), key=lambda event: event.time, reverse=True),
        gaps=reading.gaps,
        caveats=caveats_among(reading.gaps, events, reading.selection),
        searched=sorted([*(one.name for one in consumers), *searched]),
        other_tenants=_other_tenants(reading, consumers),
    )


def _possible_names(ids: Collection[str], events: Iterable[FoundEvent]) -> list[str]:
    """Return the ``--id`` values that matched no event, and so may be the names of uploaded files.

    Finding a file by name can require listing a whole bucket, so the caller does that only for these values.
    """
    known = {identity for event in events for identity in event.ids}
    return [identity for identity in ids if identity not in known]


def _ingest_gap(settings: IngestSettings, option: str) -> Gap:
    text = f"An ingest has no tenants or events, so the objects of s3://{settings.bucket} were not searched."
    command = suggest("ingest reconcile", selector=option)
    return Gap(kind="elsewhere", place=settings.service or settings.name, text=text, command=command, hint="ingest")


def _check_inventory(reading: Reading, inventory: Inventory) -> None:
    if functions := unreadable(inventory.functions):
        reading.gaps.append(Gap(kind="failed", place="", text=f"{why_unreadable(*functions)}."))
    try:
        inventory.workers()
    except WorkersUnknown as error:
        reading.gaps.append(Gap(kind="failed", place="", text=f"{error}."))
    inventory.report_updating_stacks()


def _search_consumers(
    reading: Reading, consumers: Sequence[ConsumerSearch], inventory: Inventory, environment: Mapping[str, str]
) -> list[FoundEvent]:
    """Search each consumer's queue, then its inbox, and then its dead-letter queue.

    Messages move through the stores in the same order, so a message that moves during the search isn't missed.
    """
    by_table = defaultdict[str, list[ConsumerSearch]](list)
    for consumer in consumers:
        consumer.count_waiting()
        by_table[consumer.settings.inbox_table].append(consumer)
    readable = {table for table, users in by_table.items() if _read_inbox(reading, table, users)}
    all_locations = [location for consumer in consumers for location in consumer.settings.load_from]
    for consumer in consumers:
        settings = consumer.settings
        if settings.dlq_url is not None:
            with reading.part(consumer.name, "the dead-letter queue"):
                archive = deployments.archive_bucket(inventory, environment, settings.dlq_url)
                consumer.read_dead_letters(archive, with_rows=settings.inbox_table in readable)
        if settings.inbox_table in readable:
            read_files(consumer, wiring.inbox_table(settings.inbox_table), all_locations=all_locations)
    return [event for consumer in consumers for event in consumer.events()]


def _read_inbox(reading: Reading, table: str, consumers: Sequence[ConsumerSearch]) -> bool:
    """Scan an inbox table once for all the consumers that share it. Return whether the table is readable."""
    selection = reading.selection
    readable = False
    with reading.part(", ".join(consumer.name for consumer in consumers), "the inbox") as meter:
        inbox = wiring.inbox_table(table)
        for consumer in consumers:  # read unfinished rows first, so that the row limit only cuts off finished ones
            name = consumer.settings.consumer
            for row in selection.event_ids.rows_by_key(inbox, [name], selection.tenants):
                consumer.add_row(row)
            for row in meter.each(inbox.open_rows(name)):
                readable = True
                consumer.add_row(row)
        readable = True
        changed = inbox.changed_rows(after=reading.since or 0.0, tenants=selection.tenants, on_skipped=meter.add)
        for row in meter.each(changed):
            for consumer in consumers:
                consumer.add_row(row)
    return readable


def _with_domain_refs(events: Sequence[FoundEvent]) -> Iterable[FoundEvent]:
    """Fill in each missing ``domainRef`` from the same event in another consumer or outbox."""
    known = {(event.tenant_id, event.event_id): event.domain_ref for event in events if event.domain_ref is not None}
    for event in events:
        if event.domain_ref is None and event.event_id is not None:
            yield replace(event, domain_ref=known.get((event.tenant_id, event.event_id)))
        else:
            yield event


def _other_tenants(reading: Reading, consumers: Sequence[ConsumerSearch]) -> list[str]:
    """Suggest corrections for a ``--tenant`` value that the search never encountered, because it may be misspelled.

    Returns the known tenants whose names are closest to that value, best match first.
    """
    wanted = set(reading.selection.tenants)
    seen = set(reading.tenants_seen)
    if wanted <= seen or any(gap.kind == "failed" for gap in reading.gaps):
        return []
    for consumer in consumers:
        seen.update(consumer.settings.tenants)
    for table in {consumer.settings.inbox_table for consumer in consumers}:
        with suppress(ClaimCheckError):  # the suggestions are optional
            rows = wiring.inbox_table(table).changed_rows(after=0.0, tenants=(), on_skipped=lambda _: None)
            seen.update(row.tenant_id for row in islice(rows, _SAMPLE_ROWS) if row.tenant_id)
    unknown = wanted - seen
    if not unknown:
        return []

    def similarity(tenant: str) -> float:
        return max(SequenceMatcher(None, tenant.lower(), name.lower()).ratio() for name in unknown)

    return sorted(sorted(seen - wanted), key=similarity, reverse=True)[:_OTHER_TENANTS]
