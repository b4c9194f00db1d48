"""Verifies that a template grants each consumer and relay the IAM permissions that its settings require."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from aws_cdk import CfnResource

from claim_check.access.session_policy import MAX_POLICY_CHARACTERS, SHORTEN_POLICY, session_policy
from claim_check.errors import InvalidSetting
from claim_check.settings import ConsumerSettings, DropLocation, IngestSettings, RelaySettings
from claim_check.spec.limits import IAM_MAX_MANAGED_POLICY_CHARACTERS, IAM_MAX_ROLE_POLICY_CHARACTERS
from claim_check.spec.object_keys import PAYLOAD_PREFIX, TENANT_PLACEHOLDER
from claim_check_cdk.base.templates import PLACEHOLDER, Resource, Template, Templates, UnknownValueError, parse_json
from claim_check_cdk.policies.grants import SENDING_KEY_ACTIONS
from claim_check_cdk.policies.payload_role import PayloadRole
from claim_check_cdk.policies.statements import covers, listed, principals_of
from claim_check_cdk.rules.deployed_names import app_wide, arn_of, matches, sample_of, spellings_of
from claim_check_cdk.rules.deployments import Deployment
from claim_check_cdk.rules.findings import Finding, warns_if_unknown
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.parts import GrantedRole
from claim_check_cdk.rules.queue_timing import QUEUE
from claim_check_cdk.rules.resource_policies import BUCKET, applies_to_all, statements_on
from claim_check_cdk.rules.services import KEY
from claim_check_cdk.rules.tables import TABLES

_ROLE: Final = "AWS::IAM::Role"
_MANAGED_POLICY: Final = "AWS::IAM::ManagedPolicy"
_READ_EVERY_BUCKET: Final = (":aws:policy/AmazonS3FullAccess", ":aws:policy/AmazonS3ReadOnlyAccess")

_CONSUME: Final = ("sqs:ChangeMessageVisibility", "sqs:DeleteMessage", "sqs:ReceiveMessage")
_WRITE_ROWS: Final = ("dynamodb:PutItem", "dynamodb:UpdateItem")
_SEND: Final = {QUEUE: "sqs:SendMessage", "AWS::SNS::Topic": "sns:Publish", "AWS::Events::EventBus": "events:PutEvents"}

_ARN_CHARACTERS: Final = 60
"""The assumed length of a resource reference once it's resolved. A generated bucket ARN has up to 76 characters."""

_ANY_NAME: Final = "\0"
"""A name that only a wildcard matches."""

_SHORTEST_NAME: Final = "x"
"""A stand-in for a tenant ID or bucket name that isn't known at synthesis."""

_RELEVANT: Final = tuple(map(ConsumerSettings.variable, ("bucket", "foreign", "load_from", "tenants")))
_REQUIRED: Final = ConsumerSettings.to_environment(
    consumer=_SHORTEST_NAME, queue_url=_SHORTEST_NAME, inbox_table=_SHORTEST_NAME, inbox_ttl_seconds=1
)


@warns_if_unknown
def check_permissions(deployment: Deployment) -> Iterator[Finding]:
    """Check that a deployment's role is allowed every action that it needs, with no unconditional Deny."""
    templates = deployment.templates
    role = _role_of(deployment)
    needs = list(_needs(deployment))
    if role is None or not needs:
        return
    statements = list(_statements_of(templates, role, only_certain_denials=True))
    for resource, action in needs:
        for_role = [statement for statement in statements_on(resource) if _names_principal(statement, role)]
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


@warns_if_unknown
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


@rule(PayloadRole)
def check_trusts_its_users(templates: Templates, construct: PayloadRole) -> Iterator[Finding]:
    """Check that the payload role's trust policy admits each role whose own policy lets it assume that role."""
    payload_role = templates.resource_of(construct)
    if payload_role is None:
        return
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
    templates = role.templates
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
    templates = role.templates
    statements = [*_statements_of(templates, role), *_bucket_statements_for(role, location)]
    return _allows(templates, statements, "s3:PutObject", location)


def _bucket_statements_for(role: Resource, location: Location) -> list[dict[str, Any]]:
    templates = role.templates
    bucket = templates.referenced(location.bucket, BUCKET)
    on_bucket = () if bucket is None else statements_on(bucket)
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
        elif role.reference() in (app_wide(policy.template, name) for name in names):  # The app imports its own role.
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
        if not accounts.isdisjoint(spellings_of(role.template, "AWS::AccountId")):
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


# --- The locations that a consumer reads -----------------------------------------------------------------------------


