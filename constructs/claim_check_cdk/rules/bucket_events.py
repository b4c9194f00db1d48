"""Checks that a bucket's events reach the queue of the ingest or pipeline that watches it."""

import json
from collections.abc import Iterator
from typing import Final, cast

from aws_cdk import Stack
from aws_cdk import aws_s3 as s3

from claim_check.spec.limits import KIB, S3_NOTIFICATIONS_PER_BUCKET
from claim_check_cdk.base.findings import Severity
from claim_check_cdk.base.templates import Resource, Templates
from claim_check_cdk.base.tokens import differ, with_placeholders
from claim_check_cdk.routes.bucket_events import BucketEvents
from claim_check_cdk.routes.event_bridge_setting import (
    CUSTOM_RESOURCE,
    EVENT_BRIDGE,
    NOTIFICATIONS,
    bucket_names,
    custom_resources_of,
    setting_of,
)
from claim_check_cdk.routes.notifications import (
    BusWatcher,
    IngestNotifications,
    IngestQueue,
    IngestSource,
    IngestVersions,
    check_access_logs,
    has_cdk_notifications,
    in_other_account,
    notifies_ingest,
)
from claim_check_cdk.rules.findings import ConstructFinding, Finding, warns_if_unknown
from claim_check_cdk.rules.lifecycle import check_lifecycle
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.queues import check_message_size
from claim_check_cdk.rules.resource_policies import BUCKET
from claim_check_cdk.rules.retention import final_plan

_KEEP_NOTIFICATIONS: Final = (
    f"add to the bucket's {NOTIFICATIONS} instead of replacing it, for example with "
    f"add_property_override('{NOTIFICATIONS}.TopicConfigurations', [...]) on its CfnBucket. Overriding "
    "QueueConfigurations removes an ingest's entries"
)
_KEEP_CUSTOM_RESOURCE: Final = f"keep {EVENT_BRIDGE} in any override of the bucket's {CUSTOM_RESOURCE} resource"
_STACK_PARAMETERS: Final = ("AWS::StackName", "AWS::StackId")
"""The pseudo parameters whose values differ between the stacks of one account and Region."""

_MIN_MESSAGE_BYTES: Final = 64 * KIB
"""The smallest ``MaximumMessageSize`` that S3 accepts for a destination queue."""

_PSEUDO_PARAMETERS: Final = {"AWS::AccountId": "account", "AWS::Region": "region"}
"""Each pseudo parameter that depends on a stack's environment, and the stack attribute that has the same value."""


# --- S3Ingest ---------------------------------------------------------------------------------------------------------


@rule(IngestNotifications)
def check_notifications(templates: Templates, configured: IngestNotifications) -> Iterator[Finding]:
    bucket = templates.resource_of(configured.bucket)
    if bucket is None:
        return
    yield from _check_notification_count(bucket)
    if configured.eventbridge:
        yield from _check_notifies_event_bridge(bucket)
    else:  # In another account, the queue's ARN is written out instead of being referenced.
        yield from _check_notifies_queue(bucket, templates.value_of(configured.bucket, configured.queue.queue_arn))


@rule(IngestQueue)
def check_queue_takes_events(templates: Templates, given: IngestQueue) -> Iterator[Finding]:
    if queue := templates.resource_of(given.queue):
        yield from check_message_size(queue, _MIN_MESSAGE_BYTES)


@rule(IngestVersions)
def check_noncurrent_versions(templates: Templates, kept: IngestVersions) -> Iterator[Finding]:
    if bucket := templates.resource_of(kept.bucket):
        plan = final_plan(templates, kept.queue, kept.queue.retention_plan(kept.terms))
        yield from check_lifecycle(bucket, plan, prefix="", current=False)


@rule(IngestSource)
def check_logs_are_not_ingested(_: Templates, watched: IngestSource) -> Iterator[ConstructFinding]:
    """Check a bucket whose notifications the app sets. An ingest that sets them refuses such a bucket itself."""
    if watched.eventbridge and not watched.is_configured:  # Without EventBridge, the app's filters may exclude them.
        for text in check_access_logs(watched.source, watched.filters):
            yield ConstructFinding("bucket-events", watched.ingest, text)


@rule(IngestSource)
def check_same_region(_: Templates, watched: IngestSource) -> Iterator[ConstructFinding]:
    """Report a bucket that is set to notify the ingest's queue from another Region."""
    ingest = watched.ingest
    bucket = watched.source.bucket
    region = Stack.of(ingest).region
    if not watched.eventbridge and differ(bucket.env.region, region):
        yield ConstructFinding(
            "bucket-events",
            ingest,
            f"'{bucket.node.path}' is in {bucket.env.region}, and S3 rejects a notification to a queue in {region}. "
            f"Fix: deploy the S3Ingest in {bucket.env.region}, or set through='eventbridge' and forward the events.",
        )


