"""The role through which a pipeline with ``isolate_tenants`` reads payloads."""

from collections.abc import Collection
from typing import Final, cast

from aws_cdk import Stack
from aws_cdk import aws_iam as iam
from constructs import Construct

from claim_check_cdk.base.findings import report
from claim_check_cdk.base.records import FinalStep, Record, record
from claim_check_cdk.base.shared import top_level_stack
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.base.tokens import at_synth, is_token
from claim_check_cdk.policies.grants import needs_resource_policy

_TRUSTED_ARNS: Final = "AssumeRolePolicyDocument.Statement.0.Condition.ArnLike.aws:PrincipalArn"

_STACK_NAME_CHARACTERS: Final = 20
"""How much of a stack's name is sure to begin a role name that CloudFormation generates, and may have to shorten."""


class PayloadRole(iam.Role, Record):
    """A role that can read every tenant's payloads, and that only the principals passed to `admit` can assume.

    It trusts the account under a condition, because naming a role as the principal would require that role to exist
    first, and would stop working if it were created again.
    """

    def __init__(self, scope: Construct, construct_id: str) -> None:
        """Create the role, which nobody can assume yet."""
        only_admitted = {"ArnLike": {"aws:PrincipalArn": at_synth(self._admitted_arns)}}
        super().__init__(scope, construct_id, assumed_by=iam.AccountRootPrincipal().with_conditions(only_admitted))
        self._admitted: list[iam.IPrincipal] = []
        record(self, FinalStep(self._finish_trust))
        record(self, self)

    def admit(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow a principal to assume this role. It can be in another stack or account."""
        principal = grantee.grant_principal
        if needs_resource_policy(grantee, self) and self.assume_role_policy:
            trust = iam.PolicyStatement(actions=["sts:AssumeRole"], principals=[principal])
            self.assume_role_policy.add_statements(trust)
        else:
            self._admitted.append(principal)
        return iam.Grant.add_to_principal(grantee=grantee, actions=["sts:AssumeRole"], resource_arns=[self.role_arn])

    def _admitted_arns(self, *, by_name: Collection[iam.IPrincipal] = ()) -> list[str]:
        """Return the ARNs to trust. They never refer to another stack, because that stack depends on this one."""
        arns = []
        for principal in self._admitted:
            if isinstance(principal, iam.Role) and Stack.of(principal) is Stack.of(self) and principal not in by_name:
                arns.append(principal.role_arn)
            else:
                arns += _patterns_of(principal) or ["*"]
        # The list must not be empty, and a root user can't assume a role.
        return list(dict.fromkeys(arns)) or [iam.AccountRootPrincipal().arn]

    def _finish_trust(self, templates: Templates) -> None:
        role = templates.resource_of(self)
        if role is None:
            return
        # A reference to a role that depends on this one would be circular.
        finals = {one: templates.resource_of(one) for one in self._admitted if isinstance(one, iam.Role)}
        dependents = [
            one for one, its in finals.items() if its and its.template is role.template and its.depends_on(role)
        ]
        arns = self._admitted_arns(by_name=dependents)
        if dependents:
            cast("iam.CfnRole", self.node.default_child).add_property_override(_TRUSTED_ARNS, arns)
        if "*" in arns:
            report(
                self,
                "unverified",
                "This app doesn't know the name of a consumer's role, so the payload role trusts every principal in "
                "the account that has sts:AssumeRole on it. Fix: pass a role that this app creates, or that it imports "
                "by a fixed name or ARN.",
            )


def _patterns_of(principal: iam.IPrincipal) -> list[str]:
    """Return ARN patterns that match a role or user, or none if its name is unknown."""
    if isinstance(principal, iam.Role):
        return _at_any_path("role", _name_pattern(principal))
    try:
        (arn,) = principal.policy_fragment.principal_json["AWS"]
    except KeyError, RuntimeError, ValueError:  # It's a policy, or a function that's imported without its role.
        return []
    kind, _, path_and_name = arn.rpartition(":")[2].partition("/")
    # A request never has the ARN of a group or a session.
    return _at_any_path(kind, path_and_name.rpartition("/")[2]) if kind in {"role", "user"} else []


def _name_pattern(role: iam.Role) -> str:
    """Return a role's name or, if CloudFormation generates it, a pattern for the generated names in its stack."""
    resource = role.node.default_child
    name = Stack.of(role).resolve(resource.role_name) if isinstance(resource, iam.CfnRole) else {}
    if name is not None:
        return name if isinstance(name, str) else ""
    return f"{top_level_stack(role).stack_name}-"[:_STACK_NAME_CHARACTERS] + "*"


def _at_any_path(kind: str, name: str) -> list[str]:
    if not name or is_token(name):
        return []
    return [f"arn:*:iam::*:{kind}/{path}{name}" for path in ("", "*/")]
