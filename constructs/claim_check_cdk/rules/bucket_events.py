"""Template checks for the S3 notifications and EventBridge rules that deliver a bucket's events to a queue."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Final

from aws_cdk import Stack, Token
from aws_cdk import aws_s3 as s3

from claim_check.spec.limits import (
    EVENTBRIDGE_MAX_WILDCARD_RULES,
    EVENTBRIDGE_PATTERN_CHARACTERS,
    S3_NOTIFICATIONS_PER_BUCKET,
)
from claim_check_cdk.base.templates import Resource, Templates, parse_json
from claim_check_cdk.base.tokens import differ
from claim_check_cdk.rules.deployed_names import matches, sample_of
from claim_check_cdk.rules.findings import Finding, rule
from claim_check_cdk.rules.resource_policies import BUCKET

NOTIFICATIONS: Final = "NotificationConfiguration"
EVENT_BRIDGE: Final = "EventBridgeConfiguration"
CUSTOM_RESOURCE: Final = "Custom::S3BucketNotifications"
_KEEP_NOTIFICATIONS: Final = (
    f"add to the bucket's {NOTIFICATIONS} instead of replacing it, for example with "
    f"add_property_override('{NOTIFICATIONS}.TopicConfigurations', [...]) on its CfnBucket. Overriding "
    "QueueConfigurations removes an ingest's entries"
)
_STACK_PARAMETERS: Final = ("AWS::StackName", "AWS::StackId")
"""The pseudo parameters whose values differ between the stacks of one account and Region."""


def _names_of(bucket: Resource) -> list[object]:
    return [name for name in (bucket.reference(), bucket.raw("BucketName")) if name is not None]


def created_bucket(templates: Templates, imported: s3.IBucket) -> Resource | None:
    """Return the bucket that an import refers to, if the import's own stage creates it."""
    name = templates.value_of(imported, imported.bucket_name)
    arn = templates.value_of(imported, imported.bucket_arn)
    here = Stack.of(imported)
    for bucket in templates.of_type(BUCKET):
        if name in _names_of(bucket) or arn == bucket.reference("Arn"):
            there = bucket.template.stack
            if not differ(here.account, there.account) and not differ(here.region, there.region):
                return bucket
    return None


def custom_resources_of(bucket: Resource) -> list[Resource]:
    """Return the CDK's custom resources that change a bucket's notifications."""
    return [one for one in bucket.templates.of_type(CUSTOM_RESOURCE) if one.raw("BucketName") in _names_of(bucket)]


def overwriters_of(bucket: Resource) -> list[Resource]:
    """Return the resources that replace all of a bucket's notifications with their own. The bucket can be one."""
    managed = [one for one in custom_resources_of(bucket) if one.raw("Managed") is not False]
    return managed if bucket.raw(NOTIFICATIONS) is None else [bucket, *managed]


@rule
def check_notifies_event_bridge(bucket: Resource) -> Iterator[Finding]:
    """Check that a bucket sends events to EventBridge, through its own property or the CDK's custom resource."""
    name = f"{NOTIFICATIONS}.{EVENT_BRIDGE}"
    writers = overwriters_of(bucket) or custom_resources_of(bucket)
    custom = [one.raw(name) is not None for one in writers if one is not bucket]
    is_enabled = bucket.raw(name) is not None and bucket.get(f"{name}.EventBridgeEnabled", default=True)
    if not is_enabled and not any(custom):
        limit = "must be on, or its files never reach the queue"
        yield Finding("event-source", bucket, "EventBridge notifications = off", limit, _KEEP_NOTIFICATIONS)


@rule
def check_notifies_queue(bucket: Resource, queue_arn: object) -> Iterator[Finding]:
    if all(entry.get("Queue") != queue_arn for entry in bucket.objects(f"{NOTIFICATIONS}.QueueConfigurations")):
        value = f"{NOTIFICATIONS} has no entry for an S3Ingest's queue"
        limit = "needs one, or its files never reach the queue"
        yield Finding("event-source", bucket, value, limit, _KEEP_NOTIFICATIONS)


