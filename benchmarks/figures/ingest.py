"""Checks that reconciling a bucket with its ledger takes constant memory, using the real AWS adapters."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import peak_bytes
from claim_check.aws.s3 import S3ObjectStore
from claim_check.ingest.reconciliation import LedgerReconciliation
from claim_check.ingest.table import DynamoDbLedger
from claim_check.messages.delivery import OutgoingMessage, SendResult
from claim_check.reconciliation.runs import MemoryCheckpoint
from claim_check.runtime import Runtime
from claim_check.settings import ReconciliationSettings
from claim_check.spec import tables
from claim_check.spec.limits import MIB
from claim_check.spec.tables import LEDGER_SHARDS, PARTITION_KEY, SORT_KEY

if TYPE_CHECKING:
    from collections.abc import Sequence

    from benchmarks.stand import Stand

FEW: Final = 20_000
MANY: Final = 200_000
DIFFERENT: Final = 10_000
"""Every object at this interval has a different ETag in the ledger."""

LIMIT_MIB: Final = 4.0

_PAGE: Final = 1000
_ETAG: Final = "d41d8cd98f00b204e9800998ecf8427e"
_WRITTEN: Final = datetime(2026, 1, 1, tzinfo=UTC)


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure how much the peak memory grows with ten times as many objects."""
    stand.say(f"reconciling {MANY:,} objects with their ledger")
    added = child.run(f"{__name__}:added_bytes", environment=stand.bare_environment())
    how = f"peak resident memory, less that after {FEW:,} objects; the real adapters on made-up clients"
    name = f"memory added by comparing {MANY:,} objects with their ledger"
    yield Figure.at_most(name, round(added / MIB, 2), LIMIT_MIB, unit="MiB", how=how)


def added_bytes() -> int:
    """Reconcile a small bucket and then a large one, and return the growth in peak memory, in bytes."""
    _reconcile(FEW)
    before = peak_bytes()
    differences = _reconcile(MANY)
    if differences != MANY // DIFFERENT:
        raise BenchmarkError(f"{differences} differences were found, not {MANY // DIFFERENT}")
    return peak_bytes() - before


def _reconcile(objects: int) -> int:
    client: Any = _Client(objects)
    settings = ReconciliationSettings(
        name="bench", bucket="bench", queue_url="https://queue", ledger_table="ledger", rate=10**6
    )
    source: Any = None  # only used for deleted objects, and there are none
    reconciliation = LedgerReconciliation(
        settings,
        listing=S3ObjectStore(client),
        ledger=DynamoDbLedger(client, "ledger"),
        checkpoint=MemoryCheckpoint(),
        objects=source,
        queue=_Queue(),
        runtime=Runtime(),
    )
    return reconciliation.run().counts["changed"]


class _Client:
    """A fake S3 and DynamoDB client that generates the listing and the ledger's rows on demand."""

    def __init__(self, objects: int) -> None:
        self._objects = objects

    def list_objects_v2(self, *, StartAfter: str = "", ContinuationToken: str = "", **_: Any) -> dict[str, Any]:  # noqa: N803 - boto3's argument names
        after = ContinuationToken or StartAfter
        first = int(after) + 1 if after else 0
        last = min(first + _PAGE, self._objects)
        listed = [
            {"Key": _key(number), "Size": 0, "ETag": f'"{_ETAG}"', "LastModified": _WRITTEN}
            for number in range(first, last)
        ]
        return {"Contents": listed, "IsTruncated": last < self._objects, "NextContinuationToken": _key(last - 1)}

    def query(self, *, Limit: int, **request: Any) -> dict[str, Any]:  # noqa: N803 - boto3's argument name
        shard = request["ExpressionAttributeValues"][":pk"]["S"]
        start = request.get("ExclusiveStartKey")
        step = LEDGER_SHARDS
        first = int(start[SORT_KEY]["S"]) + step if start else tables.ledger_shards("bench").index(shard)
        numbers = range(first, self._objects, step)[:Limit]
        answer: dict[str, Any] = {"Items": [_item(shard, number) for number in numbers]}
        if len(numbers) == Limit:
            answer["LastEvaluatedKey"] = {SORT_KEY: {"S": _key(numbers[-1])}}
        return answer


def _item(shard: str, number: int) -> dict[str, Any]:
    return {
        PARTITION_KEY: {"S": shard},
        SORT_KEY: {"S": _key(number)},
        "state": {"S": "PRESENT"},
        "revision": {"S": "0b7e1a52-0000-4000-8000-000000000000"},
        "sequencer": {"S": "0055AED6DCD90281E5"},
        "exact": {"BOOL": True},
        "kind": {"S": "ObjectCreated:Put"},
        "etag": {"S": _ETAG if number % DIFFERENT else "other"},
        "size": {"N": "0"},
        "appliedAt": {"N": "1783332930"},
    }


def _key(number: int) -> str:
    return f"{number:012d}"


class _Queue:
    """A fake queue that accepts every message."""

    def send_batch(self, queue_url: str, messages: Sequence[OutgoingMessage]) -> list[SendResult]:  # noqa: ARG002 - required by the interface
        return [SendResult(sqs_message_id="taken") for _ in messages]

    def change_visibility(self, queue_url: str, changes: Sequence[Any]) -> list[Any]:  # noqa: ARG002 - required by the interface
        return []

    def receive_batch(self, queue_url: str, **_: Any) -> list[Any]:  # noqa: ARG002 - required by the interface
        return []

    def delete_batch(self, queue_url: str, receipt_handles: Sequence[str]) -> list[str]:  # noqa: ARG002 - required by the interface
        return []
