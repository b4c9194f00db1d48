"""Looks for files by name in the parts of a ``load_from`` bucket that no consumer loads."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING

from claim_check.aws.session import shared
from claim_check_ops.operations.find.names import is_named, prefixes_to_list
from claim_check_ops.operations.find.results import IGNORED, FoundEvent
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from mypy_boto3_s3.type_defs import ObjectVersionTypeDef

    from claim_check_ops.operations.find.consumers import ConsumerSearch
    from claim_check_ops.operations.find.reading import Meter, Reading


def stray_files(reading: Reading, consumers: Sequence[ConsumerSearch], names: Collection[str]) -> list[FoundEvent]:
    """Find files that match ``names``, but were uploaded outside every ``load_from`` prefix and so aren't loaded.

    ``names`` holds the file names, keys, or S3 addresses that the operator passed to ``find --id``. A bucket is
    searched only if it has a ``load_from`` location that matches the tenant and event type filters.
    """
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
    for prefix in prefixes_to_list(bucket, names):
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
        reason="it is in the bucket, but outside the prefixes that are loaded",
        file=address,
    )
