"""Warns if a publisher sends a pipeline's events to a topic that doesn't deliver to that pipeline.

The check reads the queue's policy instead of looking for a subscription, so that it also sees routes that the app, or
another app, sets up without `ClaimCheckPipeline.subscribe`.
"""

from __future__ import annotations

import re
from typing import Any, Final

from aws_cdk import Annotations
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check_cdk.routes.event_rule import EVENTS_SERVICE
from claim_check_cdk.routes.subscription import SNS_SERVICE, Topic
from claim_check_cdk.rules.findings import Finding, check_final_template
from claim_check_cdk.rules.resource_policies import principals_of, statements_on
from claim_check_cdk.rules.template import Templates, UnknownValueError

_TOPIC: Final = "AWS::SNS::Topic"
_REGIONAL_SNS: Final = re.compile(r"sns\..+\.amazonaws\.com")
"""The service principal of SNS in an opt-in Region."""


def warn_unless_subscribed(publisher: IConstruct, topic: Topic, queue: sqs.IQueue) -> None:
    """Warn at synthesis if a topic or event bus can't deliver to the queue of the publisher's pipeline."""

    def check(templates: Templates) -> list[Finding]:
        if not _may_deliver(templates, topic, queue):
            Annotations.of(publisher).add_warning_v2(
                "claim-check:not-subscribed",
                f"This construct publishes to '{topic.node.path}', but its pipeline's queue '{queue.node.path}' isn't "
                "subscribed to it, so that pipeline gets none of the events. Fix: call pipeline.subscribe(topic), or "
                "acknowledge this warning if the events reach it another way, or are only for other subscribers.",
            )
        return []

    check_final_template(publisher, check)


def _may_deliver(templates: Templates, topic: Topic, queue: sqs.IQueue) -> bool:
    resource = templates.resource_of(queue)
    if resource is None:
        return True
    try:
        targets = [target for rule in templates.of_type("AWS::Events::Rule") for target in rule.objects("Targets")]
        if any("RoleArn" in target and target.get("Arn") == resource.reference("Arn") for target in targets):
            return True  # A rule that sends with a role needs no statement in the queue's policy.
        return any(_may_admit(templates, statement, topic) for statement in statements_on(templates, resource))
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
