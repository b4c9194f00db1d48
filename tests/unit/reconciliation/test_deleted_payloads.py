"""Random histories of two consumers and a reconciler that deletes: no message ever misses its payload.

Events are published once or again, a topic delivers them after up to ten days, handlers fail for a while or for good,
dead-lettered messages are sent back, completed events are processed again, and services forget what has expired. All of
this also happens between two calls of the reconciler. A history follows from its seed alone.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.handler.message import Message
from claim_check.inbox.repairs import InboxRepairs
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode
from claim_check.payloads.objects import ListedObject
from claim_check.payloads.source import opened
from claim_check.payloads.writer import PayloadWriter
from claim_check.reconciliation import PayloadReconciliation
from claim_check.reconciliation.runs import MemoryCheckpoint
from claim_check.settings import ReconcilerSettings
from claim_check.testing.faults import Faults
from claim_check.testing.objects import InMemoryObjects
from claim_check_cdk.retention_plan import RetentionPlan
from tests.support.archive_world import DAY, broken
from tests.support.effort import effort
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import BUCKET, EVENT_TYPE, TENANT, Fakes, documents

HISTORIES: Final = effort(2000, sample=16)
STEPS: Final = 60
PLAN: Final = RetentionPlan(source=4 * DAY, dlq=14 * DAY, delivery=10 * DAY, processing=3600)
KEEP: Final = 2 * DAY
SEEN: Counter[str] = Counter()


def unavailable(_message: Message, _tx: Transaction) -> None:
    raise TimeoutError


@dataclass
class Subscriber(Fakes):
    """A consumer of the topic, with its own queue, inbox and dead-letter queue."""

    name: str = ""

    def inbox(self, **_options: Any) -> InboxRepairs:
        """Its inbox, which remembers as long as the plan says."""
        return InboxRepairs(self.table, consumer=self.name, ttl_seconds=PLAN.days * DAY, runtime=self.clock.runtime())


class Bucket:
    """The shared bucket, as the reconciler sees it."""

    def __init__(self, objects: InMemoryObjects, faults: Faults) -> None:
        """Use the objects of the consumers, and faults of its own."""
        self._objects, self._faults = objects, faults

    def pages(self, *, bucket: str, prefix: str = "", start_after: str = "") -> Iterator[Sequence[ListedObject]]:
        with self._faults.around("page"):
            found = [(key, self._objects.head(bucket=bucket, key=key)) for key in self._objects.keys(bucket)]
        page = [
            ListedObject(key=key, content_length=one.content_length, etag="", last_modified=one.last_modified)
            for key, one in found
            if one and one.last_modified and key > start_after and key.startswith(prefix)
        ]
        if page:
            yield page

    def remove(self, versions: Mapping[str, str]) -> Mapping[str, str]:
        with self._faults.around("remove"):
            for key in versions:
                self._objects.delete(BUCKET, key)
        SEEN["deleted"] += len(versions)
        return {}


class History:
    """A bucket with two subscribers, and the random actions that a history applies to them."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        first = Subscriber(name="documents")
        second = Subscriber(name="search", clock=first.clock)
        second.objects = self.objects = first.objects
        self.clock, self.subscribers = first.clock, (first, second)
        self.writer = PayloadWriter(
            self.objects, bucket=BUCKET, before_send_seconds=PLAN.before_send, runtime=self.clock.runtime()
        )
        self.published = 0
        self.on_the_way: list[tuple[float, Subscriber, Envelope]] = []
        self.redriven: set[str] = set()

    def run(self) -> None:
        steps = (self.publish, self.publish_again, self.redrive, self.rerun, self.consume, self.consume, self.consume)
        for _ in range(STEPS):
            self.random.choice((*steps, self.wait, self.wait, lambda: self.reconcile(steps)))()

    def publish(self, number: int | None = None) -> None:
        """Publish an event to both; the topic may be slow."""
        if number is None:
            self.published += 1
        identity = f"event-{number or self.published}"
        with opened(identity.encode(), max_bytes=100, part_size=self.writer.part_size) as source:
            claim = self.writer.put(
                source,
                tenant_id=TENANT,
                event_type=EVENT_TYPE,
                idempotency_key=identity,
                message_id=identity,
                content_type="text/plain",
            )
        envelope = replace(self.subscribers[0].envelope(inline=True, identity=identity), payload=claim)
        envelope = replace(envelope, published_at=datetime.fromtimestamp(self.clock.now(), UTC))
        for one in self.subscribers:
            delay = self.random.choice((0, 0, 0, self.random.uniform(0, PLAN.delivery)))
            self.on_the_way.append((self.clock.now() + delay, one, envelope))

    def publish_again(self) -> None:
        if self.published:
            self.publish(self.random.randint(1, self.published))

    def consume(self) -> None:
        """The topic delivers what is due, and handlers work, fail, or refuse everything."""
        due = [one for one in self.on_the_way if one[0] <= self.clock.now()]
        self.on_the_way = [one for one in self.on_the_way if one not in due]
        for _, subscriber, envelope in due:
            subscriber.send(envelope)
        for one in self.subscribers:
            if one.queued():
                one.deliver(one.consumer(self.random.choice((documents, documents, documents, unavailable, broken))))

    def redrive(self) -> None:
        """Dead-lettered messages are sent back, once each as the plan says."""
        one = self.random.choice(self.subscribers)
        dead = one.queue._queue(one.dlq_url)
        fresh = [each for each in dead.messages if decode(each.message.body).message_id + one.name not in self.redriven]
        self.redriven |= {decode(each.message.body).message_id + one.name for each in fresh}
        dead.messages = fresh
        SEEN["redriven"] += len(one.redrive())

    def rerun(self) -> None:
        """An operator has a completed event processed again, if its payload is there."""
        one = self.random.choice(self.subscribers)
        rows = [row for row in one.table.rows.values() if row.state == "COMPLETED" and row.message]
        if rows:
            row = self.random.choice(rows)
            if self.objects.content(BUCKET, row.payload_key or "") is not None:
                one.inbox().rerun(row)
                one.send_body(row.kept_message.rebuilt_body)
                SEEN["rerun"] += 1

    def wait(self) -> None:
        """Time passes, and the services delete what has expired."""
        self.clock.advance(self.random.choice((3600, DAY, 4 * DAY)))
        now = self.clock.now()
        for key in self.objects.keys(BUCKET):
            found = self.objects.head(bucket=BUCKET, key=key)
            if found and found.last_modified and now - found.last_modified.timestamp() >= PLAN.days * DAY:
                self.objects.delete(BUCKET, key)
        for one in self.subscribers:
            one.table.rows = {key: row for key, row in one.table.rows.items() if row.ttl > now}
            for url, life in ((one.queue_url, PLAN.source), (one.dlq_url, PLAN.dlq)):
                queue = one.queue._queue(url)
                queue.messages = [each for each in queue.messages if now - each.sent_at < life]

    def reconcile(self, steps: Sequence[Callable[[], None]]) -> None:
        """Reconcile, while something else happens before one of its calls."""
        faults = Faults()
        faults.on(None, self.random.choice([one for one in steps if one != self.rerun]), skip=self.random.randrange(9))
        bucket = Bucket(self.objects, faults)
        PayloadReconciliation(
            ReconcilerSettings(name="n", bucket=BUCKET, inboxes={}, grace_seconds=0, keep_completed_seconds=KEEP),
            listing=bucket,
            objects=self.objects,
            inboxes={one.name: FakeInboxReader(one.table.rows, faults) for one in self.subscribers},
            outboxes={},
            checkpoint=MemoryCheckpoint(),
            runtime=self.clock.runtime(),
            delete=bucket.remove,
        ).run()

    def missed(self) -> list[str]:
        """Events whose payload was not there when it was needed."""
        return [
            str(line.fields["messageId"])
            for one in self.subscribers
            for line in one.telemetry.lines
            if "MissingPayload" in line.fields.values()
        ]


@pytest.mark.slow
def test_the_reconciler_never_deletes_a_payload_that_a_message_still_needs() -> None:
    for seed in range(HISTORIES):
        history = History(seed)
        history.run()
        assert history.missed() == [], f"seed {seed}"
    assert min(SEEN[name] for name in ("deleted", "redriven", "rerun")) > HISTORIES / 4, SEEN