class Location(NamedTuple):
    """A set of S3 objects. ``bucket`` is the name as it appears in the consumer's settings."""

    bucket: str
    prefix: str
    suffix: str = ""

    def overlaps(self, templates: Templates, resource_pattern: object) -> bool:
        """Return whether an IAM resource pattern matches any object in this location."""
        objects = str(resource_pattern).rpartition(":::")[2]
        *before_wildcard, ending = re.split(r"[*?]", objects)
        if not (ending.endswith(self.suffix) or (before_wildcard and self.suffix.endswith(ending))):
            return False
        beginning = "".join(objects.partition("*")[:2])  # What follows can match any part of a key below the prefix.
        # The beginning of a pattern such as acme-*-logs/* matches the names of unrelated buckets too.
        folders = self._folders(templates, by_name="/" in beginning or self.is_within(templates, resource_pattern))
        return any(objects.startswith(folder) or matches(folder + self.suffix, beginning) for folder in folders)

    def is_within(self, templates: Templates, resource_pattern: object) -> bool:
        """Return whether an IAM resource pattern matches every object in this location."""
        objects = str(resource_pattern).rpartition(":::")[2]
        return any(matches(f"{folder}{_ANY_NAME}{self.suffix}", objects) for folder in self._folders(templates))

    def _folders(self, templates: Templates, *, by_name: bool = True) -> list[str]:
        return [f"{name}/{self.prefix}" for name in self._bucket_spellings(templates, by_name=by_name)]

    def _bucket_spellings(self, templates: Templates, *, by_name: bool) -> Iterator[str]:
        yield self.bucket
        referenced = templates.referenced(self.bucket, BUCKET)
        if referenced is not None:
            yield arn_of(referenced)
            if by_name and (name := referenced.raw("BucketName")):
                yield name
        yield from (arn_of(bucket) for bucket in templates.of_type(BUCKET) if bucket.raw("BucketName") == self.bucket)


def _drop_locations(deployment: Deployment) -> Iterator[Location]:
    """Yield the locations in a consumer's ``load_from``. `functions.check_variables` reports a malformed setting."""
    entries = listed(parse_json(deployment.setting(ConsumerSettings, "load_from")))
    for entry in DropLocation._ungrouped(entries):  # noqa: SLF001 - shared with the runtime, but not public
        if isinstance(entry, dict):
            yield Location(*(str(entry.get(field, "")) for field in Location._fields))


def watched_locations(deployment: Deployment) -> Iterator[Location]:
    """Yield the S3 locations in which each new object becomes an event for a consumer or an ingester."""
    yield from _drop_locations(deployment)
    if deployment.consumes is IngestSettings:
        bucket = str(deployment.setting(IngestSettings, "bucket"))
        for keys in listed(parse_json(deployment.setting(IngestSettings, "filters"))) or [{}]:
            if isinstance(keys, dict):
                yield Location(bucket, str(keys.get("prefix", "")), str(keys.get("suffix", "")))


def sender_locations(deployment: Deployment) -> Iterator[Location]:
    yield from _drop_locations(deployment)
    foreign = parse_json(deployment.setting(ConsumerSettings, "foreign"))
    for folder in listed(foreign.get("buckets")) if isinstance(foreign, dict) else ():
        bucket, *prefix = re.split(r"/(?![^{]*\})", str(folder), maxsplit=1)  # A placeholder can contain a slash.
        yield Location(bucket, "".join(prefix).partition(TENANT_PLACEHOLDER)[0])


# --- The sizes of policies -------------------------------------------------------------------------------------------


def check_session_policies(deployment: Deployment) -> Iterator[Finding]:
    role = deployment.resource(ConsumerSettings, "payload_role", "AWS::IAM::Role")
    if role is None:
        return
    given = {name: value for name, value in deployment.variables.items() if name in _RELEVANT}
    samples = {name: _with_names(role.template, value) for name, value in given.items()}
    try:
        settings = ConsumerSettings.from_environment(_REQUIRED | samples)
    except InvalidSetting:  # `functions.check_variables` reports it.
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


@rule(GrantedRole)
def check_policy_sizes(templates: Templates, granted: GrantedRole) -> Iterator[Finding]:
    """Check a role's policies against IAM's size limits.

    When a role's inline policy grows too large, the CDK moves some statements to managed policies. It never splits a
    single statement, so one large statement can still exceed a limit.
    """
    role = granted.role
    resource = templates.resource_of(role)
    if resource is None:
        return
    children = [templates.resource_of(child) for child in role.node.find_all() if isinstance(child, CfnResource)]
    inline = [one.get("PolicyDocument") for one in listed(resource.raw("Policies")) if isinstance(one, dict)]
    inline += [one.raw("PolicyDocument") for one in children if one and one.type == "AWS::IAM::Policy"]
    managed = [one.raw("PolicyDocument") for one in children if one and one.type == _MANAGED_POLICY]
    sizes = [(_characters(resource.template, one), IAM_MAX_MANAGED_POLICY_CHARACTERS) for one in managed]
    sizes.append((sum(_characters(resource.template, one) for one in inline), IAM_MAX_ROLE_POLICY_CHARACTERS))
    for size, most in sizes:
        if size > most:
            limit = f"IAM allows {most}. It has one ARN for each combination of tenants and event_types"
            fix = "leave one of the two out, or list fewer of them"
            yield Finding("quota", resource, f"A policy of this role has about {size} characters", limit, fix)


def _characters(template: Template, document: object) -> int:
    """Estimate a policy's deployed length without whitespace, which is how IAM counts it."""

    def stand_in(match: re.Match[str]) -> str:
        return (match[0].startswith("${?") and sample_of(template, match[0])) or "x" * _ARN_CHARACTERS

    return len(PLACEHOLDER.sub(stand_in, json.dumps(document, separators=(",", ":"))))