@rule(IngestSource)
def check_name_across_stacks(templates: Templates, watched: IngestSource) -> Iterator[Finding]:
    """Check that an ingest's stack doesn't compute a bucket's name from its own stack name or stack ID."""
    source = watched.source
    if source.seen is source.bucket or source.cfn is None or not (bucket := templates.resource_of(source.bucket)):
        return
    name_at_home = source.cfn.stack.resolve(source.cfn.bucket_name)
    name_elsewhere = Stack.of(watched.ingest).resolve(source.seen.bucket_name)
    for parameter in _STACK_PARAMETERS:
        if parameter in json.dumps(name_at_home) and parameter in json.dumps(name_elsewhere):
            limit = "has a different value in the stack of its S3Ingest, which would use the wrong bucket"
            fix = (
                "create the S3Ingest in the bucket's stack, or build the name from that stack's stack_name or stack_id "
                "attribute. With stack_id, or if the bucket is in a nested stack, also set through='eventbridge'"
            )
            value = f"BucketName uses {parameter}"
            yield Finding("event-source", bucket, value, limit, fix)


@rule(IngestSource)
def check_name_across_accounts(_: Templates, watched: IngestSource) -> Iterator[ConstructFinding]:
    """Check that the ingest's stack wouldn't put its own account or Region into the bucket's name."""
    ingest = watched.ingest
    bucket = watched.source.bucket
    cfn = watched.source.cfn
    if cfn is None:
        return
    name = json.dumps(cfn.stack.resolve(cfn.bucket_name))
    for parameter, attribute in _PSEUDO_PARAMETERS.items():
        if parameter in name and differ(getattr(cfn.stack, attribute), getattr(Stack.of(ingest), attribute)):
            yield ConstructFinding(
                "event-source",
                ingest,
                f"The bucket_name of '{bucket.node.path}' uses {parameter}, which has a different value in this stack, "
                f"so this stack would use the wrong bucket. Fix: build the name from the {attribute} attribute of the "
                "bucket's stack.",
            )


# --- load_from --------------------------------------------------------------------------------------------------------


@rule(BucketEvents)
def check_load_from(templates: Templates, route: BucketEvents) -> Iterator[Finding]:
    """Check that a bucket sends its events to EventBridge, under the name that the pipeline's rules expect."""
    cfn = route.bucket.node.default_child
    if not isinstance(cfn, s3.CfnBucket):
        yield from _check_import(templates, route.bucket)
        yield from _check_import_turns_it_on(templates, route.bucket)
    elif bucket := templates.resource_of(route.bucket):
        if setting_of(cfn) is None or _is_setting_final(route.bucket, bucket):
            yield from _check_notifies_event_bridge(bucket)
        name = bucket.raw("BucketName")
        if route.seen is not route.bucket and name != templates.value_of(route.bucket, route.seen.bucket_name):
            limit = "must be the name that its construct was given, or its files never reach the queue"
            yield Finding("event-source", bucket, f"BucketName = {name}", limit, "pass bucket_name")


def _is_setting_final(construct: s3.IBucket, bucket: Resource) -> bool:
    """Return False if EventBridge was added to the bucket's property after rendering, or synthesis fails anyway."""
    if has_cdk_notifications(construct):
        return False
    configured = bucket.raw(NOTIFICATIONS)
    return not isinstance(configured, dict) or EVENT_BRIDGE in configured


@warns_if_unknown
def _check_import_turns_it_on(templates: Templates, imported: s3.IBucket) -> Iterator[Finding]:
    name = templates.value_of(imported, imported.bucket_name)
    writers = [one for one in templates.of_type(CUSTOM_RESOURCE) if one.raw("BucketName") == name]
    if writers and all(one.raw(f"{NOTIFICATIONS}.{EVENT_BRIDGE}") is None for one in writers):
        yield _event_bridge_is_off(writers[0], _KEEP_CUSTOM_RESOURCE)


@warns_if_unknown
def _check_import(templates: Templates, imported: s3.IBucket) -> Iterator[Finding]:
    """Check that the app's own notifications don't turn EventBridge off for a bucket that it also imports."""
    bucket = _created_bucket(templates, imported)
    if bucket is None or not (overwriters := _overwriters_of(bucket)):
        return
    cfn_bucket = cast("s3.CfnBucket", bucket.construct)
    is_on = all(EVENT_BRIDGE in str(one.raw(NOTIFICATIONS)) for one in overwriters)
    stays_on = is_on and not notifies_ingest(cfn_bucket)  # An ingest's setting goes away with the ingest.
    if not stays_on and setting_of(cfn_bucket) is None:
        yield Finding(
            "event-source",
            bucket,
            f"load_from() was given '{imported.node.path}', an import of it",
            "this app also sets its notifications, and any change to those turns EventBridge off, so files are missed",
            "pass the bucket's own construct to load_from(), after adding its notifications. Deploying that removes "
            "any notifications that were added outside this construct, so first save the bucket's whole notification "
            "configuration, and afterward put all of it back. It also replaces the rules for these files, so then run "
            "claim-check catch-up",
        )


