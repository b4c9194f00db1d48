"""Grants permission to publish to an event bus, including from another account."""

import hashlib
import json
from typing import Final, cast

from aws_cdk import Stack
from aws_cdk import aws_events as events
from aws_cdk import aws_iam as iam

from claim_check_cdk.base.findings import report
from claim_check_cdk.base.tokens import known
from claim_check_cdk.policies.grants import needs_resource_policy

_PUT_EVENTS: Final = "events:PutEvents"


def grant_put_events(bus: events.IEventBus, grantee: iam.IGrantable) -> iam.Grant:
    """Grant ``events:PutEvents``. Unlike the CDK's grant, this also adds a cross-account role to the bus policy."""
    check_is_classic(bus)
    if needs_resource_policy(grantee, bus, _PUT_EVENTS):
        principal = grantee.grant_principal
        if _may_share_account(principal, bus):
            _warn_of_unknown_account(principal, bus)
        else:
            _add_to_policy(cast("events.EventBus", bus), _as_seen_by_bus(principal))
    return iam.Grant.add_to_principal(grantee=grantee, actions=[_PUT_EVENTS], resource_arns=[bus.event_bus_arn])


def check_is_classic(bus: events.IEventBus) -> None:
    """Report a bus of the ``eventsv2`` API, which has subscribers instead of rules, and its own endpoint.

    See https://docs.aws.amazon.com/eventbridge/latest/userguide/eb-custom-bus-migrate.html.
    """
    if ":event-busv2/" in bus.event_bus_arn:
        report(
            bus,
            "event-bus-type",
            f"'{bus.node.path}' is a Custom Event Bus (event-busv2), which has subscribers instead of rules, and its "
            "own API. Pipelines subscribe and publish only to Classic buses, so no events would arrive. Fix: pass an "
            "events.EventBus instead. To receive this bus's events, add a subscriber that targets the new bus. To "
            "publish to this bus, add a rule on the new bus that targets it.",
        )


def _may_share_account(principal: iam.IPrincipal, bus: events.IEventBus) -> bool:
    """Return whether a role or user might be in the same account as the bus.

    Within one account, the principal's identity policy is enough, so the bus policy needs no statement.
    """
    has_policies = not isinstance(principal, iam.PrincipalBase)
    return has_policies and None in {known(principal.principal_account), known(bus.env.account)}


def _warn_of_unknown_account(principal: iam.IPrincipal, bus: events.IEventBus) -> None:
    node = getattr(principal, "node", None)  # An imported role has a node, but isn't a Construct in Python.
    name = "the grantee" if node is None else f"'{node.path}'"
    report(
        bus,
        "resource-policy",
        f"This app can't tell at synthesis whether {name} is in the same account as '{bus.node.path}', so it doesn't "
        "add it to the bus's policy. Fix: if the accounts differ, set env on the stacks and use a literal ARN, or pass "
        "iam.ArnPrincipal(arn) to grant_publish. Otherwise, acknowledge this warning.",
    )


def _as_seen_by_bus(principal: iam.IPrincipal) -> iam.IPrincipal:
    """Return the principal to put in the bus policy.

    A role or user in this app may not exist yet, so the policy names the principal's account instead. If the role or
    user has an explicit name, a condition narrows the statement to its ARN. That isn't possible for a generated name,
    which can't be referenced across accounts.
    """
    if not isinstance(principal, iam.Role | iam.User):
        return principal
    stack = Stack.of(principal)
    account = iam.AccountPrincipal(stack.account)
    kind = "role" if isinstance(principal, iam.Role) else "user"
    name = stack.resolve(getattr(principal.node.default_child, f"{kind}_name", None))
    if not isinstance(name, str):
        return account
    return account.with_conditions({"ArnEquals": {"aws:PrincipalArn": getattr(principal, f"{kind}_arn")}})


def _add_to_policy(bus: events.EventBus, principal: iam.IPrincipal) -> None:
    """Add a statement for a principal to the bus policy, unless the statement is already there.

    Each statement becomes its own CloudFormation resource, so the statement's ID must not depend on the order of the
    grants.
    """
    fragment = principal.policy_fragment
    identity = json.dumps(Stack.of(bus).resolve([fragment.principal_json, fragment.conditions]), sort_keys=True)
    sid = f"Publish{hashlib.sha256(identity.encode()).hexdigest()[:16]}"
    if not any(child.node.id.endswith(sid) for child in bus.node.children):
        bus.add_to_resource_policy(
            iam.PolicyStatement(sid=sid, actions=[_PUT_EVENTS], principals=[principal], resources=[bus.event_bus_arn])
        )
