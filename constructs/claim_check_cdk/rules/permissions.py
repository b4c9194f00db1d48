"""Verifies that a template grants each consumer and relay the IAM permissions that its settings require."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from claim_check.settings import ConsumerSettings, IngestSettings, RelaySettings
from claim_check.spec.object_keys import PAYLOAD_PREFIX
from claim_check_cdk.rules.deployed_names import arn_of, matches, sample_of
from claim_check_cdk.rules.deployments import Deployment
from claim_check_cdk.rules.findings import Finding, rule
from claim_check_cdk.rules.payload_locations import Location, sender_locations, watched_locations
from claim_check_cdk.rules.queues import QUEUE
from claim_check_cdk.rules.resource_policies import BUCKET, applies_to_all, covers, listed, principals_of, statements_on
from claim_check_cdk.rules.services import KEY, SENDING_KEY_ACTIONS
from claim_check_cdk.rules.tables import TABLES
from claim_check_cdk.rules.template import Resource, Templates, UnknownValueError, parse_json

_ROLE: Final = "AWS::IAM::Role"
_MANAGED_POLICY: Final = "AWS::IAM::ManagedPolicy"
_READ_EVERY_BUCKET: Final = (":aws:policy/AmazonS3FullAccess", ":aws:policy/AmazonS3ReadOnlyAccess")

_CONSUME: Final = ("sqs:ChangeMessageVisibility", "sqs:DeleteMessage", "sqs:ReceiveMessage")
_WRITE_ROWS: Final = ("dynamodb:PutItem", "dynamodb:UpdateItem")
_SEND: Final = {QUEUE: "sqs:SendMessage", "AWS::SNS::Topic": "sns:Publish", "AWS::Events::EventBus": "events:PutEvents"}


@rule
def check_permissions(deployment: Deployment) -> Iterator[Finding]:
    """Check that a deployment's role is allowed every action that it needs, with no unconditional Deny."""
    templates = deployment.templates
    role = _role_of(deployment)
    needs = list(_needs(deployment))
    if role is None or not needs:
        return
    statements = list(_statements_of(templates, role, only_certain_denials=True))
    for resource, action in needs:
        for_role = [statement for statement in statements_on(templates, resource) if _names_principal(statement, role)]
        relevant = [statement for statement in (*statements, *for_role) if covers(statement, action)]
        matching = [statement for statement in relevant if _names_resource(statement, resource)]
        if any(statement.get("Effect") == "Deny" and "Condition" not in statement for statement in matching):
            state = "denied"
            fix = "remove or narrow the Deny statement in the role's or the resource's policy"
        elif any(statement.get("Effect") == "Allow" for statement in matching):
            continue
        elif _may_be_allowed(templates, role, relevant):
            raise UnknownValueError(role, f"permission for {action}")
        else:
            state = "not allowed"
            fix = (
                "keep the construct's grants; if you use a KMS key, pass it as encryption_key so that access to it is "
                "granted"
            )
        limit = f"must be allowed, because its function or task is configured to use '{resource.construct.node.path}'"
        yield Finding("permissions", role, f"{action} = {state}", limit, fix)


@rule
def check_isolation(deployment: Deployment) -> Iterator[Finding]:
    """Check that a consumer with ``isolate_tenants`` can't bypass the isolation by reading payloads with its role."""
    if deployment.setting(ConsumerSettings, "payload_role") is None or (role := _role_of(deployment)) is None:
        return
    limit = "must not be allowed with isolate_tenants, or the handler can read other tenants' payloads"
    payloads = Location(str(deployment.setting(ConsumerSettings, "bucket")), PAYLOAD_PREFIX)
    if _may_read(role, payloads):
        value = "s3:GetObject or s3:GetObjectVersion on the payloads = allowed"
        fix = (
            "remove the grant, such as grant_publish(), and write payloads with message.derive after "
            "pipeline.bucket.grant_put(pipeline.payload_role). If the granted event types need no isolation, "
            "acknowledge this finding"
        )
        yield Finding("tenant-isolation", role, value, limit, fix)
    if any(_may_read(role, location) for location in sender_locations(deployment)):
        value = "s3:GetObject or s3:GetObjectVersion on the files of load_from or foreign = allowed"
        fix = (
            "remove the grant, such as bucket.grant_read(), or limit it to other keys. The handler doesn't need it to "
            "read its own message"
        )
        yield Finding("tenant-isolation", role, value, limit, fix)


