"""Verifies the routes to a consumer: a subscription to a topic or event bus, and a destination of an outbox."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property

from botocore.exceptions import ClientError

from claim_check.aws.failures import code_of
from claim_check.errors import InvalidEvent
from claim_check.messages.delivery import is_event_bus
from claim_check.messages.event import Event
from claim_check.outbox import Outbox
from claim_check.outbox.rows import OutboxRow
from claim_check.outbox.wiring import outbox_table
from claim_check.settings import RelaySettings
from claim_check.spec.object_keys import id_hash
from claim_check.spec.tables import outbox_key
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.discovery.inventory import current_inventory, unreadable, why_unreadable
from claim_check_ops.operations.verify.checks import Check, NotTested, Steps
from claim_check_ops.operations.verify.consumers import (
    ConsumerTest,
    SentEvent,
    accepted_event,
    fields_matching,
    new_identity,
    producer_with,
)
from claim_check_ops.operations.verify.subscriptions import Subscription, SubscriptionResource, subscriptions_to


@dataclass(frozen=True, slots=True)
class Route:
    """A test event, and the consumer that should complete it."""

    event: Event
    consumer: ConsumerTest


class Routes:
    """Chooses the test event for a queue, topic, or event bus, and the consumer that should complete the event.

    The methods raise `NotTested` if no consumer in this account and Region can be tested. Any other subscriber would
    treat the test event as real, so they also raise if there is one, unless ``other_subscribers`` is true.
    """

    def __init__(self, *, other_subscribers: bool) -> None:
        self._other_subscribers = other_subscribers
        self._subscriptions: dict[str, list[Subscription]] = {}

    def to_destination(self, destination: str) -> Route:
        """Choose a test event for a queue, topic, or event bus, and the first subscriber that can be tested with it."""
        if not destination.startswith("arn:"):
            consumer = self._consumer_of(destination)
            return Route(accepted_event(consumer.settings), consumer)
        reason = NotTested("no consumer in this account and Region subscribes to its destination")
        for subscription in self._subscriptions_to(destination, required=True):
            if _queue_id(subscription.endpoint) not in self._consumers:
                continue
            try:
                return self.through(subscription)
            except NotTested as error:
                reason = error
        raise reason

    def through(self, subscription: Subscription) -> Route:
        """Return a test event that matches a subscription's filter, together with the subscribed consumer."""
        consumer = self._consumer_of(subscription.endpoint)
        queues = [_queue_id(other.endpoint) for other in self._subscriptions_to(subscription.topic)]
        if not self._other_subscribers and not set(queues) <= self._consumers.keys():
            raise NotTested(
                "other subscribers would treat a test event as real. Fix: if that is harmless, pass --other-subscribers"
            )
        others = [self._consumers[queue].settings for queue in queues if queue in self._consumers]
        fields = fields_matching(subscription.conditions, subscription.topic)
        try:
            return Route(accepted_event(consumer.settings, others, **fields), consumer)
        except InvalidEvent as error:
            raise NotTested("a test event cannot match its filter") from error

    def _subscriptions_to(self, topic: str, *, required: bool = False) -> list[Subscription]:
        try:
            if topic not in self._subscriptions:
                self._subscriptions[topic] = subscriptions_to(topic)
        except ClientError as error:  # for example, a topic in another account
            if required:
                raise NotTested(f"its destination's subscribers cannot be listed ({code_of(error)})") from error
            if self._other_subscribers:
                return []
            raise NotTested(
                f"its subscribers cannot be listed ({code_of(error)}). Fix: if test events are safe for them, pass "
                "--other-subscribers"
            ) from error
        return self._subscriptions[topic]

    def _consumer_of(self, queue: str) -> ConsumerTest:
        consumer = self._consumers.get(_queue_id(queue))
        if consumer is None:
            if functions := unreadable(current_inventory().functions):
                raise NotTested(f"the consumer of its queue was not found. {why_unreadable(*functions)}")
            raise NotTested("no Lambda function or worker in this account and Region consumes its queue")
        return ConsumerTest(consumer)

    @cached_property
    def _consumers(self) -> dict[str, Consumer]:
        consumers = Consumer.among(current_inventory().functions_and_workers())
        return {_queue_id(str(one.function.queue_url)): one for one in reversed(consumers)}  # the first name wins


def _queue_id(endpoint: str) -> str:
    """Reduce a queue's ARN or URL to ``account/name``, so that the two can be compared. Other ARNs are unchanged."""
    if endpoint.startswith("arn:"):
        return "/".join(endpoint.split(":")[4:]) if ":sqs:" in endpoint else endpoint
    return "/".join(endpoint.split("/")[-2:])


class TopicTest:
    """Checks that an event that the operator publishes to a topic or event bus is processed by one subscriber."""

    def __init__(self, resource: SubscriptionResource, routes: Routes) -> None:
        subscription = resource.read()
        self._topic = subscription.topic
        self._route = routes.through(subscription)
        self.name = self._route.consumer.name

    def checks(self) -> Iterator[Check]:
        kind = "event bus" if is_event_bus(self._topic) else "topic"
        topic_name = re.split(r"[:/]", self._topic)[-1]
        yield Check(self.name, f"event to {kind} {topic_name}", "completed", self._publish())

    def clean_up(self, left: list[str]) -> None:
        self._route.consumer.clean_up(left)

    def _publish(self) -> Steps:
        consumer = self._route.consumer
        event = self._route.event
        published = producer_with(replace(consumer.publishing, queue_url=self._topic), new_identity()).publish(event)
        sent = SentEvent(
            tenant_id=event.tenant_id, idempotency_key=published.idempotency_key, payload=published.payload, shared=True
        )
        yield from consumer.follow(sent)


class OutboxTest:
    """Checks that the deployed relay, with its own role, sends a test row, and that its consumer completes it."""

    def __init__(self, settings: RelaySettings, destination: str, routes: Routes) -> None:
        self.name = settings.name
        self._destination = destination
        self._publishing = settings.destinations[destination].producer
        self._route = routes.to_destination(self._publishing.queue_url)
        self._store = outbox_table(settings.table)
        self._identity = new_identity()
        tenant_id = self._route.event.tenant_id
        self._key = outbox_key(destination=destination, tenant_id=tenant_id, id_hash=id_hash(self._identity))
        self._has_unsent_payload = False

    def checks(self) -> Iterator[Check]:
        yield Check(self.name, f"outbox row for {self._destination}", "completed", self._stage())

    def clean_up(self, left: list[str]) -> None:
        self._route.consumer.clean_up(left)
        self._store.delete(self._key)
        if self._has_unsent_payload:
            left.append(f"{self.name}: the payload of an event that was not sent, which expires")

    def _stage(self) -> Steps:
        event = self._route.event
        outbox = Outbox({self._destination: producer_with(self._publishing, self._identity)}, self._store)
        with outbox.transaction() as tx:
            staged = outbox.stage(event, tx)
        self._has_unsent_payload = staged.claim is not None
        while (row := self._row()) is None or row.state == "PENDING":
            yield f"not sent: {row.last_code}" if row is not None and row.last_code else "not sent"
        if row.state != "SENT":
            yield f"{row.state.lower()}: {row.last_code}"
            return
        self._has_unsent_payload = False
        sent = SentEvent(
            tenant_id=event.tenant_id,
            idempotency_key=self._identity,
            payload=staged.payload,
            shared=self._publishing.queue_url.startswith("arn:"),
        )
        yield from self._route.consumer.follow(sent)

    def _row(self) -> OutboxRow | None:
        return self._store.rows([self._key]).get(self._key)
