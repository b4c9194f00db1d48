"""The least-privilege role of a `ClaimCheckFunction`."""

from collections.abc import Mapping
from typing import Any, Final

import aws_cdk as cdk
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_logs as logs
from constructs import Construct

from claim_check_cdk.base.acknowledgements import ALL_RESOURCES, acknowledge, acknowledge_arn
from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.tokens import is_token
from claim_check_cdk.policies.grants import SENDING_KEY_ACTIONS, grant_key

_NETWORK_INTERFACES: Final = [
    "ec2:AssignPrivateIpAddresses",
    "ec2:CreateNetworkInterface",
    "ec2:DeleteNetworkInterface",
    "ec2:DescribeNetworkInterfaces",
    "ec2:DescribeSubnets",
    "ec2:UnassignPrivateIpAddresses",
]
"""The actions that Lambda calls with the execution role to attach a function to a VPC."""


def make_role(scope: Construct, log_group: logs.LogGroup, *, tracing: bool, in_vpc: bool) -> iam.Role:
    """Create the role. Its policies are inline, so that acknowledging their wildcards hides none of a later grant."""
    policies = {"Logs": _allow(["logs:CreateLogStream", "logs:PutLogEvents"], log_group.log_group_arn)}
    if log_key := getattr(log_group.node.default_child, "kms_key_id", None):
        through_logs = {"StringEquals": {"kms:ViaService": f"logs.{cdk.Stack.of(scope).region}.amazonaws.com"}}
        policies["LogKey"] = _allow(list(SENDING_KEY_ACTIONS), log_key, conditions=through_logs)
    reasons = []
    if tracing:
        policies["Tracing"] = _allow(["xray:PutTelemetryRecords", "xray:PutTraceSegments"], "*")
        reasons.append("X-Ray's PutTraceSegments and PutTelemetryRecords support no resources but *.")
    if in_vpc:
        # Only requests from the function's code have this condition key, so only Lambda itself can use the statement.
        own = {"Null": {"lambda:SourceFunctionArn": "true"}}
        policies["Network"] = _allow(_NETWORK_INTERFACES, "*", conditions=own)
        reasons.append("Lambda makes the network interfaces itself, and the function's code cannot.")
    role = iam.Role(scope, "Role", assumed_by=iam.ServicePrincipal("lambda.amazonaws.com"), inline_policies=policies)
    if reasons and role.node.default_child is not None:
        acknowledge(role.node.default_child, *ALL_RESOURCES, reason=" ".join(reasons))
    if is_imported(log_group):
        acknowledge_arn(role, log_group.log_group_arn, reason="The log streams of the function's log group.")
    return role


def _allow(actions: list[str], resource: str, *, conditions: Mapping[str, Any] | None = None) -> iam.PolicyDocument:
    return iam.PolicyDocument(
        statements=[iam.PolicyStatement(actions=actions, resources=[resource], conditions=conditions)]
    )


def grant_dead_letter_key(function: iam.IGrantable, stack: cdk.Stack, target: cdk.IResource, key: kms.IKey) -> None:
    """Let Lambda, which uses the role of a function in ``stack``, send failed invocations to an encrypted target."""
    key = key.alias_target_key if isinstance(key, kms.Alias) else key
    may_add_cycle = is_imported(target) and target.stack is not stack
    can_refer_to_key = key.stack.environment == stack.environment and not may_add_cycle
    # Across environments and for Key.from_cfn_key, the CDK's grant can fail the synthesis or cover every key.
    if can_refer_to_key and not isinstance(key.node.scope, kms.CfnKey):
        grant_key(function, key, *SENDING_KEY_ACTIONS)
    elif can_refer_to_key or not is_token(key.key_arn):
        iam.Grant.add_to_principal(grantee=function, actions=list(SENDING_KEY_ACTIONS), resource_arns=[key.key_arn])
