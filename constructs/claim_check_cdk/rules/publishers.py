"""Checks that a publisher's events reach the pipelines that they're meant for.

Whether a topic delivers is read from the queue's policy, not from subscriptions, so that routes count too that the app,
or another app, sets up without `ClaimCheckPipeline.subscribe`.
"""

import re
from collections.abc import Iterator
from typing import Any, Final

from aws_cdk import aws_events as events
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from constructs import Construct, IConstruct

from claim_check.spec.wire_format import EVENT_SOURCE
from claim_check_cdk.base.same_resource import env_advice, is_same_resource
from claim_check_cdk.base.templates import PLACEHOLDER, Resource, Templates, UnknownValueError, parse_json
from claim_check_cdk.pipeline.publishers import QueuePublisher, TopicGrant, TopicPublisher
from claim_check_cdk.policies.statements import principals_of
from claim_check_cdk.routes.event_rule import EVENTS_SERVICE
from claim_check_cdk.routes.subscription import SNS_SERVICE, Subscription, Topic, subscriptions_of
from claim_check_cdk.rules.deployed_names import app_wide
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.resource_policies import statements_on

_BUS: Final = "AWS::Events::EventBus"
_RULE: Final = "AWS::Events::Rule"
_TOPIC: Final = "AWS::SNS::Topic"
_REGIONAL_SNS: Final = re.compile(r"sns\..+\.amazonaws\.com")
"""The service principal of SNS in an opt-in Region."""


@rule(TopicPublisher)
def check_subscribed(templates: Templates, sent: TopicPublisher) -> Iterator[ConstructFinding]:
    """Check that a topic or event bus can deliver to the queue of the publisher's pipeline."""
    if not _may_deliver(templates, sent.topic, sent.queue):
        yield ConstructFinding(
            "not-subscribed",
            sent.publisher,
            f"This construct publishes to '{sent.topic.node.path}', but its pipeline's queue '{sent.queue.node.path}' "
            "isn't subscribed to it, so that pipeline gets none of the events. Fix: call pipeline.subscribe(topic), or "
            "acknowledge this finding if the events reach it another way, or are only for other subscribers.",
        )


@rule(TopicGrant)
def check_has_subscriber(templates: Templates, grant: TopicGrant) -> Iterator[ConstructFinding]:
    """Check that a topic or event bus that this app creates delivers to the pipeline or to anything else.

    The pipeline itself needn't subscribe, because its handler may publish events for other pipelines.
    """
    resource = templates.resource_of(grant.topic)
    if resource and not _has_subscriber(templates, resource) and not _may_deliver(templates, grant.topic, grant.queue):
        name = f"'{grant.grantee.node.path}'" if isinstance(grant.grantee, Construct) else "A publisher"
        yield ConstructFinding(
            "not-subscribed",
            grant.pipeline,
            f"{name} publishes to '{grant.topic.node.path}', but nothing in this app subscribes to it, so its events "
            "are dropped. Fix: call pipeline.subscribe(topic). If the subscribers are in another app or stage, "
            "acknowledge this finding on the pipeline.",
        )


def _has_subscriber(templates: Templates, topic: Resource) -> bool:
    """Return whether a topic or bus has a subscription or rule. One whose source is known only at deployment counts."""
    if topic.raw("Subscription"):
        return True
    kind, source = ("AWS::SNS::Subscription", "TopicArn") if topic.type == _TOPIC else (_RULE, "EventBusName")
    sources = [one.raw(source) for one in templates.of_type(kind) if one.raw(source) is not None]
    # A source that isn't a reference to another resource is imported, and may be this one under its name.
    return any(templates.referenced(one, topic.type) in {topic, None} for one in sources)


def _may_deliver(templates: Templates, topic: Topic, queue: sqs.IQueue) -> bool:
    resource = templates.resource_of(queue)
    if resource is None:
        return True
    try:
        targets = [target for rule in templates.of_type(_RULE) for target in rule.objects("Targets")]
        if any("RoleArn" in target and target.get("Arn") == resource.reference("Arn") for target in targets):
            return True  # A rule that sends with a role needs no statement in the queue's policy.
        return any(_may_admit(templates, statement, topic) for statement in statements_on(resource))
    except UnknownValueError:
        return True


