"""Grants on queues and KMS keys, including those that need a resource policy because they cross accounts."""

from collections.abc import Sequence
from typing import Final, cast

from aws_cdk import IResource, Stack
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_sqs as sqs
from constructs import Dependable

from claim_check_cdk.base.acknowledgements import acknowledge_arn, owner_of_policies
from claim_check_cdk.base.findings import report
from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.records import apply_rules
from claim_check_cdk.base.tokens import known, with_placeholders

AWS_MANAGED_KEYS: Final = "alias/aws/"
"""The alias prefix of AWS managed keys. Their policies can't be changed, and don't allow other services."""

SENDING_KEY_ACTIONS: Final = ("kms:Decrypt", "kms:GenerateDataKey")
"""The KMS actions needed to send to an encrypted queue or topic."""


def is_foreign(grantee: iam.IGrantable, resource: IResource) -> bool:
    """Return whether a grantee may be in a different account than a resource, or can't have identity policies."""
    principal, home = grantee.grant_principal, resource.env.account
    account = getattr(principal, "principal_account", None)
    if isinstance(principal, iam.PrincipalBase):
        return True
    if is_imported(resource) and None in {known(account), known(home)}:
        return False  # The account isn't known until deployment. Assume the usual case, that it's the same.
    return account not in {None, home}


def needs_resource_policy(grantee: iam.IGrantable, resource: IResource, *actions: str) -> bool:
    """Return whether a grant must also be added to the resource's policy.

    The policy of an imported resource can't be changed. If such a policy needs the grant, add a warning and return
    False. Synthesis also warns if the grant leaves a queue or topic with two policies.
    """
    if not is_foreign(grantee, resource):
        return False
    if not is_imported(resource):
        apply_rules("resource policy", resource)
        return True
    account = known(getattr(grantee.grant_principal, "principal_account", None)) or "of the grantee"
    report(
        resource,
        "resource-policy",
        f"'{resource.node.path}' is imported, so this app can't change its policy. The policy must allow account "
        f"{account} to call {', '.join(actions)}. Fix: have its owner allow the actions in every warning about it, and "
        f"then acknowledge the warnings on '{resource.node.path}'.",
    )
    return False


def can_name(resource: IResource, grantee: iam.IGrantable) -> bool:
    """Return whether a resource's policy can name a grantee. A generated role name isn't known in another account."""
    principal = grantee.grant_principal
    if isinstance(principal, iam.Role):
        try:
            Stack.of(resource).resolve(principal.role_arn)
        except RuntimeError:  # Only resolving it tells a missing name from PhysicalName.GENERATE_IF_NEEDED.
            return False
    return True


def warn_of_unnamed_role(grantee: iam.IGrantable, resource: IResource, *actions: str) -> None:
    """Tell the user what to add to the policy of a resource that `can_name` doesn't hold for.

    The statement isn't added automatically, because it opens the resource to the role's whole account.
    """
    role = cast("iam.Role", grantee.grant_principal)
    account = with_placeholders(role.env.account)
    about_key = ""
    if getattr(resource, "encryption_key", None) is not None:
        about_key = " That also hides any warning about its KMS key, so first check that the key allows the account."
    report(
        role,
        "resource-policy",
        f"'{resource.node.path}' is in another account, so its policy can't refer to this role's generated name. The "
        f"policy must allow account {account} to call {', '.join(actions)}. Fix: pass such a statement for "
        f"iam.AccountPrincipal({account!r}) to its add_to_resource_policy(), and then acknowledge this warning."
        f"{about_key}",
    )


def with_key(grant: iam.Grant, grantee: iam.IGrantable, key: kms.IKey | None, *actions: str) -> iam.Grant:
    """Extend a grant with actions on the resource's KMS key, if it has one."""
    if key is None or not actions:
        return grant
    key_grant = grant_key(grantee, key, *actions)
    try:
        _ = Dependable.of(key_grant).dependency_roots
    except RuntimeError:
        # `apply_before` would fail, because the CDK added the grant to a key's policy too, as for `Key.from_cfn_key`.
        # No dependency is lost, because the grantee's statements on a resource and its key share a policy.
        return grant
    return grant.combine(key_grant)


def grant_key(grantee: iam.IGrantable, key: kms.IKey, *actions: str) -> iam.Grant:
    """Grant actions on a KMS key, even if the key was imported by alias.

    The CDK itself ignores a grant on an imported alias unless a feature flag is set.
    """
    is_unnamed = needs_resource_policy(grantee, key, *actions) and not can_name(key, grantee)
    # If the role's stack depends on the key's, the CDK's grant works, because it names the role's account.
    if is_unnamed and Stack.of(key) not in Stack.of(cast("iam.Role", grantee.grant_principal)).dependencies:
        return _grant_key_of_other_account(grantee, key, *actions)
    grant = key.grant(grantee, *actions)
    is_alias = is_imported(key) and key.key_arn.endswith(f":{key.key_id}")
    if not is_alias:
        apply_rules("key", key)
        return grant
    any_key = Stack.of(key).format_arn(service="kms", resource="key", resource_name="*")
    if not grant.success and not key.key_id.startswith(AWS_MANAGED_KEYS):  # These already allow the account.
        has_alias = {"ForAnyValue:StringEquals": {"kms:ResourceAliases": key.key_id}}
        grant = iam.Grant.add_to_principal(
            grantee=grantee, actions=list(actions), resource_arns=[any_key], conditions=has_alias
        )
    owner = owner_of_policies(grantee)
    if owner is not None:
        acknowledge_arn(owner, any_key, reason="A condition limits the statement to the key with one alias.")
    return grant


def _grant_key_of_other_account(grantee: iam.IGrantable, key: kms.IKey, *actions: str) -> iam.Grant:
    warn_of_unnamed_role(grantee, key, *actions)
    any_key = Stack.of(key).format_arn(service="kms", resource="key", resource_name="*")
    grant = iam.Grant.add_to_principal(grantee=grantee, actions=list(actions), resource_arns=[any_key])
    reason = "A key's ID isn't known in another account. The key's own policy decides who can use it."
    acknowledge_arn(cast("iam.Role", grantee.grant_principal), any_key, reason=reason)
    return grant


def grant_queue(queue: sqs.IQueue, grantee: iam.IGrantable, *actions: str, key_actions: Sequence[str]) -> iam.Grant:
    """Grant actions on a queue and on its customer managed key. Warn if a needed queue policy can't be changed."""
    needs_resource_policy(grantee, queue, *actions)
    return with_key(queue.grant(grantee, *actions), grantee, queue.encryption_master_key, *key_actions)