# --- A bucket's notifications -----------------------------------------------------------------------------------------


@warns_if_unknown
def _check_notifies_event_bridge(bucket: Resource) -> Iterator[Finding]:
    """Check that a bucket sends events to EventBridge, through its own property or the CDK's custom resource."""
    name = f"{NOTIFICATIONS}.{EVENT_BRIDGE}"
    writers = _overwriters_of(bucket) or custom_resources_of(bucket)
    custom = [one.raw(name) is not None for one in writers if one is not bucket]
    is_enabled = bucket.raw(name) is not None and bucket.get(f"{name}.EventBridgeEnabled", default=True)
    if not is_enabled and not any(custom):
        yield _event_bridge_is_off(bucket, _KEEP_CUSTOM_RESOURCE if custom else _KEEP_NOTIFICATIONS)


def _event_bridge_is_off(resource: Resource, fix: str) -> Finding:
    limit = "must be on, or its files never reach the queue"
    return Finding("event-source", resource, "EventBridge notifications = off", limit, fix)


@warns_if_unknown
def _check_notifies_queue(bucket: Resource, queue_arn: object) -> Iterator[Finding]:
    if all(entry.get("Queue") != queue_arn for entry in bucket.objects(f"{NOTIFICATIONS}.QueueConfigurations")):
        value = f"{NOTIFICATIONS} has no entry for an S3Ingest's queue"
        limit = "needs one, or its files never reach the queue"
        yield Finding("event-source", bucket, value, limit, _KEEP_NOTIFICATIONS)


@warns_if_unknown
def _check_notification_count(bucket: Resource) -> Iterator[Finding]:
    count = sum(len(bucket.objects(f"{NOTIFICATIONS}.{kind}Configurations")) for kind in ("Lambda", "Queue", "Topic"))
    if count > S3_NOTIFICATIONS_PER_BUCKET:
        limit = f"S3 allows {S3_NOTIFICATIONS_PER_BUCKET}, and an S3Ingest needs several for each filter"
        fix = "pass fewer filters, or set through='eventbridge'"
        yield Finding("quota", bucket, f"{count} notifications", limit, fix)


def _overwriters_of(bucket: Resource) -> list[Resource]:
    """Return the resources that replace all of a bucket's notifications with their own. The bucket can be one."""
    managed = [one for one in custom_resources_of(bucket) if one.raw("Managed") is not False]
    return managed if bucket.raw(NOTIFICATIONS) is None else [bucket, *managed]


def _created_bucket(templates: Templates, imported: s3.IBucket) -> Resource | None:
    """Return the bucket that an import refers to, if the import's own stage creates it."""
    name = templates.value_of(imported, imported.bucket_name)
    arn = templates.value_of(imported, imported.bucket_arn)
    here = Stack.of(imported)
    for bucket in templates.of_type(BUCKET):
        if name in bucket_names(bucket) or arn == bucket.reference("Arn"):
            there = bucket.template.stack
            if not differ(here.account, there.account) and not differ(here.region, there.region):
                return bucket
    return None


@rule(BusWatcher)
def check_bus_is_the_buckets(_: Templates, watching: BusWatcher) -> Iterator[ConstructFinding]:
    """Warn if the rules are on another bus than the default one of the bucket's account and Region, which S3 uses."""
    bucket = watching.bucket
    stack = Stack.of(watching.watcher)
    if in_other_account(watching.watcher, bucket):
        place = "belongs to another account"
        bus = f"of account {stack.account} in {with_placeholders(stack.region)}, whose policy must allow that"
    elif differ(bucket.env.region, stack.region):
        place = "is in another Region"
        bus = f"in {stack.region}"
    else:
        return
    turn_on = "" if watching.is_turned_on else "turn on EventBridge for it and "
    events = ", ".join(map(repr, watching.detail_types))
    yield ConstructFinding(
        "bucket-events",
        watching.watcher,
        f"'{bucket.node.path}' {place}. Its owner must {turn_on}forward its {events} events to the default event bus "
        f"{bus}. Until then, {watching.until}.",
        Severity.WARNING,  # This app can't see whether they do.
    )
