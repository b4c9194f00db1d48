"""Rules for the role of a consumer or a relay: it can do what its settings ask for."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any, Final

from claim_check.object_keys import PAYLOAD_PREFIX
from claim_check.settings import ConsumerSettings, IngestSettings, RelaySettings
from claim_check_cdk.rules.deployments import Deployment
from claim_check_cdk.rules.findings import Finding, rule
from claim_check_cdk.rules.queues import QUEUE
from claim_check_cdk.rules.resource_policies import covers, listed, statements_on
from claim_check_cdk.rules.tables import TABLES
from claim_check_cdk.rules.template import Resource, Templates, UnknownValueError

_ROLE: Final = "AWS::IAM::Role"
_MANAGED_POLICY: Final = "AWS::IAM::ManagedPolicy"
_BUCKET: Final = "AWS::S3::Bucket"
_KEY: Final = "AWS::KMS::Key"

_CONSUME: Final = ("sqs:ChangeMessageVisibility", "sqs:DeleteMessage", "sqs:ReceiveMessage")
_WRITE_ROWS: Final = ("dynamodb:PutItem", "dynamodb:UpdateItem")


@rule
def check_permissions(deployment: Deployment) -> Iterator[Finding]:
    """Some statement allows each action that the deployment needs, and none denies it unconditionally."""
    templates = deployment.templates
    host = deployment.host
    role = host and templates.referenced(host.raw("Role") or host.raw("TaskRoleArn"), _ROLE)
    needs = list(_needs(deployment))
    if role is None or not needs:
        return
    statements = list(_statements_of(templates, role))
    for resource, action in needs:
        of_resource = resource.objects("KeyPolicy.Statement") or statements_on(templates, resource)
        for_role = [statement for statement in of_resource if _names_principal(statement, role)]
        relevant = [statement for statement in (*statements, *for_role) if covers(statement, action)]
        matching = [statement for statement in relevant if _names_resource(statement, resource)]
        if any(statement.get("Effect") == "Deny" and "Condition" not in statement for statement in matching):
            state = "denied"
        elif any(statement.get("Effect") == "Allow" for statement in matching):
            continue
        elif _may_be_allowed(templates, role, relevant):
            raise UnknownValueError(role, f"permission for {action}")
        else:
            state = "not allowed"
        limit = f"must be allowed, because its function or task is configured to use '{resource.construct.node.path}'"
        fix = (
            "keep the construct's grants; if you use a KMS key, pass it as encryption_key so that access to it is "
            "granted"
        )
        yield Finding("permissions", role, f"{action} = {state}", limit, fix)


def _needs(deployment: Deployment) -> Iterator[tuple[Resource, str]]:
    """Actions on resources of this app, including the keys that encrypt them."""
    needs: list[tuple[Resource | None, tuple[str, ...]]] = []
    kind = deployment.consumes
    if deployment.is_relay:
        needs.append((deployment.resource(RelaySettings, "table", *TABLES), _WRITE_ROWS))
    if kind is not None:
        table = "inbox_table" if kind is ConsumerSettings else "ledger_table"
        needs.append((deployment.queue, _CONSUME))
        needs.append((deployment.resource(kind, "dlq_url", QUEUE), ("sqs:SendMessage",)))
        needs.append((deployment.resource(kind, table, *TABLES), _WRITE_ROWS))
        assumes_role = kind is not IngestSettings and deployment.setting(kind, "payload_role")
        if deployment.setting(kind, "payload_access") != "none" and not assumes_role:
            needs.append((deployment.resource(kind, "bucket", _BUCKET), ("s3:GetObject",)))
    for resource, actions in needs:
        if resource is not None:
            yield from ((resource, action) for action in actions)
            keys = (deployment.templates.referenced(name, _KEY) for name in _key_names(resource))
            yield from ((key, "kms:Decrypt") for key in keys if key is not None)


def _key_names(resource: Resource) -> Iterator[object]:
    yield resource.raw("KmsMasterKeyId")
    yield resource.raw("SSESpecification.KMSMasterKeyId")
    for encryption in resource.objects("BucketEncryption.ServerSideEncryptionConfiguration"):
        default = resource.expect(encryption.get("ServerSideEncryptionByDefault", {}), dict, "BucketEncryption")
        yield default.get("KMSMasterKeyID")


def _statements_of(templates: Templates, role: Resource) -> Iterator[dict[str, Any]]:
    for inline in role.objects("Policies"):
        document = role.expect(inline.get("PolicyDocument"), dict, "Policies")
        yield from (role.expect(statement, dict, "Policies") for statement in listed(document.get("Statement")))
    for policy in templates.of_type("AWS::IAM::Policy", "AWS::IAM::RolePolicy", _MANAGED_POLICY):
        names_role = role.reference() in listed(policy.raw("Roles") or policy.raw("RoleName"))
        if names_role or policy.reference() in listed(role.raw("ManagedPolicyArns")):
            statements = listed(policy.raw("PolicyDocument.Statement"))
            yield from (policy.expect(statement, dict, "PolicyDocument") for statement in statements)


def _names_principal(statement: dict[str, Any], role: Resource) -> bool:
    principal = statement.get("Principal")
    names = listed(principal.get("AWS") if isinstance(principal, dict) else principal)
    return "*" in names or role.reference("Arn") in names


def _names_resource(statement: dict[str, Any], resource: Resource) -> bool:
    arn = resource.reference("Arn")
    patterns = [str(pattern) for pattern in listed(statement.get("Resource"))]
    if resource.type != _BUCKET:
        return any(fnmatchcase(arn, pattern) for pattern in patterns)
    if statement.get("Effect") == "Deny":  # of all payloads
        return any(fnmatchcase(f"{arn}/{PAYLOAD_PREFIX}", pattern) for pattern in patterns)
    return any(pattern == "*" or pattern.startswith(f"{arn}/") for pattern in patterns)


def _may_be_allowed(templates: Templates, role: Resource, statements: list[dict[str, Any]]) -> bool:
    """Whether a policy from outside the app, or an ARN that is spelled out, could allow what no reference does."""
    if any(templates.referenced(arn, _MANAGED_POLICY) is None for arn in listed(role.raw("ManagedPolicyArns"))):
        return True
    allowing = [statement for statement in statements if statement.get("Effect") == "Allow"]
    arns = [str(arn) for statement in allowing for arn in listed(statement.get("Resource", "arn:"))]
    return any(arn.startswith(("arn:", "${?")) for arn in arns)
