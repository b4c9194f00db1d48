"""Makes a bucket send its events to EventBridge, without removing the notifications that others have added.

A bucket has one notification configuration, which can only be replaced as a whole. It has three kinds of writers:

- CloudFormation writes the bucket's ``NotificationConfiguration`` property, and clears everything when that's removed.
- The CDK's custom resource for a bucket that the app creates does the same.
- The CDK's custom resource for an imported bucket reads the configuration first, and keeps what it finds.

The last one is used unless the bucket's template has one of the others, which would overwrite it.
"""

from collections.abc import Iterable
from typing import Final, cast

from aws_cdk import CfnResource, RemovalPolicy, Stack
from aws_cdk import aws_s3 as s3
from constructs import Construct

from claim_check_cdk.base.acknowledgements import acknowledge
from claim_check_cdk.base.records import FinalStep, record
from claim_check_cdk.base.templates import Resource, Templates
from claim_check_cdk.base.validation import refuse_at_synth
from claim_check_cdk.routes.notifications import CDK_NOTIFICATIONS, has_cdk_notifications

_CDK_HANDLER: Final = "BucketNotificationsHandler"
_BASIC_EXECUTION: Final = "arn:<AWS::Partition>:iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"
NOTIFICATIONS: Final = "NotificationConfiguration"
EVENT_BRIDGE: Final = "EventBridgeConfiguration"
CUSTOM_RESOURCE: Final = "Custom::S3BucketNotifications"


def turn_on_event_bridge(bucket: s3.IBucket) -> None:
    """Turn on a bucket's EventBridge notifications. Any number of pipelines can call this for one bucket."""
    cfn = bucket.node.default_child
    if not isinstance(cfn, s3.CfnBucket):
        _enable(bucket)
        custom = _custom_resource(bucket)
        record(custom, FinalStep(lambda templates: _finish_import(templates, custom)))
    elif has_cdk_notifications(bucket):
        _enable(bucket)
    elif setting_of(cfn) is None:
        _EventBridgeSetting(bucket, cfn)


class _EventBridgeSetting(Construct):
    """Turns on EventBridge for a bucket that the app creates, through an import of that bucket.

    It's in the bucket's stack, so it runs after any update that clears the bucket's notifications, and stays for as
    long as any pipeline needs it. It isn't inside the bucket's construct, so that nothing comes to depend on it.

    Only the final template shows whether the bucket has a notification property, but resources that are created that
    late miss the app's aspects. So the import is always created, and removed again if the property is there.
    """

    def __init__(self, bucket: s3.IBucket, cfn: s3.CfnBucket) -> None:
        super().__init__(cfn.stack, _id_of_setting(cfn))
        self._bucket = bucket
        self._cfn = cfn
        self._import = s3.Bucket.from_bucket_attributes(self, "Bucket", bucket_name=cfn.ref, bucket_arn=cfn.attr_arn)
        _enable(self._import)
        self._custom = _custom_resource(self._import)
        record(bucket, FinalStep(self._finish))
        refuse_at_synth(self, self._check_later_notifications)

    def _finish(self, templates: Templates) -> None:
        bucket = templates.resource_of(self._bucket)
        if bucket is None or has_cdk_notifications(self._bucket):
            return
        configured = bucket.raw(NOTIFICATIONS)
        if isinstance(configured, dict) and EVENT_BRIDGE not in configured:
            self._cfn.add_property_override(f"{NOTIFICATIONS}.{EVENT_BRIDGE}", {"EventBridgeEnabled": True})

        custom = templates.resource_of(self._custom)
        if custom is None:  # An earlier synthesis of this app has removed it.
            return
        if isinstance(configured, dict):
            self._remove_import(custom)
        else:
            self._keep_import(bucket, custom)

    def _remove_import(self, custom: Resource) -> None:
        self.node.try_remove_child(self._import.node.id)
        resources = custom.template.resources
        del resources[custom.logical_id]  # The template isn't rendered again, and other buckets must see this.
        if all(resource.type != CUSTOM_RESOURCE for resource in resources.values()):
            stack = self._cfn.stack
            for handler in _handlers_in(stack):
                stack.node.try_remove_child(handler.node.id)

    def _keep_import(self, bucket: Resource, custom: Resource) -> None:
        _protect_other_imports(custom, custom_resources_of(bucket))
        if condition := self._cfn.cfn_options.condition:
            for resource in self.node.find_all():
                if isinstance(resource, CfnResource):
                    resource.cfn_options.condition = condition

        policy = bucket.templates.resource_of(self._bucket.policy) if self._bucket.policy else None
        if policy is not None:  # S3 can reject one change to a bucket during another.
            _run_after(policy, custom)

        # Take the ID of the bucket's own custom resource. If the app removes its last add_event_notification(), that
        # resource is then updated. Otherwise it would be deleted after this one has run, and turn EventBridge off.
        scope = Construct(cast("Construct", self._bucket), CDK_NOTIFICATIONS)
        stand_in = CfnResource(scope, "Resource", type=CUSTOM_RESOURCE)
        self._custom.override_logical_id(stand_in.stack.get_logical_id(stand_in))
        self._bucket.node.try_remove_child(CDK_NOTIFICATIONS)

    def _check_later_notifications(self) -> list[str]:
        refusal = (
            f"bucket = '{self._bucket.node.path}': its other notifications must be added before load_from(), or their "
            "custom resource turns EventBridge off again. Fix: call add_event_notification() first."
        )
        return [refusal] if has_cdk_notifications(self._bucket) else []


