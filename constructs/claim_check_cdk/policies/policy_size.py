"""Checks at synthesis that a role's policies are within IAM's size limits."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from aws_cdk import CfnResource, Stack
from aws_cdk import aws_iam as iam
from constructs import Construct

from claim_check.spec.limits import IAM_MAX_MANAGED_POLICY_CHARACTERS, IAM_MAX_ROLE_POLICY_CHARACTERS
from claim_check_cdk.base.registry import Registry
from claim_check_cdk.base.validation import validate_at_synth

_ARN_CHARACTERS: Final = 60
"""The assumed length of a resource reference once it's resolved. A generated bucket ARN has up to 76 characters."""

_PSEUDO_PARAMETERS: Final = {"AWS::Partition": "aws", "AWS::Region": "us-east-1", "AWS::AccountId": "123456789012"}


def check_policies_at_synth(grantee: iam.IGrantable) -> None:
    """Make synthesis fail if the grantee is a role in this app and its policies exceed IAM's size limits."""
    role = grantee.grant_principal
    if not isinstance(role, iam.Role):
        return
    checked = Registry.of(role).checked_roles
    if role.node.path not in checked:
        checked.add(role.node.path)
        validate_at_synth(role, lambda: _oversized_policies(role))


def _oversized_policies(role: Construct) -> list[str]:
    """Return an error if any of a role's policies is too large.

    When a role's inline policy grows too large, the CDK moves some statements to managed policies. The CDK never splits
    a single statement, so one large statement can still exceed a limit.
    """
    inline = 0
    sizes = []
    for resource in role.node.find_all():
        if isinstance(resource, iam.CfnRole):
            inline += sum(_characters(policy["policyDocument"]) for policy in _property_of(resource, "policies") or ())
        elif isinstance(resource, iam.CfnPolicy):
            inline += _characters(_property_of(resource, "policyDocument"))
        elif isinstance(resource, iam.CfnManagedPolicy):
            sizes.append((_characters(_property_of(resource, "policyDocument")), IAM_MAX_MANAGED_POLICY_CHARACTERS))
    sizes.append((inline, IAM_MAX_ROLE_POLICY_CHARACTERS))
    excess = [(size, limit) for size, limit in sizes if size > limit]
    if not excess:
        return []
    size, limit = max(excess)
    refusal = (
        f"A policy of this role has about {size} characters, but IAM allows {limit}. It has one ARN for each "
        "combination of tenants and event_types. Fix: leave one of the two out, or list fewer of them."
    )
    return [refusal]


def _characters(document: object) -> int:
    """Estimate a policy's deployed length without whitespace, which is how IAM counts it."""

    def stand_in(reference: Mapping[str, Any]) -> str:
        return _PSEUDO_PARAMETERS.get(reference.get("Ref", ""), "x" * _ARN_CHARACTERS)

    def deployed(value: object) -> object:
        if isinstance(value, list):
            return [deployed(member) for member in value]
        if not isinstance(value, dict):
            return value
        if any(key == "Ref" or key.startswith("Fn::") for key in value):
            return _as_text(value, stand_in)
        return {key: deployed(member) for key, member in value.items()}

    return len(json.dumps(deployed(document), separators=(",", ":")))


def _property_of(resource: CfnResource, name: str) -> Any:
    properties = resource._cfn_properties  # noqa: SLF001 - the getters cannot read lazy values
    return Stack.of(resource).resolve(properties.get(name))


def _as_text(value: Any, stand_in: Callable[[Mapping[str, Any]], str]) -> str:
    """Flatten a template value to a string, with a stand-in for each part that is known only at deployment."""
    match value:
        case {"Fn::Join": [str(separator), list(parts)]}:
            return separator.join(_as_text(part, stand_in) for part in parts)
        case dict():
            return stand_in(value)
    return str(value)
