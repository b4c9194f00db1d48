"""An ingester with an in-memory bucket, ledger, queue, and target table."""

import itertools
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from claim_check.consume.outcomes import Outcome
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import Table
from claim_check.ingest import ObjectChange, S3Ingester
from claim_check.ingest.applying import ApplyDelete, ApplyPut
from claim_check.ingest.ledger import LedgerTable
from claim_check.ingest.reconciliation import LedgerReconciliation
from claim_check.messages.delivery import Delivery, OutgoingMessage
from claim_check.payloads.objects import ObjectReader
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check.runtime import Deadline
from claim_check.settings import IngestSettings, ReconciliationSettings
from claim_check.testing.clock import ManualClock
from claim_check.testing.faults import Faults
from claim_check.testing.ledger import InMemoryLedger
from claim_check.testing.queue import InMemoryQueues
from tests.support.fakes.ingest import BUCKET, FakeBucket
from tests.support.fakes.reconciliation import FakeCheckpoint
from tests.support.fakes.telemetry import RecordedTelemetry

TARGET = Table("target", "key")
TOMBSTONE_SECONDS = 45 * 86_400
QUEUE = "https://sqs.test/1/ingest"
DLQ = "https://sqs.test/1/ingest-dlq"
REMAINING_SECONDS = 60.0
SETTINGS: dict[str, Any] = {"name": "ingest", "bucket": BUCKET, "queue_url": QUEUE, "ledger_table": "ledger"}


def apply_put(change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None:
    content = None if stream is None else stream.read()
    tx.put(
        TARGET,
        {"key": change.key.text, "etag": change.etag, "version": change.version_id, "content": content},
    )


def apply_delete(change: ObjectChange, tx: Transaction) -> None:
    tx.delete(TARGET, {"key": change.key.text})


@dataclass
class IngestWorld:
    versioned: bool = False
    faults: Faults = field(default_factory=Faults)
    clock: ManualClock = field(default_factory=ManualClock)
    telemetry: RecordedTelemetry = field(default_factory=RecordedTelemetry)
    ids: Any = field(default_factory=lambda: itertools.count(1))

    def __post_init__(self) -> None:
        self.bucket = FakeBucket(self.clock, self.faults, versioned=self.versioned)
        self.ledger = InMemoryLedger(self.faults)
        self.checkpoint = FakeCheckpoint(self.faults)
        self.queue = InMemoryQueues(self.clock, self.faults)
        self.queue.create(DLQ)
        self.queue.create(QUEUE)

    def ingester(
        self,
        put: ApplyPut = apply_put,
        delete: ApplyDelete = apply_delete,
        *,
        ledger: LedgerTable | None = None,
        objects: ObjectReader | None = None,
        skew: float = 0,
        **settings: Any,
    ) -> S3Ingester:
        """Create an ingester whose clock is ``skew`` seconds ahead of S3's."""
        runtime = self.clock.runtime(telemetry=self.telemetry, new_id=lambda: f"token-{next(self.ids)}")
        fields = {
            **SETTINGS,
            "dlq_url": DLQ,
            "max_object_bytes": 10**6,
            "concurrency": 4,
            "one_message": False,
            **settings,
        }
        return S3Ingester(
            put,
            delete,
            settings=IngestSettings(**fields, apply_put="", apply_delete="", tombstone_seconds=TOMBSTONE_SECONDS),
            ledger=ledger or self.ledger,
            objects=objects or self.bucket,
            queue=self.queue,
            runtime=replace(runtime, now=lambda: self.clock.now() + skew),
        )

    def reconciliation(self, *, dry_run: bool = False, **options: Any) -> LedgerReconciliation:
        return LedgerReconciliation(
            ReconciliationSettings(**{**SETTINGS, "rate": 10**6, **options}),
            listing=self.bucket,
            ledger=self.ledger,
            checkpoint=self.checkpoint,
            objects=self.bucket,
            queue=self.queue,
            runtime=self.clock.runtime(telemetry=self.telemetry, new_id=lambda: f"run-{next(self.ids)}"),
            dry_run=dry_run,
        )

    # --- Deliveries -------------------------------------------------------------------------------------------------

    def delivery(self, *records: Mapping[str, Any], body: str | None = None, **fields: Any) -> Delivery:
        """Build a message as SQS would deliver it."""
        number = next(self.ids)
        text = json.dumps({"Records": list(records)}) if body is None else body
        return Delivery(
            **{
                "sqs_message_id": f"message-{number}",
                "receipt_handle": f"receipt-{number}",
                "body": text,
                "queue": "ingest",
                "sent_at": self.clock.now(),
                **fields,
            }
        )

    def notify(self, *records: Mapping[str, Any]) -> None:
        """Put a message with these records into the queue."""
        self.queue.send_batch(QUEUE, [OutgoingMessage(body=json.dumps({"Records": list(records)}), attributes={})])

    def process(self, ingester: S3Ingester, delivery: Delivery, *, seconds: float = REMAINING_SECONDS) -> Outcome:
        """Process one message on the calling thread."""
        return ingester.processor.process(
            ingester.read(delivery),
            deadline=Deadline(self.clock.runtime(), seconds),
            lease_seconds=seconds,
            alone=True,
        )

    def handle(self, *records: Mapping[str, Any], ingester: S3Ingester | None = None) -> Outcome:
        return self.process(ingester or self.ingester(), self.delivery(*records))

    def synthetic(self) -> list[str]:
        """Remove the synthetic events from the queue, and return their bodies."""
        return take_all(self.queue, QUEUE)

    # --- What came of it --------------------------------------------------------------------------------------------

    def target(self) -> dict[str, tuple[str | None, str | None]]:
        """Return the version and ETag of every applied object, by key."""
        found: dict[str, tuple[str | None, str | None]] = {}
        for write in self.ledger.applied:
            if write.action == "Delete":
                found.pop(write.key["key"], None)
            else:
                assert write.item is not None
                found[write.key["key"]] = (write.item["version"], write.item["etag"])
        return found

    def truth(self) -> dict[str, tuple[str | None, str | None]]:
        """Return the version and ETag of every object in the bucket, by key."""
        states = {key: self.bucket.current(key) for key in self.bucket.versions}
        return {key: (state.version_id, state.etag) for key, state in states.items() if state is not None}

    def check_order(self) -> None:
        """Check that no effect took an object back to an older state."""
        places: dict[str, int] = {}
        for write in self.ledger.applied:
            key = write.key["key"]
            wanted = None if write.item is None else (write.item["version"], write.item["etag"])
            states = [
                None if state is None else (state.version_id, state.etag)
                for state in self.bucket.history.get(key, [None])
            ]
            place = next((at for at in range(places.get(key, 0), len(states)) if states[at] == wanted), None)
            assert place is not None, f"an older state of {key!r} was applied after a newer one"
            places[key] = place


def take_all(queue: InMemoryQueues, queue_url: str) -> list[str]:
    """Empty a queue, and return the bodies of its messages."""
    bodies = [one.message.body for one in queue.messages(queue_url)]
    queue.create(queue_url)
    return bodies
