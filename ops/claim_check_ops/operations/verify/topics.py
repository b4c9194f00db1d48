"""Verifies a pipeline's subscription to a topic or event bus by publishing a test event."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from claim_check.messages.delivery import is_event_bus
from claim_check_ops.operations.verify.checks import Check, Steps
from claim_check_ops.operations.verify.consumers import SentEvent
from claim_check_ops.operations.verify.events import new_identity, producer_with
from claim_check_ops.operations.verify.routes import Routes
from claim_check_ops.operations.verify.subscriptions import SubscriptionResource


class TopicTest:
    """Checks that an event published to a topic or event bus reaches one subscribed consumer and is processed.

    The test event is published with the operator's credentials.
    """

    def __init__(self, resource: SubscriptionResource, routes: Routes) -> None:
        """Read the subscription, without sending anything."""
        subscription = resource.read()
        self._topic = subscription.topic
        self._route = routes.through(subscription)
        self.name = self._route.consumer.name

    def checks(self) -> Iterator[Check]:
        """Yield one check, which publishes a test event to the topic or event bus.

        The check passes if the subscription's filter lets the test event through and the consumer completes it.
        """
        kind = "event bus" if is_event_bus(self._topic) else "topic"
        topic_name = re.split(r"[:/]", self._topic)[-1]
        yield Check(self.name, f"event to {kind} {topic_name}", "completed", self._publish())

    def clean_up(self, left: list[str]) -> None:
        """Delete anything that the test event left behind in the consumer."""
        self._route.consumer.clean_up(left)

    def _publish(self) -> Steps:
        consumer = self._route.consumer
        event = self._route.event
        published = producer_with(replace(consumer.publishing, queue_url=self._topic), new_identity()).publish(event)
        sent = SentEvent(
            tenant_id=event.tenant_id,
            idempotency_key=published.idempotency_key,
            payload=published.payload,
            shared=True,
        )
        yield from consumer.follow(sent)