def _may_admit(templates: Templates, statement: dict[str, Any], topic: Topic) -> bool:
    if statement.get("Effect") == "Deny":
        return False
    services = [_REGIONAL_SNS.sub(SNS_SERVICE, service) for service in principals_of(statement, "Service")]
    senders = {*services, *principals_of(statement, "AWS")}
    if not hasattr(topic, "topic_arn"):  # A bus can forward its events through any other bus or topic.
        return not senders.isdisjoint({EVENTS_SERVICE, SNS_SERVICE, "*"})
    match statement:
        case {"Condition": {"ArnLike": {"aws:SourceArn": arn}}} if source := templates.referenced(arn, _TOPIC):
            published_to = templates.resource_of(topic)
            return published_to is None or published_to is source
    return not senders.isdisjoint({SNS_SERVICE, "*"})


@rule(QueuePublisher)
def check_topic_is_not_bypassed(templates: Templates, sent: QueuePublisher) -> Iterator[ConstructFinding]:
    """Report a publisher that sends directly to the queue of a pipeline that shares a topic with other subscribers."""
    subscriptions = subscriptions_of(sent.pipeline)
    if not subscriptions or sent.is_intended():
        return
    node = getattr(sent.publisher, "node", None)
    name = f"'{node.path}'" if node else f"A publisher ({type(sent.publisher).__name__})"
    for subscription in subscriptions:
        pipelines = _other_pipelines(subscription, lookups=True)
        if others := [*pipelines, *_plain_subscribers(templates, subscription)]:
            is_certain = pipelines == _other_pipelines(subscription, lookups=False)
            yield ConstructFinding(
                "bypassed-topic",
                sent.pipeline,
                f"{name} publishes to this pipeline's queue, so its events don't reach the other subscribers of "
                f"'{subscription.topic.node.path}': {', '.join(others)}. Fix: pass topic= where you set up that "
                "publisher, which for an outbox is add_destination(). If its events are for this pipeline only, "
                f"acknowledge this finding.{'' if is_certain else env_advice(subscription.topic.stack)}",
            )


def _plain_subscribers(templates: Templates, subscription: Subscription) -> Iterator[str]:
    """Name the subscriptions or rules that get the events of a subscription's topic, and that no pipeline created."""
    own = next(filter(None, map(templates.resource_of, _routes_of(subscription))), None)
    if own is None:
        return
    topic = templates.resource_of(subscription.topic)
    if topic is not None and topic.raw("Subscription"):
        yield "those in its Subscription property"
    for other in templates.of_type(own.type):
        is_route = other is not own and _source_of(other) == _source_of(own) and _may_get_our_events(other)
        if is_route and not any(isinstance(scope, Subscription) for scope in other.construct.node.scopes):
            yield f"'{other.construct.node.path.removesuffix('/Resource')}'"


def _routes_of(subscription: Subscription) -> list[IConstruct]:
    return [one for one in subscription.node.find_all() if isinstance(one, sns.CfnSubscription | events.CfnRule)]


def _source_of(route: Resource) -> tuple[str, ...]:
    """Identify a subscription's topic or a rule's bus, whether it's given by name or ARN, in any stack."""
    source = route.raw("EventBusName" if route.type == _RULE else "TopicArn") or "default"
    if created := route.templates.referenced(source, _TOPIC, _BUS):
        return (created.reference(),)
    spelled = app_wide(route.template, source)
    return (
        (spelled.rpartition("event-bus/")[2], route.template.stack.environment) if route.type == _RULE else (spelled,)
    )


def _may_get_our_events(route: Resource) -> bool:
    """Return False for a rule that has no targets, runs on a schedule, or lists only other sources of events."""
    if route.type != _RULE:
        return True
    pattern = parse_json(route.raw("EventPattern"))
    if not pattern or not route.raw("Targets"):
        return False
    match pattern:
        case {"source": list(sources)}:
            return any(_may_match(source, EVENT_SOURCE) for source in sources)
    return True


def _may_match(condition: object, value: str) -> bool:
    match condition:
        case str():
            return condition == value or PLACEHOLDER.search(condition) is not None
        case {"prefix": str(prefix)}:
            return value.startswith(prefix)
    return True


def _other_pipelines(subscription: Subscription, *, lookups: bool) -> list[str]:
    return [
        f"'{other.node.path.rpartition('/')[0]}'"
        for other in subscription.node.root.node.find_all()
        if isinstance(other, Subscription)
        and other.node.scope is not subscription.node.scope
        and is_same_resource(other.topic, subscription.topic, lookups=lookups)
    ]