def check_trusts_its_users(templates: Templates, payload_role: Resource) -> Iterator[Finding]:
    """Check that the payload role's trust policy admits each role whose own policy lets it assume that role."""
    with suppress(UnknownValueError):  # A policy that can't be read is no sign of a mistake.
        patterns = []
        for statement in payload_role.objects("AssumeRolePolicyDocument.Statement"):
            match statement:
                case {"Condition": {"ArnLike": {"aws:PrincipalArn": arns}}}:
                    patterns += listed(arns)
                case _:
                    return  # It trusts someone else too, who could be any of the roles.
        for role in templates.of_type(_ROLE):
            arns = (arn_of(role), f"arn:aws:iam::0:role/{sample_of(role.template, role.reference())}")
            is_admitted = any(matches(arn, pattern) for arn in arns for pattern in patterns)
            if not is_admitted and any(_assumes(one, payload_role) for one in _statements_of(templates, role)):
                value = f"sts:AssumeRole on '{payload_role.construct.node.path}' = not trusted"
                limit = "must be allowed by that role's trust policy too, or this role can't read payloads"
                fix = "pass this role to pipeline.grant_consume(). If an override names it, use role_name instead"
                yield Finding("permissions", role, value, limit, fix)


def _assumes(statement: dict[str, Any], role: Resource) -> bool:
    is_allowed = statement.get("Effect") == "Allow" and covers(statement, "sts:AssumeRole")
    return is_allowed and arn_of(role) in listed(statement.get("Resource"))


def check_no_loop(deployment: Deployment) -> Iterator[Finding]:
    """Check that a consumer or an ingester can't write objects that would become its own events."""
    locations = list(watched_locations(deployment))
    watcher = "the S3Ingest" if deployment.consumes is IngestSettings else "load_from()"
    with suppress(UnknownValueError):  # A policy that can't be read is no sign of a loop.
        role = _role_of(deployment) if locations else None
        if role is None:
            return
        writable = next((location for location in locations if _may_write(role, location)), None)
        if writable is not None:
            value = f"s3:PutObject on {writable.prefix}*{writable.suffix} = allowed"
            limit = (
                f"{watcher} turns each such file into a new event, so a handler that moves or writes one there "
                "triggers itself"
            )
            fix = (
                "write to another prefix or bucket, and grant only that, as in bucket.grant_put(function, 'done/*'). "
                "To remove a file, s3:DeleteObject is enough. If the handler never writes such a file, or skips the "
                "ones that it wrote, acknowledge this finding"
            )
            yield Finding("file-loop", role, value, limit, fix)


def _may_read(role: Resource, location: Location) -> bool:
    templates = role.template.templates
    statements = list(_statements_of(templates, role, only_certain_denials=True))
    with suppress(UnknownValueError):  # The role's own policies can still be checked.
        statements += _bucket_statements_for(role, location)
    reads_every_bucket = any(str(arn).endswith(_READ_EVERY_BUCKET) for arn in listed(role.raw("ManagedPolicyArns")))
    denials = [one for one in statements if one.get("Effect") == "Deny" and covers(one, "s3:GetObject")]
    may_be_denied = any("NotResource" in one or "principalarn" in str(one.get("Condition")).lower() for one in denials)
    if reads_every_bucket and not may_be_denied:
        statements.append({"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"})
    return any(_allows(templates, statements, action, location) for action in ("s3:GetObject", "s3:GetObjectVersion"))


def _may_write(role: Resource, location: Location) -> bool:
    templates = role.template.templates
    statements = [*_statements_of(templates, role), *_bucket_statements_for(role, location)]
    return _allows(templates, statements, "s3:PutObject", location)


def _bucket_statements_for(role: Resource, location: Location) -> list[dict[str, Any]]:
    templates = role.template.templates
    bucket = templates.referenced(location.bucket, BUCKET)
    on_bucket = () if bucket is None else statements_on(templates, bucket)
    for_role = [statement for statement in on_bucket if _names_principal(statement, role)]
    # An Allow for everyone usually has a condition that selects other principals.
    return [one for one in for_role if one.get("Effect") == "Deny" or arn_of(role) in principals_of(one, "AWS")]


def _allows(templates: Templates, statements: list[dict[str, Any]], action: str, location: Location) -> bool:
    is_allowed = False
    for statement in statements:
        patterns = listed(statement.get("Resource")) if covers(statement, action) else []
        if statement.get("Effect") == "Allow":
            is_allowed |= any(location.overlaps(templates, pattern) for pattern in patterns)
        elif "Condition" not in statement and any(location.is_within(templates, pattern) for pattern in patterns):
            return False
    return is_allowed


def _role_of(deployment: Deployment) -> Resource | None:
    host = deployment.host
    return host and deployment.templates.referenced(host.raw("Role") or host.raw("TaskRoleArn"), _ROLE)


def _destinations_of(relay: Deployment) -> Iterator[Resource]:
    """Yield the queues, topics, and event buses in this app that a relay sends to."""
    destinations = parse_json(relay.setting(RelaySettings, "destinations"))
    for destination in destinations.values() if isinstance(destinations, dict) else ():
        match destination:
            case {"producer": {"queue_url": address}} if resource := relay.templates.referenced(address, *_SEND):
                yield resource


