"""Checks that the pipelines that receive a publisher's events can use them."""

from collections.abc import Iterator

from claim_check_cdk.base.resource_records import recorded_about
from claim_check_cdk.base.same_resource import is_same_resource
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.extensions.webhook_delivery import WebhookPipeline
from claim_check_cdk.pipeline.publishers import PublishedTypes, TopicSettings
from claim_check_cdk.pipeline.receivers import Receiver, has_plain_groups
from claim_check_cdk.routes.bucket_events import BucketEvents
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule


@rule(TopicSettings)
def check_bucket(_: Templates, given: TopicSettings) -> Iterator[ConstructFinding]:
    for receiver in recorded_about(given.topic, Receiver):
        if not any(is_same_resource(given.bucket, accepted, lookups=True) for accepted in receiver.buckets):
            yield ConstructFinding(
                "topic-bucket",
                given.pipeline,
                f"This pipeline's producers publish to '{given.topic.node.path}', but its subscriber '{receiver.path}' "
                "uses another bucket, and dead-letters their claims. Fix: set up those producers with one of the "
                "subscribed pipelines, or pass the same bucket to both.",
            )


@rule(TopicSettings)
def check_format_on_bus(_: Templates, given: TopicSettings) -> Iterator[ConstructFinding]:
    loses_attributes = given.wire_format.startswith("extended-client") and hasattr(given.topic, "event_bus_arn")
    if loses_attributes and recorded_about(given.topic, Receiver, lookups=True):
        yield ConstructFinding(
            "bus-wire-format",
            given.pipeline,
            f"wire_format={given.wire_format!r} needs message attributes, and the event bus '{given.topic.node.path}' "
            "has none. A small event loses its ID, type, and tenant, so a subscription's filter drops it without an "
            "error. Fix: leave wire_format out. If a consumer needs that format, publish to an SNS topic.",
        )


@rule(TopicSettings)
def check_message_groups(_: Templates, given: TopicSettings) -> Iterator[ConstructFinding]:
    """Check that an unordered subscriber's producers use the message groups that an ordered subscriber needs."""
    if given.fifo:
        return
    receivers = recorded_about(given.topic, Receiver, lookups=True)
    subscribers = {one.path: one.variables for one in receivers}
    for path, variables in subscribers.items():
        if given.pipeline.node.path in subscribers and has_plain_groups(variables):
            yield ConstructFinding(
                "ignored-setting",
                given.pipeline,
                f"tenant_groups = False of '{path}' has no effect on this pipeline's producers, so different "
                "tenants' events aren't kept in order. Fix: set up those producers with that pipeline.",
            )


@rule(PublishedTypes)
def check_types_are_accepted(_: Templates, sent: PublishedTypes) -> Iterator[ConstructFinding]:
    receivers = recorded_about(sent.destination, Receiver, lookups=True)
    if not receivers or not all(receiver.event_types for receiver in receivers):
        return
    accepted = {name for receiver in receivers for name in receiver.event_types or ()}
    if rejected := sorted(set(sent.event_types) - accepted):
        yield ConstructFinding(
            "event-types",
            sent.publisher,
            f"event_types includes {', '.join(rejected)}, but the pipelines behind '{sent.destination.node.path}' "
            f"accept only {', '.join(sorted(accepted))}, so those events are never processed. Fix: use the same "
            "names in both places.",
        )


@rule(WebhookPipeline)
def check_payloads_can_be_linked(_: Templates, webhooks: WebhookPipeline) -> Iterator[ConstructFinding]:
    pipeline = webhooks.pipeline
    receivers = recorded_about(pipeline.queue.queue, Receiver)
    buckets = [bucket for receiver in receivers for bucket in receiver.buckets]
    buckets += [route.bucket for route in pipeline.node.children if isinstance(route, BucketEvents)]
    for bucket in buckets:
        if not is_same_resource(bucket, pipeline.bucket.bucket):
            yield ConstructFinding(
                "webhook-bucket",
                webhooks.delivery,
                f"Events whose payloads are in '{bucket.node.path}' are dead-lettered, because a webhook can link "
                "only to a payload in its pipeline's own bucket. Fix: receive those events in another pipeline, "
                "and have its handler publish their payloads to this one through an Outbox.",
            )
