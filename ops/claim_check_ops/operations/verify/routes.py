"""Chooses a test event to send through a topic or an outbox, and the consumer that should complete it."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

from botocore.exceptions import ClientError

from claim_check.aws.failures import code_of
from claim_check.errors import InvalidEvent
from claim_check.messages.event import Event
from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery.inventory import DeployedFunction, current_inventory, unreadable, why_unreadable
from claim_check_ops.operations.verify.checks import NotTested
from claim_check_ops.operations.verify.consumers import ConsumerTest
from claim_check_ops.operations.verify.events import accepted_event, fields_matching
from claim_check_ops.operations.verify.subscriptions import Subscription, subscriptions_to


@dataclass(frozen=True, slots=True)
class Route:
    """A test event, and the consumer that should complete it."""

    event: Event
    consumer: ConsumerTest


class Routes:
    """Chooses the test event for a queue, topic, or event bus, and the consumer that should complete the event.

    A `Route` holds that event and that consumer. The methods raise `NotTested` if no consumer in this account and
    Region can be tested, or if another subscriber would treat the test event as a real event.
    """

    def __init__(self, *, other_subscribers: bool) -> None:
        """Set whether test events may be published to a topic or event bus that has other subscribers.

        Subscribers that aren't claim-check consumers in this account and Region would treat a test event as a real
        event. So a topic or event bus with such subscribers is tested only if ``other_subscribers`` is true.
        """
        self._other_subscribers = other_subscribers
        self._subscriptions: dict[str, list[Subscription]] = {}

    def to_destination(self, destination: str) -> Route:
        """Choose a test event to send to a queue, topic, or event bus, and the consumer that should complete it.

        If a topic or event bus has several subscribers, the first one that can be tested is chosen.
        """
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
        others = [
            ConsumerSettings.from_environment(self._consumers[queue].variables)
            for queue in queues
            if queue in self._consumers
        ]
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
        function = self._consumers.get(_queue_id(queue))
        if function is None:
            if functions := unreadable(current_inventory().functions):
                raise NotTested(f"the consumer of its queue was not found. {why_unreadable(*functions)}")
            raise NotTested("no Lambda function or worker in this account and Region consumes its queue")
        return ConsumerTest(function)

    @cached_property
    def _consumers(self) -> dict[str, DeployedFunction]:
        """The function or worker of every deployed consumer, keyed by `_queue_id`."""
        consumers = [one for one in current_inventory().functions_and_workers() if one.is_consumer]
        consumers.sort(key=lambda consumer: str(consumer.deployed_name), reverse=True)  # the first name wins
        return {_queue_id(str(consumer.queue_url)): consumer for consumer in consumers}


def _queue_id(endpoint: str) -> str:
    """Reduce a queue's ARN or URL to ``account/name``, so that the two can be compared. Other ARNs are unchanged."""
    if endpoint.startswith("arn:"):
        return "/".join(endpoint.split(":")[4:]) if ":sqs:" in endpoint else endpoint
    return "/".join(endpoint.split("/")[-2:])