def _needs(deployment: Deployment) -> Iterator[tuple[Resource, str]]:
    """Yield the resources in this app that a deployment uses, including KMS keys, paired with the actions it needs."""
    needs: list[tuple[Resource | None, tuple[str, ...]]] = []
    kind = deployment.consumes
    if deployment.is_relay:
        needs.append((deployment.resource(RelaySettings, "table", *TABLES), _WRITE_ROWS))
        needs += [(destination, (_SEND[destination.type],)) for destination in _destinations_of(deployment)]
    if kind is not None:
        table = "inbox_table" if kind is ConsumerSettings else "ledger_table"
        needs.append((deployment.queue, _CONSUME))
        needs.append((deployment.resource(kind, "dlq_url", QUEUE), ("sqs:SendMessage",)))
        needs.append((deployment.resource(kind, table, *TABLES), _WRITE_ROWS))
        assumes_role = kind is not IngestSettings and deployment.setting(kind, "payload_role")
        if deployment.setting(kind, "payload_access") != "none" and not assumes_role:
            needs.append((deployment.resource(kind, "bucket", BUCKET), ("s3:GetObject",)))
    for resource, actions in needs:
        if resource is not None:
            yield from ((resource, action) for action in actions)
            keys = (deployment.templates.referenced(name, KEY) for name in _key_names(resource))
            key_actions = SENDING_KEY_ACTIONS if actions[0] in _SEND.values() else ("kms:Decrypt",)
            yield from ((key, action) for key in keys if key is not None for action in key_actions)


def _key_names(resource: Resource) -> Iterator[object]:
    yield resource.raw("KmsMasterKeyId")
    yield resource.raw("SSESpecification.KMSMasterKeyId")
    for encryption in resource.objects("BucketEncryption.ServerSideEncryptionConfiguration"):
        default = resource.expect(encryption.get("ServerSideEncryptionByDefault", {}), dict, "BucketEncryption")
        yield default.get("KMSMasterKeyID")


def _statements_of(
    templates: Templates, role: Resource, *, only_certain_denials: bool = False
) -> Iterator[dict[str, Any]]:
    """Yield the statements in a role's policies.

    A denial is certain if its policy refers to the role directly, and has no CloudFormation condition of its own.
    """
    for inline in role.objects("Policies"):
        document = role.expect(inline.get("PolicyDocument"), dict, "Policies")
        yield from (role.expect(statement, dict, "Policies") for statement in listed(document.get("Statement")))
    for policy in templates.of_type("AWS::IAM::Policy", "AWS::IAM::RolePolicy", _MANAGED_POLICY):
        names = listed(policy.raw("Roles") or policy.raw("RoleName"))
        if role.reference() in names or policy.reference() in listed(role.raw("ManagedPolicyArns")):
            statements = listed(policy.raw("PolicyDocument.Statement"))
            is_certain = policy.condition in {None, role.condition}
        elif role.reference() in map(policy.template.app_wide, names):  # The app imports its own role.
            statements = [one for one in listed(policy.raw("PolicyDocument.Statement")) if isinstance(one, dict)]
            is_certain = False
        else:
            continue
        for statement in statements:
            is_denial = policy.expect(statement, dict, "PolicyDocument").get("Effect") == "Deny"
            if is_certain or not (is_denial and only_certain_denials):
                yield statement


def _names_principal(statement: dict[str, Any], role: Resource) -> bool:
    """Return whether a resource policy statement applies to a role.

    A Deny that names an account applies to all roles in that account. An Allow that names an account doesn't apply to
    them, because it only lets the account delegate the permission.
    """
    names = principals_of(statement, "AWS")
    if statement.get("Effect") == "Deny":
        accounts = {name.removesuffix(":root").rpartition(":")[2] for name in names}
        if not accounts.isdisjoint(role.template.spellings_of("AWS::AccountId")):
            return True
    return "*" in names or arn_of(role) in names


def _names_resource(statement: dict[str, Any], resource: Resource) -> bool:
    if statement.get("Effect") == "Deny":
        return applies_to_all(statement, resource)
    arn = arn_of(resource)
    patterns = [str(pattern) for pattern in listed(statement.get("Resource"))]
    if resource.type != BUCKET:
        return any(matches(arn, pattern) for pattern in patterns)
    return any(pattern == "*" or pattern.startswith((f"{arn}/", f"{arn}*")) for pattern in patterns)


def _may_be_allowed(templates: Templates, role: Resource, statements: list[dict[str, Any]]) -> bool:
    """Return whether a permission might come from something we can't check: an external policy or a literal ARN."""
    if any(templates.referenced(arn, _MANAGED_POLICY) is None for arn in listed(role.raw("ManagedPolicyArns"))):
        return True
    allowing = [statement for statement in statements if statement.get("Effect") == "Allow"]
    arns = [str(arn) for statement in allowing for arn in listed(statement.get("Resource", "arn:"))]
    return any(arn.startswith(("arn:", "${?")) for arn in arns)
