"""Searches the locations of ``load_from`` for files that their consumer has never received."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from claim_check import tables
from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.runtime import Runtime
from claim_check_ops.catch_up.missed_files import CatchUp, File
from claim_check_ops.find.results import IGNORED, NOT_RECEIVED, FoundEvent, Gap
from claim_check_ops.terminal import iso

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxReader
    from claim_check.settings import DropLocation
    from claim_check_ops.find.consumers import ConsumerSearch

_PAGE_KEYS: Final = 1000
"""Keys that S3 lists with one request."""


def read_files(consumer: ConsumerSearch, inbox: InboxReader, *, all_locations: Sequence[DropLocation]) -> None:
    """Add the files without inbox rows. ``all_locations`` are those of all consumers: what they load is not ignored."""
    reading = consumer.reading
    for location in consumer.settings.load_from:
        reading.tenants_seen.add(location.tenant_id)
        if not reading.selection.has_kind(location.tenant_id, location.event_type):
            continue
        where = f"s3://{location.bucket}/{location.prefix}"
        comparison = CatchUp(
            settings=replace(consumer.settings, load_from=(location._replace(suffix=""),)),
            s3=shared().s3,
            inbox=inbox,
            queue=SqsQueue(shared().sqs),
            runtime=Runtime(),
            after=reading.since,
        )
        with reading.part(consumer.name, where) as meter:
            for number, files in enumerate(comparison.pages()):
                for file in files:
                    if file.state == "missed":
                        _add(consumer, file, location, all_locations)
                meter.add(_PAGE_KEYS if number else 0)
        text = f"Files of {location.tenant_id} are loaded only from {where}*{location.suffix}."
        reading.gaps.append(Gap(kind="elsewhere", place=consumer.name, text=text))


def _add(consumer: ConsumerSearch, file: File, location: DropLocation, all_locations: Sequence[DropLocation]) -> None:
    claim = file.claim
    ids = consumer.reading.selection.ids
    if ids and file.event.message_id not in ids:
        return
    dropped_at = file.event.occurred_at.timestamp() if file.event.occurred_at else consumer.reading.now
    event = FoundEvent(
        place=consumer.name,
        time=dropped_at,
        first_seen_at=dropped_at,
        state=NOT_RECEIVED,
        tenant_id=location.tenant_id,
        event_type=location.event_type,
        event_id=file.event.message_id,
        size=claim.content_length,
        file=f"s3://{claim.bucket}/{claim.key}",
    )
    key = tables.inbox_key(
        consumer=consumer.settings.consumer, tenant_id=location.tenant_id, idempotency_key=file.event.idempotency_key
    )
    if location.contains(claim.bucket, claim.key):
        consumer.add_file(key, replace(event, command=_catch_up(consumer, location)))
    elif not any(other.contains(claim.bucket, claim.key) for other in all_locations):
        consumer.add_file(key, replace(event, state=IGNORED, reason=f"its name does not end with {location.suffix}"))


def _catch_up(consumer: ConsumerSearch, location: DropLocation) -> str:
    words = ["catch-up"]
    if location.prefix:
        words += ["--prefix", location.prefix]
    if consumer.reading.since is not None:
        words += ["--after", iso(consumer.reading.since)]
    return consumer.command(*words)
