"""Checks that reconciling and deleting payloads takes constant memory, and one request per thousand deletions."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from claim_check.aws.s3 import S3ObjectStore
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.payloads.objects import ListedObject
from claim_check.reconciliation import PayloadReconciliation
from claim_check.reconciliation.runs import MemoryCheckpoint
from claim_check.runtime import Runtime
from claim_check.settings import ReconcilerSettings
from claim_check.spec.limits import MIB
from claim_check.spec.tables import PARTITION_KEY

if TYPE_CHECKING:
    from benchmarks.stand import Stand

FEW: Final = 20_000
MANY: Final = 200_000
THOUSAND: Final = 1000
LIMIT_MIB: Final = 4.0
BUCKET: Final = "payloads"
CONSUMER: Final = "documents"
PREFIX: Final = "payloads/tenants/t-1/DocumentUploaded/"
OLD: Final = datetime(2026, 1, 1, tzinfo=UTC)
HOW: Final = "one consumer, every row completed; the real adapters on made-up clients, a generated listing"


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the peak memory and the S3 delete requests needed to reconcile and delete 200,000 payloads.

    Memory is reported as the increase over the peak for 20,000 payloads.
    """
    stand.say(f"reconciling {MANY:,} payloads")
    added, deletions = child.run(f"{__name__}:reconcile", environment=stand.bare_environment())
    how = f"peak resident memory, less that after {FEW:,} payloads; {HOW}"
    name = f"memory added by reconciling and deleting {MANY:,} payloads"
    yield Figure.at_most(name, round(added / MIB, 2), LIMIT_MIB, unit="MiB", how=how)
    yield Figure.at_most("DeleteObjects for 1,000 payloads", deletions * THOUSAND / MANY, 1, unit="", how=HOW)


class Listing:
    """A fake bucket listing that generates ``count`` payloads, one page at a time."""

    def __init__(self, count: int) -> None:
        self._count = count
        self.requests = 0

    def pages(self, *, bucket: str, prefix: str = "", start_after: str = "") -> Iterator[list[ListedObject]]:  # noqa: ARG002 - required by the interface
        """Yield the whole fake bucket listing in pages of a thousand objects. All arguments are ignored."""
        for start in range(0, self._count, THOUSAND):
            self.requests += 1
            yield [
                ListedObject(key=f"{PREFIX}{number:032x}/{number:064x}", content_length=1, etag="e", last_modified=OLD)
                for number in range(start, min(self._count, start + THOUSAND))
            ]


class Rows:
    """A fake DynamoDB client whose table has a completed inbox row for every key."""

    def batch_get_item(self, *, RequestItems: Any) -> Any:  # noqa: N803 - boto3's argument name
        ((table, asked),) = RequestItems.items()
        return {"Responses": {table: [_item(key[PARTITION_KEY]["S"]) for key in asked["Keys"]]}}

    def query(self, **_: Any) -> Any:
        """Report that there are no unfinished rows."""
        return {"Items": []}


class Deletions:
    """A fake S3 client that counts delete requests."""

    def __init__(self) -> None:
        self.requests = 0

    def delete_objects(self, **_: Any) -> Any:
        self.requests += 1
        return {}


def _item(key: str) -> dict[str, Any]:
    number = int(key.rpartition("#")[2], 16)
    values = {
        PARTITION_KEY: key,
        "state": "COMPLETED",
        "consumer": CONSUMER,
        "sqsMessageId": "s",
        "payloadBucket": BUCKET,
        "payloadKey": f"{PREFIX}{number:032x}/{number:064x}",
    }
    return {name: {"S": value} for name, value in values.items()} | {"updatedAt": {"N": str(OLD.timestamp() + 1)}}


def run(count: int) -> int:
    """Reconcile and delete ``count`` payloads, and return the number of delete requests."""
    deletions = Deletions()
    runtime = Runtime()
    reader = DynamoDbInbox(Rows(), "inbox", sleep=runtime.sleep)  # type: ignore[arg-type]  # the fake has the methods that are used
    no_objects: Any = None  # only used for unfinished rows, and there are none
    reconciliation = PayloadReconciliation(
        ReconcilerSettings(name="bench", bucket=BUCKET, inboxes={}, keep_completed_seconds=0),
        listing=Listing(count),
        objects=no_objects,
        inboxes={CONSUMER: reader},
        outboxes={},
        checkpoint=MemoryCheckpoint(),
        runtime=runtime,
        delete=partial(S3ObjectStore(deletions).remove, BUCKET),  # type: ignore[arg-type]  # the fake has the method that is used
    )
    report = reconciliation.run()
    if report.counts["deleted"] != count:
        raise BenchmarkError(f"not all {count} payloads were deleted: {report.counts}")
    return deletions.requests


def reconcile() -> list[int]:
    """Reconcile a few payloads and then many. Return the growth in peak memory, and the second run's requests."""
    run(FEW)
    before = peak_bytes()
    deletions = run(MANY)
    return [peak_bytes() - before, deletions]
