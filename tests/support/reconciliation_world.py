"""Fakes for tests of payload reconciliation: a bucket, two consumers, an outbox, and events in any state."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from claim_check.inbox import InboxRow
from claim_check.outbox.rows import OutboxRow
from claim_check.reconciliation import Finding, PayloadReconciliation, Report
from claim_check.settings import ReconcilerSettings
from claim_check.spec import object_keys, tables
from claim_check.spec.tables import InboxState, OutboxState
from claim_check.testing.clock import ManualClock
from claim_check.testing.faults import Faults
from claim_check.testing.objects import InMemoryObjects
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.fakes.object_listing import FakeListing
from tests.support.fakes.outbox_table import FakeOutboxTable
from tests.support.fakes.reconciliation import FakeCheckpoint
from tests.support.fakes.telemetry import RecordedTelemetry

BUCKET = "payloads-bucket"
TENANT = "t-1"
EVENT_TYPE = "DocumentUploaded"
HOUR = 3600
DAY = 86_400
SETTINGS = ReconcilerSettings(name="nightly", bucket=BUCKET, inboxes={}, grace_seconds=DAY)


def key_of(name: str, *, generation: int = 0, content: str | None = None) -> str:
    sha256 = hashlib.sha256((content or name).encode()).hexdigest()
    return object_keys.object_key(
        tenant_id=TENANT, event_type=EVENT_TYPE, idempotency_key=name, sha256=sha256, generation=generation
    )


@dataclass
class ReconciliationFakes:
    """The in-memory services, which all share `faults`."""

    faults: Faults = field(default_factory=Faults)
    clock: ManualClock = field(default_factory=ManualClock)
    inbox: dict[str, InboxRow] = field(default_factory=dict)
    telemetry: RecordedTelemetry = field(default_factory=RecordedTelemetry)
    consumers: tuple[str, ...] = ("documents", "search")
    findings: list[Finding] = field(default_factory=list)
    deleted: dict[str, str] = field(default_factory=dict)
    locked: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.listing = FakeListing(self.faults, page_size=100)
        self.objects = InMemoryObjects(self.clock, self.faults)
        self.outbox = FakeOutboxTable(faults=self.faults)
        self.checkpoint = FakeCheckpoint(self.faults)
        self.runtime = self.clock.runtime(telemetry=self.telemetry)

    # --- What there is ----------------------------------------------------------------------------------------------

    def put(self, name: str, *, age: float = 30 * DAY, key: str | None = None) -> str:
        """Write an event's object, and return its key."""
        key = key or key_of(name)
        self.listing.add(BUCKET, [key], at=self.clock.now() - age)
        self.objects._write(BUCKET, key, b"x", "text/plain", {})
        return key

    def received(
        self,
        name: str,
        state: InboxState,
        *,
        consumer: str = "documents",
        key: str | None = None,
        **fields: Any,
    ) -> InboxRow:
        row = InboxRow(
            key=tables.inbox_key(consumer=consumer, tenant_id=TENANT, idempotency_key=name),
            state=state,
            consumer=consumer,
            sqs_message_id=f"sqs-{name}",
            tenant_id=TENANT,
            event_type=EVENT_TYPE,
            message_id=name,
            payload_bucket=BUCKET,
            payload_key=key or key_of(name),
        )
        self.inbox[row.key] = replace(row, **fields)
        return self.inbox[row.key]

    def staged(self, name: str, state: OutboxState, *, key: str | None = None) -> OutboxRow:
        row = OutboxRow(
            key=tables.outbox_key(destination="documents", tenant_id=TENANT, id_hash=object_keys.id_hash(name)),
            state=state,
            destination="documents",
            tenant_id=TENANT,
            event_type=EVENT_TYPE,
            message_id=name,
            fingerprint="f",
            staged_at=self.clock.now(),
            payload_bucket=BUCKET,
            payload_key=key or key_of(name),
        )
        self.outbox.items[row.key] = row
        return row

    def completed(self, name: str, *consumers: str, days: float = 8, **fields: Any) -> list[InboxRow]:
        """Record that consumers completed an event the given number of days ago."""
        fields = {"updated_at": self.clock.now() - days * DAY, **fields}
        return [self.received(name, "COMPLETED", consumer=one, **fields) for one in consumers or self.consumers]

    # --- What is done -----------------------------------------------------------------------------------------------

    def remove(self, versions: Mapping[str, str]) -> Mapping[str, str]:
        """Delete versions, unless they are locked."""
        with self.faults.around("remove"):
            self.deleted |= {key: version for key, version in versions.items() if key not in self.locked}
            for key in self.deleted:
                self.listing.objects.pop((BUCKET, key), None)
            return {key: self.locked[key] for key in versions if key in self.locked}

    def reconciliation(self, **settings: Any) -> PayloadReconciliation:
        """Create a reconciliation, as a cold start would."""
        return PayloadReconciliation(
            replace(SETTINGS, **settings),
            listing=self.listing,
            objects=self.objects,
            inboxes=dict.fromkeys(self.consumers, FakeInboxReader(self.inbox, self.faults)),
            outboxes={"documents": self.outbox},
            checkpoint=self.checkpoint,
            runtime=self.runtime,
            on_finding=self.findings.append,
            delete=self.remove,
        )

    def run(self, **settings: Any) -> Report:
        return self.reconciliation(**settings).run()

    def tick(self, *, seconds: float = 600, **settings: Any) -> Report:
        return self.reconciliation(**settings).run_if_due(remaining_seconds=seconds)
