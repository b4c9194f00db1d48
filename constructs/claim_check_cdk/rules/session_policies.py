"""Checks that the per-tenant session policies used by ``isolate_tenants`` fit within the STS size limit."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from claim_check.errors import InvalidSetting
from claim_check.settings import ConsumerSettings
from claim_check.spec.session_policy import MAX_POLICY_CHARACTERS, SHORTEN_POLICY, session_policy
from claim_check_cdk.rules.deployed_names import sample_of
from claim_check_cdk.rules.deployments import Deployment
from claim_check_cdk.rules.findings import Finding
from claim_check_cdk.rules.template import PLACEHOLDER, Template

_SHORTEST_NAME: Final = "x"
"""A stand-in for a tenant ID or bucket name that isn't known at synthesis."""

_RELEVANT: Final = tuple(map(ConsumerSettings.variable, ("bucket", "foreign", "load_from", "tenants")))
_REQUIRED: Final = ConsumerSettings.to_environment(
    consumer=_SHORTEST_NAME, queue_url=_SHORTEST_NAME, inbox_table=_SHORTEST_NAME, inbox_ttl_seconds=1
)


def check_session_policies(deployment: Deployment) -> Iterator[Finding]:
    """Check that the longest per-tenant session policy is within the STS size limit."""
    role = deployment.resource(ConsumerSettings, "payload_role", "AWS::IAM::Role")
    if role is None:
        return
    given = {name: value for name, value in deployment.variables.items() if name in _RELEVANT}
    samples = {name: _with_names(role.template, value) for name, value in given.items()}
    try:
        settings = ConsumerSettings.from_environment(_REQUIRED | samples)
    except InvalidSetting:  # `functions.check_settings` reports it.
        return

    def length_for(tenant_id: str) -> int:
        policy = session_policy(
            tenant_id, partition="aws", bucket=settings.bucket, foreign=settings.foreign, load_from=settings.load_from
        )
        return len(policy)

    longest = max(_tenants_of(settings), key=length_for)
    if length_for(longest) > MAX_POLICY_CHARACTERS:
        value = f"the session policy of the tenant {longest!r} has about {length_for(longest)} characters"
        limit = f"STS allows {MAX_POLICY_CHARACTERS}, so none of that tenant's payloads could be read"
        yield Finding("quota", role, value, limit, SHORTEN_POLICY)


def _with_names(template: Template, value: object) -> str:
    return PLACEHOLDER.sub(lambda match: sample_of(template, match[0]) or _SHORTEST_NAME, str(value))


def _tenants_of(settings: ConsumerSettings) -> list[str]:
    if settings.tenants:
        return sorted(settings.tenants)
    tenants = [location.tenant_id for location in settings.load_from]
    if settings.foreign and settings.foreign.tenant_id:
        tenants.append(settings.foreign.tenant_id)
    return [*tenants, _SHORTEST_NAME]