def check_name(bucket: Resource, expected: object) -> Iterator[Finding]:
    """Check that a bucket still has the name that another stack uses to refer to it."""
    if bucket.raw("BucketName") != expected:
        limit = "must be the name that its construct was given, or its files never reach the queue"
        yield Finding("event-source", bucket, f"BucketName = {bucket.raw('BucketName')}", limit, "pass bucket_name")


def check_name_in_other_stack(bucket: Resource, name_at_home: object, name_elsewhere: object) -> Iterator[Finding]:
    """Check that an ingest's stack doesn't compute a bucket's name from its own stack name or stack ID.

    ``name_at_home`` is the name as the bucket's stack resolves it, and ``name_elsewhere`` as the ingest's stack does.
    """
    for parameter in _STACK_PARAMETERS:
        if parameter in json.dumps(name_at_home) and parameter in json.dumps(name_elsewhere):
            limit = "has a different value in the stack of its S3Ingest, which would use the wrong bucket"
            fix = (
                "create the S3Ingest in the bucket's stack, or build the name from that stack's stack_name or stack_id "
                "attribute. With stack_id, or if the bucket is in a nested stack, also set through='eventbridge'"
            )
            value = f"BucketName uses {parameter}"
            yield Finding("event-source", bucket, value, limit, fix)


@rule
def check_notification_count(bucket: Resource) -> Iterator[Finding]:
    count = sum(len(bucket.objects(f"{NOTIFICATIONS}.{kind}Configurations")) for kind in ("Lambda", "Queue", "Topic"))
    if count > S3_NOTIFICATIONS_PER_BUCKET:
        limit = f"S3 allows {S3_NOTIFICATIONS_PER_BUCKET}, and an S3Ingest needs several for each filter"
        fix = "pass fewer filters, or set through='eventbridge'"
        yield Finding("quota", bucket, f"{count} notifications", limit, fix)


def check_pattern(event_rule: Resource) -> Iterator[Finding]:
    size = len(sample_of(event_rule.template, _pattern_of(event_rule)))
    if size > EVENTBRIDGE_PATTERN_CHARACTERS:
        limit = f"EventBridge allows {EVENTBRIDGE_PATTERN_CHARACTERS} by default"
        fix = "select fewer prefixes or values, or have AWS raise the quota and acknowledge this finding"
        yield Finding("quota", event_rule, f"EventPattern has about {size} characters", limit, fix)
    if not _has_wildcard(event_rule):
        return
    with_wildcards = filter(_has_wildcard, event_rule.templates.of_type(event_rule.type))
    on_its_bus = [other for other in with_wildcards if _bus_of(other) == _bus_of(event_rule)]
    if len(on_its_bus) > EVENTBRIDGE_MAX_WILDCARD_RULES:
        limit = f"EventBridge allows {EVENTBRIDGE_MAX_WILDCARD_RULES}"
        fix = "a prefix with a suffix needs a wildcard, so leave out the suffix, or use another account or Region"
        yield Finding("quota", on_its_bus[-1], f"{len(on_its_bus)} rules with wildcards on its event bus", limit, fix)


def check_rule_name(event_rule: Resource, pattern: str) -> Iterator[Finding]:
    name = event_rule.raw("Name")
    if name is not None and not matches(name, pattern):
        limit = f"must match {pattern}, or its target rejects its events"
        fix = "set the name property of the CfnRule instead of overriding it"
        yield Finding("permissions", event_rule, f"Name = {name}", limit, fix)


def _pattern_of(event_rule: Resource) -> str:
    return json.dumps(parse_json(event_rule.raw("EventPattern")), separators=(",", ":"), ensure_ascii=False)


def _has_wildcard(event_rule: Resource) -> bool:
    return '{"wildcard":' in _pattern_of(event_rule)


def _bus_of(event_rule: Resource) -> tuple[str, str]:
    """Return a key that identifies a rule's event bus.

    A stack without an explicit account and Region is assumed not to share a bus with any other stack.
    """
    stack = event_rule.template.stack
    is_anywhere = Token.is_unresolved(stack.account) or Token.is_unresolved(stack.region)
    return stack.node.path if is_anywhere else stack.environment, str(event_rule.raw("EventBusName") or "default")
