"""What an erasure deleted, and what it left, such as payloads in the buckets of other producers, who own them."""

import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from importlib.metadata import version
from typing import Final

from claim_check.access import foreign_locations
from claim_check.settings import ConsumerSettings
from claim_check_ops.shell.text import counted, iso

_NOT_REACHED: Final = (
    "messages in flight or in queues",
    "events in the undelivered queue of a subscription, rule, or producer function, which keeps them for 14 days",
    "logs and traces",
    "backups",
    "your own tables and buckets",
)


@dataclass(kw_only=True)
class ErasureReport:
    """The result of an erasure. Its only personal data is the tenant ID, ``unmatched_ids``, and ``senders_objects``.

    Attributes:
        deleted: The number of items deleted from each store, or that a dry run would delete.
        not_deleted: Data that should have been deleted but wasn't, and needs the operator's attention.
        not_reached: Data that is outside the command's scope.
        unmatched_ids: The values of ``--id`` that matched nothing. It's empty if the run was interrupted.
        senders_objects: The bucket and key of each payload that remains in another producer's bucket.
    """

    command: str = f"claim-check erase {version('claim-check-sqs')}"
    tenant_id: str
    event_hashes: list[str] = field(default_factory=list)
    dry_run: bool
    started_at: str = field(default_factory=lambda: iso(time.time()))
    ended_at: str | None = None
    deleted: Counter[str] = field(default_factory=Counter)
    not_deleted: list[str] = field(default_factory=list)
    not_reached: list[str] = field(default_factory=lambda: list(_NOT_REACHED))
    unmatched_ids: list[str] = field(default_factory=list)
    senders_objects: set[tuple[str, str]] = field(default_factory=set)


def senders_locations(consumers: Iterable[ConsumerSettings], tenant_id: str) -> list[str]:
    locations: set[tuple[str, str]] = set()
    for consumer in consumers:
        if consumer.foreign is not None:
            locations.update(foreign_locations.locations(consumer.foreign, tenant_id))
        locations.update((drop.bucket, drop.prefix) for drop in consumer.load_from if drop.tenant_id == tenant_id)
    return [
        f"objects that another producer has stored in s3://{bucket}/{prefix}" for bucket, prefix in sorted(locations)
    ]


def note_payload(
    report: ErasureReport, consumers: Iterable[ConsumerSettings], bucket: str | None, key: str | None
) -> None:
    if bucket is None or key is None:
        return
    if any(_is_senders_bucket(bucket, consumer) for consumer in consumers):
        report.senders_objects.add((bucket, key))


def _is_senders_bucket(bucket: str, consumer: ConsumerSettings) -> bool:
    if consumer.foreign is not None and bucket in consumer.foreign.bucket_names:
        return True
    return any(drop.bucket == bucket for drop in consumer.load_from)


def payloads_left(report: ErasureReport) -> list[str]:
    counts = Counter(bucket for bucket, _ in report.senders_objects)
    return [
        f"{counted(count, 'payload')} in {bucket}, which belongs to another producer. Fix: send its owner the object "
        "keys to delete. List them with --reveal before or together with --go, which removes them from the inbox. In a "
        "versioned bucket, the owner must delete the versions that hold these payloads"
        for bucket, count in sorted(counts.items())
    ]
