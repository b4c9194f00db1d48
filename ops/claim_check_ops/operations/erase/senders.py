"""Reports payloads in other producers' buckets. Those producers own them, so ``erase`` doesn't delete them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.shell.terminal import counted


def senders_locations(consumers: Iterable[ConsumerSettings], tenant_id: str) -> list[str]:
    """Return a report line for each S3 prefix where another producer may have stored the tenant's payloads."""
    locations: set[tuple[str, str]] = set()
    for consumer in consumers:
        if consumer.foreign is not None:
            locations.update(consumer.foreign.locations(tenant_id))
        locations.update((drop.bucket, drop.prefix) for drop in consumer.load_from if drop.tenant_id == tenant_id)
    return [
        f"objects that another producer has stored in s3://{bucket}/{prefix}" for bucket, prefix in sorted(locations)
    ]


def note_payload(
    report: ErasureReport, consumers: Iterable[ConsumerSettings], bucket: str | None, key: str | None
) -> None:
    """Add an erased event's payload to the report if it's in another producer's bucket."""
    if bucket is None or key is None:
        return
    if any(_is_senders_bucket(bucket, consumer) for consumer in consumers):
        report.senders_objects.add((bucket, key))


def _is_senders_bucket(bucket: str, consumer: ConsumerSettings) -> bool:
    if consumer.foreign is not None and bucket in consumer.foreign.bucket_names:
        return True
    return any(drop.bucket == bucket for drop in consumer.load_from)


def payloads_left(report: ErasureReport) -> list[str]:
    """Return a report line for each bucket that still holds payloads of the erased events."""
    counts = Counter(bucket for bucket, _ in report.senders_objects)
    return [
        f"{counted(count, 'payload')} in {bucket}, which belongs to another producer. Fix: send its owner the object "
        "keys to delete. List them with --reveal before or together with --go, which removes them from the inbox. In a "
        "versioned bucket, the owner must delete the versions that hold these payloads"
        for bucket, count in sorted(counts.items())
    ]
