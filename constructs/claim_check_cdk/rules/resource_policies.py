"""Rules for the policy of a bucket or a queue."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any, Final

from claim_check_cdk.rules.findings import Finding, rule
from claim_check_cdk.rules.template import Resource, Templates

AWS_MANAGED_SQS_KEY: Final = "alias/aws/sqs"
"""The AWS-managed key of SQS: its policy cannot be changed, so no service can send to a queue that it encrypts."""


def listed(value: Any) -> list[Any]:  # noqa: ANN401 - JSON
    """An element of a policy that can be one value or a list, as a list."""
    if value is None:
        return []
    return value if isinstance(value, list) else [value]


def covers(statement: dict[str, Any], action: str) -> bool:
    """Whether a statement applies to an action."""
    patterns = listed(statement.get("Action", statement.get("NotAction")))
    is_listed = any(fnmatchcase(action.lower(), str(pattern).lower()) for pattern in patterns)
    return is_listed == ("Action" in statement)


def _policies_of(templates: Templates, resource: Resource) -> Iterator[Resource]:
    for policy in templates.of_type("AWS::S3::BucketPolicy", "AWS::SQS::QueuePolicy"):
        if resource.reference() in listed(policy.raw("Bucket") or policy.raw("Queues")):
            yield policy


def statements_on(templates: Templates, resource: Resource) -> Iterator[dict[str, Any]]:
    """The statements of the policies that are attached to a bucket or a queue."""
    for policy in _policies_of(templates, resource):
        policy.require_beside(resource)
        yield from policy.objects("PolicyDocument.Statement")


def denies(templates: Templates, resource: Resource, action: str, *, operator: str, key: str, value: str) -> bool:
    """Whether the policy of a resource denies an action under a condition."""
    for statement in statements_on(templates, resource):
        conditions = resource.expect(statement.get("Condition", {}), dict, "policy")
        values = resource.expect(conditions.get(operator, {}), dict, "policy").get(key)
        has_condition = value in [str(member).lower() for member in listed(values)]
        if statement.get("Effect") == "Deny" and covers(statement, action) and has_condition:
            return True
    return False


@rule
def check_tls(templates: Templates, resource: Resource, action: str) -> Iterator[Finding]:
    """The policy denies an action without TLS."""
    if not denies(templates, resource, action, operator="Bool", key="aws:SecureTransport", value="false"):
        limit = "must deny them, or data can travel unencrypted"
        fix = "keep enforce_ssl=True, and add statements with add_to_resource_policy() instead of replacing the policy"
        yield Finding("encryption", resource, "its policy allows requests without TLS", limit, fix)


def check_single_policy(templates: Templates, resource: Resource) -> Iterator[Finding]:
    """One resource sets the policy of a bucket or a queue."""
    count = len(list(_policies_of(templates, resource)))
    if count > 1:
        limit = "must have only one, because each replaces the statements of the others"
        fix = "add statements with add_to_resource_policy()"
        yield Finding("permissions", resource, f"{count} policy resources", limit, fix)


@rule
def check_service_can_send(templates: Templates, queue: Resource, service: str) -> Iterator[Finding]:
    """The key and the policy of a queue let a service, such as ``sns.amazonaws.com``, deliver to it."""
    limit = f"must let {service} send, or its events never arrive"
    if AWS_MANAGED_SQS_KEY in str(queue.raw("KmsMasterKeyId")):
        fix = "leave the key out (SSE-SQS), or pass a customer managed key as encryption_key"
        yield Finding("permissions", queue, f"KmsMasterKeyId = {AWS_MANAGED_SQS_KEY}", limit, fix)
    sending = [statement for statement in statements_on(templates, queue) if covers(statement, "sqs:SendMessage")]
    if not any(statement.get("Effect") == "Allow" and _names_service(statement, service) for statement in sending):
        fix = "add statements with add_to_resource_policy() instead of replacing the policy"
        yield Finding("permissions", queue, "its policy has no statement for the service", limit, fix)


def _names_service(statement: dict[str, Any], service: str) -> bool:
    principal = statement.get("Principal")
    if not isinstance(principal, dict):
        return principal == "*"
    return service in listed(principal.get("Service")) or "*" in listed(principal.get("AWS"))