def _id_of_setting(bucket: s3.CfnBucket) -> str:
    path = bucket.node.path.removeprefix(bucket.stack.node.path).removesuffix("/Resource")
    return f"ToEventBridge{path.replace('/', '--')}"


def setting_of(bucket: s3.CfnBucket) -> object | None:
    return bucket.stack.node.try_find_child(_id_of_setting(bucket))


def _finish_import(templates: Templates, construct: CfnResource) -> None:
    if custom := templates.resource_of(construct):
        name = custom.raw("BucketName")
        of_bucket = [one for one in templates.of_type(CUSTOM_RESOURCE) if one.raw("BucketName") == name]
        _protect_other_imports(custom, of_bucket)


def _protect_other_imports(custom: Resource, of_bucket: Iterable[Resource]) -> None:
    """Keep a custom resource from removing notifications that its stack adds through another import of the bucket.

    Two that run at once can lose each other's changes. And on deletion, each removes all that its stack has added.
    """
    if not _only_enables(custom):
        return
    for other in of_bucket:
        if other.template is custom.template and not _only_enables(other):
            _run_after(other, custom)
            cast("CfnResource", custom.construct).apply_removal_policy(RemovalPolicy.RETAIN)


def _only_enables(custom: Resource) -> bool:
    return bool(custom.raw(NOTIFICATIONS) == {EVENT_BRIDGE: {}})


def _run_after(first: Resource, custom: Resource) -> None:
    if first.template is custom.template and first.condition is None and not first.depends_on(custom):
        cast("CfnResource", custom.construct).add_resource_dependency(cast("CfnResource", first.construct))


def _enable(bucket: s3.IBucket) -> None:
    """Turn on EventBridge through the CDK, and acknowledge the cdk-nag findings for the function that it adds."""
    bucket.enable_event_bridge_notification()
    reason = "The CDK's own function, which runs only during a deployment and changes the notifications of the bucket."
    for handler in _handlers_in(Stack.of(bucket)):
        acknowledge(
            handler, f"AwsSolutions-IAM4[Policy::{_BASIC_EXECUTION}]", "AwsSolutions-IAM5[Resource::*]", reason=reason
        )


def _handlers_in(stack: Stack) -> list[Construct]:
    return [cast("Construct", child) for child in stack.node.children if child.node.id.startswith(_CDK_HANDLER)]


def _custom_resource(bucket: s3.IBucket) -> CfnResource:
    return cast("CfnResource", bucket.node.find_child(CDK_NOTIFICATIONS).node.default_child)


def custom_resources_of(bucket: Resource) -> list[Resource]:
    """Return the CDK's custom resources that change a bucket's notifications."""
    return [one for one in bucket.templates.of_type(CUSTOM_RESOURCE) if one.raw("BucketName") in bucket_names(bucket)]


def bucket_names(bucket: Resource) -> list[object]:
    return [name for name in (bucket.reference(), bucket.raw("BucketName")) if name is not None]
