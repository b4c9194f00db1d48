"""Adapts the ``dlq`` commands to an ingest, whose messages are S3 notifications and have no inbox rows."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from claim_check.dead_letters.messages import dead_letter_reason
from claim_check.errors import AccessDenied, PermanentError, Unavailable, UntrustedReference
from claim_check.inbox import InboxRow
from claim_check.ingest.events import ObjectEvent, ObjectState
from claim_check.ingest.ledger import matches_event
from claim_check.ingest.notifications import parse
from claim_check.messages.delivery import Delivery
from claim_check.payloads.objects import ObjectReader
from claim_check.publish.parallel import ParallelCalls
from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check_ops.operations.events.dead_letters import UNTRACED, DeadLetteredMessage
from claim_check_ops.operations.events.inspector import without_frames
from claim_check_ops.operations.events.payload_checks import PayloadCheck
from claim_check_ops.operations.events.source_queues import Origins


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetteredNotification(DeadLetteredMessage):
    """An S3 event notification that an `S3Ingest` dead-lettered, with the object events parsed from its body."""

    events: Sequence[ObjectEvent] = ()

    @property
    def reason(self) -> str:
        if self.dead_lettered is not None:
            return self.dead_lettered.error_code
        return UNTRACED if self.refusal is None else self.refusal.code

    @property
    def known_type(self) -> str | None:
        return self.events[0].kind if self.events else None

    @property
    def payload_bytes(self) -> int:
        return sum(event.size or 0 for event in self.events)


class NotificationInspector:
    """Parses dead-lettered S3 event notifications in the same way as the `S3Ingest` that first received them."""

    def __init__(
        self, settings: IngestSettings, origins: Origins, objects: ObjectReader | None = None, *, parallel: int = 1
    ) -> None:
        """Without ``objects``, it doesn't look for archived objects."""
        self._objects = objects
        self._parallel = parallel
        self._settings = settings
        self._origins = origins

    def read(self, deliveries: Sequence[Delivery], *, source: str) -> list[DeadLetteredMessage]:
        return [self._decode(delivery, source) for delivery in deliveries]

    def check_payloads(self, messages: Sequence[DeadLetteredMessage]) -> list[PayloadCheck]:
        """Look only for archived objects, because an ingest itself ignores objects that were replaced or removed."""
        with ParallelCalls(self._parallel) as pool:
            return pool.map(self._check, messages)

    def _check(self, message: DeadLetteredMessage) -> PayloadCheck:
        events = message.events if isinstance(message, DeadLetteredNotification) and message.refusal is None else ()
        return PayloadCheck(state="archived" if any(map(self._needs_restore, events)) else "-")

    def _needs_restore(self, event: ObjectEvent) -> bool:
        if self._objects is None or self._settings.payload_access == "none":
            return False
        try:
            stored = self._objects.head(bucket=event.bucket, key=event.key.text)
            if event.version_id and not (stored and stored.version_id == event.version_id):
                stored = self._objects.head(bucket=event.bucket, key=event.key.text, version_id=event.version_id)
        except AccessDenied, Unavailable:  # redriving an ingest's messages must work without access to its bucket
            return False
        return stored is not None and stored.is_archived and matches_event(ObjectState.of(stored), event)

    def _decode(self, delivery: Delivery, source: str) -> DeadLetteredNotification:
        try:
            records = parse(delivery.body)
        except PermanentError as error:
            records = [error]
        events = [record for record in records if isinstance(record, ObjectEvent)]
        refusals: list[PermanentError] = [record for record in records if isinstance(record, PermanentError)]
        if any(event.bucket != self._settings.bucket for event in events):
            refusals.append(UntrustedReference("bucket: not this ingester's"))
        return DeadLetteredNotification(
            delivery=delivery,
            source=source,
            envelope=None,
            refusal=without_frames(next(iter(refusals), None)),
            dead_lettered=dead_letter_reason(delivery),
            origin=self._origins.of(delivery, None),
            events=events,
        )


class NoRows:
    """Stands in for an inbox that an ingest lacks, or that ``find`` can't read. It has only what they call."""

    def rows(self, _keys: Sequence[str]) -> Mapping[str, InboxRow]:
        return {}

    def open_rows(self, _consumer: str, **_filters: object) -> Iterator[InboxRow]:
        return iter(())


def queue_settings(ingest: IngestSettings) -> ConsumerSettings:
    return ConsumerSettings(
        consumer=ingest.name,
        service=ingest.service,
        bucket=ingest.bucket,
        queue_url=ingest.queue_url,
        dlq_url=ingest.dlq_url,
        inbox_table=ingest.ledger_table,
        inbox_ttl_seconds=ingest.tombstone_seconds,
    )
