"""Searches a consumer's ``load_from`` locations for files that it never received, and for files named by ``--id``."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Final

from claim_check.aws.session import shared
from claim_check.aws.sqs import SqsQueue
from claim_check.inbox import InboxReader
from claim_check.runtime import Runtime
from claim_check.settings import DropLocation
from claim_check.stub_types import ObjectVersionTypeDef
from claim_check_ops.operations.catch_up.missed_files import CatchUp, File
from claim_check_ops.operations.events.meter import Meter
from claim_check_ops.operations.find.results import (
    CHANGED,
    IGNORED,
    NOT_RECEIVED,
    OVERWRITTEN,
    TOO_OLD,
    FoundEvent,
    Gap,
    is_named,
)
from claim_check_ops.operations.find.wording import Omission, Remark
from claim_check_ops.operations.notes import Note
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import iso
lazy from claim_check_ops.operations.find.consumers import ConsumerSearch
lazy from claim_check_ops.operations.find.reading import Reading

_PAGE_KEYS: Final = 1000
"""The number of keys in one page of an S3 listing."""

_STATES: Final = {
    "missed": (NOT_RECEIVED, None),
    "changed": (CHANGED, Note(Remark.CHANGED)),
    "overwritten": (OVERWRITTEN, Note(Remark.OVERWRITTEN)),
    "tooOld": (TOO_OLD, Note(Remark.TOO_OLD)),
}
"""The state and note to display for a file whose content has no inbox row, keyed by its `catch-up` state."""

_ONLY_BY_NAME: Final = frozenset({"overwritten", "tooOld"})
"""The file states that are listed only if ``--id`` names the file. They can be numerous, and are rarely a problem."""


def read_files(consumer: ConsumerSearch, inbox: InboxReader, *, all_locations: Sequence[DropLocation]) -> None:
    """Add the consumer's uploaded files that have no row. One in any of ``all_locations`` isn't reported as ignored."""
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
            after=None if reading.selection.ids else reading.since,  # an old file can have a recent event
        )
        with reading.part(consumer.name, where) as meter:
            for number, files in enumerate(comparison.pages()):
                for file in files:
                    _add(consumer, file, location, all_locations)
                meter.add(_PAGE_KEYS if number else 0)
        tip = Note(Omission.FILE_LOCATION, tenant=location.tenant_id, pattern=f"{where}*{location.suffix}")
        reading.gaps.append(Gap(consumer.name, tip))


def _add(consumer: ConsumerSearch, file: File, location: DropLocation, all_locations: Sequence[DropLocation]) -> None:
    claim = file.claim
    address = f"s3://{claim.bucket}/{claim.key}"
    ids = consumer.reading.selection.ids
    has_name = is_named(address, ids)
    if has_name and file.known.row is not None:
        consumer.add_row_of_file(file.known.row, bucket=claim.bucket, key=claim.key)
    if file.state not in _STATES:
        return
    if not has_name and (file.state in _ONLY_BY_NAME or (ids and file.event.message_id not in ids)):
        return
    state, note = _STATES[file.state]
    if state == NOT_RECEIVED and file.known.row is not None:
        note = Note(Remark.NEWER_UPLOAD)
    event = FoundEvent(
        place=consumer.name,
        time=file.written_at,
        first_seen_at=file.written_at,
        state=state,
        tenant_id=location.tenant_id,
        event_type=location.event_type,
        event_id=file.event.message_id,
        size=claim.content_length,
        file=address,
    )
    if location.contains(claim.bucket, claim.key):
        consumer.add_file(file.known, replace(event, note=note, command=_catch_up(consumer, location)))
    elif file.is_current and not any(other.contains(claim.bucket, claim.key) for other in all_locations):
        reason = str(Note(Remark.WRONG_SUFFIX, suffix=location.suffix))
        consumer.add_file(file.known, replace(event, state=IGNORED, reason=reason))


def _catch_up(consumer: ConsumerSearch, location: DropLocation) -> str:
    words = ["catch-up"]
    if location.prefix:
        words += ["--prefix", location.prefix]
    if consumer.reading.since is not None:
        words += ["--since", iso(consumer.reading.since)]
    return consumer.describe.command(*words)


def stray_files(reading: Reading, consumers: Sequence[ConsumerSearch], names: Collection[str]) -> list[FoundEvent]:
    """Find the files that ``--id`` names outside every ``load_from`` prefix, in the buckets that match the filters."""
    locations = [location for consumer in consumers for location in consumer.settings.load_from]
    places = {
        location.bucket: consumer.name
        for consumer in consumers
        for location in consumer.settings.load_from
        if reading.selection.has_kind(location.tenant_id, location.event_type)
    }
    events = []
    for bucket, place in places.items():
        loaded = tuple(location.prefix for location in locations if location.bucket == bucket)
        if "" in loaded:
            continue
        found = {}
        with reading.part(place, f"the rest of s3://{bucket}", optional=True) as meter:
            for version in _current_versions(bucket, names, meter):
                address = f"s3://{bucket}/{version['Key']}"
                if is_named(address, names) and not version["Key"].startswith(loaded):
                    found[address] = _stray(place, address, version)
        events += reading.in_range(place, found.values(), command=suggest(*reading.any_time))
    return events


def _current_versions(bucket: str, names: Collection[str], meter: Meter) -> Iterator[ObjectVersionTypeDef]:
    paginator = shared().s3.get_paginator("list_object_versions")
    for prefix in _prefixes_to_list(bucket, names):
        for page in paginator.paginate(Bucket=bucket, Prefix=prefix):
            versions = page.get("Versions", [])
            yield from (version for version in versions if version["IsLatest"])
            if page["IsTruncated"]:
                meter.add(len(versions) + len(page.get("DeleteMarkers", [])))


def _stray(place: str, address: str, version: ObjectVersionTypeDef) -> FoundEvent:
    written_at = version["LastModified"].timestamp()
    return FoundEvent(
        place=place,
        time=written_at,
        first_seen_at=written_at,
        state=IGNORED,
        size=version["Size"],
        reason=str(Note(Remark.WRONG_PREFIX)),
        file=address,
    )


def _prefixes_to_list(bucket: str, names: Collection[str]) -> list[str]:
    """Return the prefixes to look under. The whole bucket comes last, because the search stops at its row limit."""
    own = f"s3://{bucket}/"
    keys = [name.removeprefix(own) for name in names if name.startswith(own)]
    without_bucket = [name for name in names if not name.startswith("s3://")]
    return [*filter(None, keys), *without_bucket, *([""] if without_bucket else [])]
