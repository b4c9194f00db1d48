"""What differs between the supported versions of the CDK, of its jsii runtime, and of cdk-nag."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import metadata
from typing import Any, Final

import aws_cdk as cdk
import jsii
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from constructs import IConstruct


def _version_of(package: str) -> tuple[int, ...]:
    """Return a package's major and minor version, or (0, 0) if it isn't installed."""
    try:
        return tuple(int(part) for part in metadata.version(package).split(".")[:2])
    except metadata.PackageNotFoundError:
        return (0, 0)


_IS_OLD_CDK: Final = _version_of("aws-cdk-lib") < (2, 269)
HAS_NAG_2: Final = _version_of("cdk-nag")[0] == 2  # noqa: PLR2004 - the major version

DEFAULT_RUNTIME: Final = "PYTHON_3_14" if hasattr(lambda_.Runtime, "PYTHON_3_14") else "PYTHON_3_13"
"""The name of the functions' default ``lambda_.Runtime``.

Defining Python 3.14 for a CDK that lacks it would add it to ``Runtime.ALL``. cdk-nag would then report the app's other
Python functions as outdated.
"""

ACKNOWLEDGE_DEFAULT_RUNTIME: Final = hasattr(lambda_.Runtime, "PYTHON_3_15") and not hasattr(
    lambda_.Runtime, "PYTHON_3_17"
)
"""Whether to acknowledge cdk-nag's finding that the CDK knows a newer Python than the default runtime.

The finding returns with Python 3.17, which is due in late 2028, because AWS plans to deprecate 3.14 in June 2029.
"""

EMPTIER_ID: Final = "AutoDeleteObjectsCustomResource"
"""The construct ID of the custom resource that empties a bucket."""

_EMPTIER_TYPE: Final = "Custom::S3AutoDeleteObjects"


def add_dependency(resource: cdk.CfnResource, target: cdk.CfnResource) -> None:
    """Make ``resource`` depend on ``target``. Newer CDKs deprecate the method's original name."""
    if hasattr(resource, "add_resource_dependency"):
        resource.add_resource_dependency(target)
    else:
        resource.add_dependency(target)


def add_stack_dependency(stack: cdk.Stack, target: cdk.Stack, reason: str) -> None:
    """Make ``stack`` depend on ``target``. Newer CDKs deprecate the method's original name."""
    if hasattr(stack, "add_stack_dependency"):
        stack.add_stack_dependency(target, reason)
    else:
        stack.add_dependency(target, reason)


def auto_delete_objects(bucket: s3.Bucket, resource: s3.CfnBucket) -> None:
    """Turn on ``auto_delete_objects`` for a bucket that has already been constructed.

    Every CDK version must get the same logical IDs. If an upgrade removed the custom resource from the template,
    CloudFormation would delete it, which empties the bucket.
    """
    if not _IS_OLD_CDK:
        s3.mixins.BucketAutoDeleteObjects().apply_to(resource)
        return
    provider = _emptying_provider(bucket, resource)
    bucket.add_to_resource_policy(
        iam.PolicyStatement(
            actions=["s3:PutBucketPolicy", "s3:GetBucket*", "s3:List*", "s3:DeleteObject*"],
            resources=[bucket.bucket_arn, bucket.arn_for_objects("*")],
            principals=[iam.ArnPrincipal(provider.role_arn)],
        )
    )
    emptier = cdk.CustomResource(
        bucket,
        EMPTIER_ID,
        resource_type=_EMPTIER_TYPE,
        service_token=provider.service_token,
        properties={"BucketName": resource.ref},
    )
    emptier.node.add_dependency(bucket.node.find_child("Policy"))
    cdk.Tags.of(resource).add("aws-cdk:auto-delete-objects", "true")


def _emptying_provider(bucket: s3.Bucket, resource: s3.CfnBucket) -> Any:
    """Return the stack's function that empties buckets. An older CDK creates it only in a bucket's constructor."""
    stand_in = s3.Bucket(bucket, "StandIn", auto_delete_objects=True, removal_policy=cdk.RemovalPolicy.DESTROY)
    stand_in_resource: Any = stand_in.node.default_child
    stand_in_resource.override_logical_id(resource.logical_id)  # the function's description refers to the bucket
    bucket.node.try_remove_child(stand_in.node.id)
    return resource.stack.node.find_child(f"{_EMPTIER_TYPE}CustomResourceProvider")


def record_for_nag_3(construct: IConstruct, findings: Sequence[str], reason: str) -> None:
    """Acknowledge findings in a construct's metadata, which doesn't change the template."""
    if _IS_OLD_CDK:
        # `Validations` is either missing or rejects a finding that contains an ARN, so write what it would write.
        construct.node.add_metadata("aws:cdk:acknowledged-rules", dict.fromkeys(findings, reason))
    else:
        acknowledgments = [cdk.Acknowledgment(id=finding, reason=reason) for finding in findings]
        cdk.Validations.of(construct).acknowledge(*acknowledgments)


@jsii.implements(cdk.IAspect)
class Nag2Suppressions:
    """Suppressions for cdk-nag 2, which reads only a resource's own metadata and that of its stack.

    As an aspect, this writes them again for descendants that were added later, such as a role's overflow policies. It
    does so when it visits the construct itself, which is before cdk-nag visits any of them.
    """

    def __init__(self, construct: IConstruct, findings: Sequence[str], reason: str) -> None:
        self._construct = construct
        self._findings = findings
        self._reason = f"claim-check: {reason}"  # the prefix also meets cdk-nag's minimum of 10 characters
        self.write()
        cdk.Aspects.of(construct).add(self)

    def visit(self, node: IConstruct) -> None:
        if node.node.path == self._construct.node.path:
            self.write()

    def write(self) -> None:
        for resource in self._construct.node.find_all():
            if isinstance(resource, cdk.CfnResource):
                existing = resource.get_metadata("cdk_nag") or {}
                rules = list(existing.get("rules_to_suppress", []))
                for finding in self._findings:
                    self._add(finding, rules)
                resource.add_metadata("cdk_nag", {**existing, "rules_to_suppress": rules})

    def _add(self, finding: str, rules: list[dict[str, Any]]) -> None:
        """Add a finding such as ``Rule[detail]``. Details share an entry, because a role can have hundreds."""
        rule_id, _, detail = finding.removesuffix("]").partition("[")
        ours: dict[str, Any] = {"id": rule_id, "reason": self._reason}
        rule = next((rule for rule in rules if ours.items() <= rule.items()), ours)
        if rule is ours:
            rules.append(rule)
        if detail and detail not in rule.setdefault("applies_to", []):
            rule["applies_to"].append(detail)
