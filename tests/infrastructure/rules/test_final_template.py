"""The template rules report every harmful override of a construct's resources, and no harmless one."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import aws_cdk as cdk
import jsii
import pytest
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template
from constructs import Construct

from claim_check_cdk import (
    PYTHON_RUNTIME,
    AccessLogBucket,
    ArchiveOptions,
    DlqMonitor,
    FifoOptions,
    InboxTable,
    MessageQueue,
    Outbox,
    PayloadBucket,
    S3Ingest,
)
from tests.support.effort import EVERYTHING
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    all_errors_of,
    all_warnings_of,
    broken_rules_of,
    cfn_at,
    imported_queue,
    make_function,
    make_stack,
    new_app,
    pipeline,
    rules_of,
    without_function,
)

DAY = 86_400


def ingest(scope: Construct) -> None:
    S3Ingest(scope, "Tested", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, versioned=True)


def outbox(scope: Construct) -> None:
    Outbox(scope, "Tested", destinations={"orders": without_function(scope, "Orders")})


def queue_alone(scope: Construct) -> None:
    MessageQueue(scope, "Tested")


def blocking_queue(scope: Construct) -> None:
    MessageQueue(scope, "Tested", fifo=FifoOptions(on_poison="block"))


def bucket_alone(scope: Construct) -> None:
    PayloadBucket(scope, "Tested").retain_for(MessageQueue(scope, "Queue"))


def log_bucket(scope: Construct) -> None:
    logs = AccessLogBucket(scope, "Tested").bucket
    PayloadBucket(scope, "Payloads", access_logs_bucket=logs).retain_for(MessageQueue(scope, "Queue"))


def archive(scope: Construct) -> None:
    DlqMonitor(scope, "Tested", queue=MessageQueue(scope, "Queue"), consumer_name="orders", archive=ArchiveOptions())


def subscribed(scope: Construct) -> None:
    without_function(scope).subscribe(sns.Topic(scope, "Topic"))


def archived_queue(scope: Construct) -> None:
    DlqMonitor(scope, "Monitor", queue=MessageQueue(scope, "Tested"), consumer_name="orders", archive=ArchiveOptions())


def with_files(scope: Construct) -> None:
    pipeline(scope, ephemeral_storage=cdk.Size.gibibytes(2))


def versioned_bucket(scope: Construct) -> None:
    PayloadBucket(scope, "Tested", versioned=True).retain_for(MessageQueue(scope, "Queue"))


def destroyed_bucket(scope: Construct) -> None:
    bucket_alone(scope)
    cdk.RemovalPolicies.of(scope).destroy()


def isolated(scope: Construct) -> None:
    pipeline(scope, isolate_tenants=True)


def sharing_an_inbox(scope: Construct) -> None:
    other = without_function(scope, "Other")
    pipeline(scope, inbox=other.inbox)


def drop_bucket(scope: Construct) -> None:
    without_function(scope, "Orders").load_from(s3.Bucket(scope, "Tested"), tenant_id="acme", once_per="name")


@dataclass(frozen=True)
class Mutation:
    """A property of a resource, its new value (None removes it), and the rules that must report it.

    A name that begins with a slash is an attribute of the resource.
    """

    build: Callable[[Construct], object]
    path: str
    name: str
    value: object
    rules: str = ""

    def __str__(self) -> str:
        return f"{self.build.__name__}/{self.path}:{self.name}={str(self.value)[:30]}"

    def override(self, cfn: cdk.CfnResource) -> None:
        if self.value is None:
            cfn.add_property_deletion_override(self.name)
        elif self.name.startswith("/"):
            cfn.add_override(self.name[1:], self.value)
        else:
            cfn.add_property_override(self.name, self.value)

    @property
    def has_setter(self) -> bool:
        """Whether the property is a plain one of the resource itself."""
        return self.name.isalpha() and not isinstance(self.value, dict)

    def set(self, cfn: cdk.CfnResource) -> None:
        """Apply it with the setter of the property."""
        attribute = re.sub(r"(?<!^)(?=[A-Z])", "_", self.name).lower()
        assert hasattr(type(cfn), attribute)
        setattr(cfn, attribute, self.value)


@jsii.implements(cdk.IAspect)
class _MutatingAspect:
    def __init__(self, mutation: Mutation) -> None:
        self.mutation = mutation

    def visit(self, node: Any) -> None:
        self.mutation.override(node)


class _MutatingMixin(cdk.Mixin):
    def __init__(self, mutation: Mutation) -> None:
        super().__init__()
        self.mutation = mutation

    def apply_to(self, construct: Any) -> None:
        self.mutation.override(construct)


WAYS: dict[str, Callable[[Mutation, cdk.CfnResource], object]] = {
    "override": Mutation.override,
    "aspect": lambda mutation, cfn: cdk.Aspects.of(cfn).add(_MutatingAspect(mutation)),
    "mixin": lambda mutation, cfn: cfn.with_(_MutatingMixin(mutation)),
    "setter": Mutation.set,
}

QUEUE, DLQ, BUCKET, INBOX = "Queue/Queue", "Queue/DeadLetterQueue", "Bucket/Bucket", "Inbox/Table"
FUNCTION, MAPPING, POLICY = "Consumer/Function", "EventSource", "Consumer/Role/DefaultPolicy"
RULES = "LifecycleConfiguration.Rules"
ALGORITHM = "BucketEncryption.ServerSideEncryptionConfiguration.0.ServerSideEncryptionByDefault.SSEAlgorithm"
SETTING = "Environment.Variables.CLAIM_CHECK_"
STATEMENTS = "PolicyDocument.Statement"
RETENTION = "payload-retention row-retention"
TOKEN = {"Ref": "AWS::StackName"}
OTHER_QUEUE = "arn:aws:sqs:eu-west-1:111122223333:other"
OTHER_REDRIVE = {"deadLetterTargetArn": OTHER_QUEUE, "maxReceiveCount": 200}
PROJECTION = "GlobalSecondaryIndexes.0.Projection.ProjectionType"
CAPACITY_PROVIDER = "CapacityProviderConfig.LambdaManagedInstancesCapacityProviderConfig.CapacityProviderArn"
EXPIRE = {"Status": "Enabled", "Prefix": "payloads/", "ExpirationInDays": RETENTION_DAYS}


def and_rule(**properties: object) -> list[dict[str, object]]:
    return [EXPIRE, {"Status": "Enabled", **properties}]


def transition(storage_class: str) -> list[dict[str, object]]:
    return [{"StorageClass": storage_class, "TransitionInDays": 30}]


def policy(effect: str, action: str, resource: object = "*", **more: object) -> list[dict[str, object]]:
    return [{"Effect": effect, "Action": action, "Resource": resource, **more}]


def table_policy(principal: object) -> dict[str, object]:
    return {"PolicyDocument": {"Statement": policy("Deny", "dynamodb:PutItem", Principal={"AWS": principal})}}


def sub(text: str) -> dict[str, str]:
    return {"Fn::Sub": text}


ALLOW_ALL = policy("Allow", "*")
TLS_IF_EXISTS = policy("Deny", "sqs:*", Principal="*", Condition={"BoolIfExists": {"aws:SecureTransport": "false"}})
OWN_QUEUES = sub("arn:${AWS::Partition}:sqs:*:${AWS::AccountId}:*")
EVENT_BRIDGE = "NotificationConfiguration.EventBridgeConfiguration"
NOTIFICATION = {"Event": "s3:ObjectCreated:*", "Queue": OTHER_QUEUE}
INBOX_POLICY = "ResourcePolicy"

MUTATIONS = [
    Mutation(queue_alone, "Queue", "VisibilityTimeout", 359, "visibility-too-short"),
    Mutation(queue_alone, "Queue", "VisibilityTimeout", 361),
    Mutation(queue_alone, "Queue", "VisibilityTimeout", TOKEN, "unverified"),
    Mutation(queue_alone, "Queue", "MaximumMessageSize", 262_144, "message-size"),
    Mutation(queue_alone, "Queue", "RedrivePolicy", None, "dead-letter-queue"),
    Mutation(queue_alone, "Queue", "RedrivePolicy.deadLetterTargetArn", OTHER_QUEUE, "dead-letter-queue"),
    Mutation(queue_alone, "Queue", "RedrivePolicy.maxReceiveCount", "3"),
    Mutation(queue_alone, "Queue", "RedrivePolicy.maxReceiveCount", "960", "message-retention"),
    Mutation(queue_alone, "Queue", "RedrivePolicy.maxReceiveCount", 100),
    Mutation(queue_alone, "Queue", "QueueName", "renamed", "dead-letter-queue"),
    Mutation(queue_alone, "Queue", "FifoQueue", value=True, rules="queue-type"),
    Mutation(queue_alone, "Queue", "SqsManagedSseEnabled", value=False, rules="encryption"),
    Mutation(queue_alone, "Queue", "DelaySeconds", 30),
    Mutation(queue_alone, "Queue/Policy", STATEMENTS, [], "encryption"),
    Mutation(queue_alone, "DeadLetterQueue", "MessageRetentionPeriod", 3 * DAY, "dead-letter-queue"),
    Mutation(queue_alone, "DeadLetterQueue", "MessageRetentionPeriod", 4 * DAY),
    Mutation(queue_alone, "DeadLetterQueue", "MaximumMessageSize", 262_144, "message-size"),
    Mutation(queue_alone, "DeadLetterQueue", "RedriveAllowPolicy.redrivePermission", "denyAll", "dead-letter-queue"),
    Mutation(queue_alone, "DeadLetterQueue", "RedriveAllowPolicy", None),
    Mutation(blocking_queue, "Queue", "RedrivePolicy", OTHER_REDRIVE, "dead-letter-queue"),
    Mutation(bucket_alone, "Bucket", f"{RULES}.0.ExpirationInDays", RETENTION_DAYS - 1, "payload-retention"),
    Mutation(bucket_alone, "Bucket", f"{RULES}.0.ExpirationInDays", 40),
    Mutation(bucket_alone, "Bucket", f"{RULES}.0.ExpirationInDays", TOKEN, "unverified"),
    Mutation(bucket_alone, "Bucket", f"{RULES}.0.Status", "Disabled", "payload-expiry"),
    Mutation(bucket_alone, "Bucket", f"{RULES}.1.TagFilters", None, "payload-retention"),
    Mutation(bucket_alone, "Bucket", "LifecycleConfiguration", None, "payload-expiry"),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(ExpirationInDays=3), "payload-retention"),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(ExpirationInDays=3, Prefix="payloads/a"), "payload-retention"),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(ExpirationInDays=3, Prefix="reports/")),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(ExpirationInDays=3, Status="Disabled")),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(ExpirationDate="2040-01-01T00:00:00Z"), "payload-retention"),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(NoncurrentVersionExpirationInDays=1)),
    Mutation(versioned_bucket, "Bucket", RULES, and_rule(NoncurrentVersionExpirationInDays=1), "payload-retention"),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(Transitions=transition("GLACIER")), "payload-retention"),
    Mutation(bucket_alone, "Bucket", RULES, and_rule(Transitions=transition("GLACIER_IR"))),
    Mutation(bucket_alone, "Bucket", "VersioningConfiguration.Status", "Enabled", "versioning"),
    Mutation(bucket_alone, "Bucket", "PublicAccessBlockConfiguration.BlockPublicPolicy", "false", "public-access"),
    Mutation(bucket_alone, "Bucket/Policy", STATEMENTS, [], "encryption write-once"),
    Mutation(archive, "Bucket", f"{RULES}.1.ExpirationInDays", 3, "archive-retention"),
    Mutation(archive, "Bucket", f"{RULES}.2.ExpirationInDays", 300, "archive-retention"),
    Mutation(archive, "Bucket", "LifecycleConfiguration", None, "archive-retention"),
    Mutation(archive, "Bucket", f"{RULES}.0.Id", "renamed"),
    Mutation(archive, "Bucket", "PublicAccessBlockConfiguration.BlockPublicPolicy", "false", "public-access"),
    Mutation(archived_queue, "DeadLetterQueue", "MessageRetentionPeriod", 7 * DAY, "archive-retention"),
    Mutation(subscribed, QUEUE, "KmsMasterKeyId", "alias/aws/sqs", "permissions"),
    Mutation(subscribed, f"{QUEUE}/Policy", STATEMENTS, [], "encryption permissions"),
    Mutation(pipeline, FUNCTION, "Environment", None, "settings"),
    Mutation(without_function, QUEUE, "MessageRetentionPeriod", 14 * DAY, RETENTION),
    Mutation(without_function, QUEUE, "MessageRetentionPeriod", TOKEN, f"{RETENTION} unverified"),
    Mutation(without_function, QUEUE, "MessageRetentionPeriod", DAY),
    Mutation(without_function, QUEUE, "RedrivePolicy.maxReceiveCount", 100, "receive-count"),
    Mutation(without_function, INBOX, "TimeToLiveSpecification.AttributeName", "expires", "row-retention"),
    Mutation(without_function, INBOX, "TimeToLiveSpecification", None, "row-retention"),
    Mutation(without_function, INBOX, "KeySchema.0.AttributeName", "id", "table-schema"),
    Mutation(without_function, INBOX, "GlobalSecondaryIndexes", None, "table-schema"),
    Mutation(without_function, INBOX, PROJECTION, "KEYS_ONLY", "table-schema"),
    Mutation(without_function, INBOX, "TableClass", "STANDARD_INFREQUENT_ACCESS"),
    Mutation(pipeline, FUNCTION, "Timeout", 181, "visibility-too-short"),
    Mutation(pipeline, FUNCTION, "Timeout", 2, "function-size"),
    Mutation(pipeline, FUNCTION, "MemorySize", 511, "function-size"),
    Mutation(pipeline, FUNCTION, "MemorySize", 1024),
    Mutation(with_files, FUNCTION, "EphemeralStorage.Size", 1024, "function-size"),
    Mutation(pipeline, FUNCTION, "ReservedConcurrentExecutions", 9, "concurrency"),
    Mutation(pipeline, FUNCTION, "SnapStart.ApplyOn", "PublishedVersions", "idle-alias"),
    Mutation(pipeline, FUNCTION, "ReservedConcurrentExecutions", 11),
    Mutation(pipeline, FUNCTION, "Runtime", "python3.14", "function-options"),
    Mutation(pipeline, FUNCTION, "LoggingConfig.ApplicationLogLevel", "WARN", "log-level"),
    Mutation(pipeline, FUNCTION, "LoggingConfig.ApplicationLogLevel", "DEBUG"),
    Mutation(pipeline, FUNCTION, "Environment.Variables.POWERTOOLS_DEV", "true", "silenced-metrics"),
    Mutation(pipeline, FUNCTION, "Environment.Variables.POWERTOOLS_DEV", "false"),
    Mutation(pipeline, FUNCTION, "Environment.Variables.POWERTOOLS_METRICS_DISABLED", "1", "silenced-metrics"),
    Mutation(pipeline, "Consumer/LogGroup", "LogGroupClass", "INFREQUENT_ACCESS", "silenced-metrics"),
    Mutation(pipeline, "Consumer/LogGroup", "LogGroupClass", "STANDARD"),
    Mutation(outbox, "Sweep/LogGroup", "LogGroupClass", "INFREQUENT_ACCESS", "silenced-metrics"),
    Mutation(ingest, "Reconciler/Function/LogGroup", "LogGroupClass", "INFREQUENT_ACCESS", "silenced-metrics"),
    Mutation(archive, "Sampler/Function/LogGroup", "LogGroupClass", "INFREQUENT_ACCESS", "silenced-metrics"),
    Mutation(pipeline, FUNCTION, "TenancyConfig.TenantIsolationMode", "PER_TENANT", "function-options"),
    Mutation(pipeline, FUNCTION, "DurableConfig.ExecutionTimeout", 180, "function-options"),
    Mutation(pipeline, FUNCTION, CAPACITY_PROVIDER, "arn", "function-options"),
    Mutation(pipeline, FUNCTION, f"{SETTING}INBOX_TTL_SECONDS", "86400", "row-retention"),
    Mutation(pipeline, FUNCTION, f"{SETTING}MAX_ATTEMPTS", "100", "receive-count"),
    Mutation(pipeline, FUNCTION, f"{SETTING}RETRY_FOR_SECONDS", "600"),
    Mutation(pipeline, FUNCTION, f"{SETTING}RETRY_FOR_SECONDS", "10800", "receive-count"),
    Mutation(pipeline, FUNCTION, f"{SETTING}RETRY_FOR_SECONDS", str(3 * DAY), "receive-count retry-retention"),
    Mutation(pipeline, FUNCTION, f"{SETTING}MAX_RECEIVE_COUNT", "5", "receive-count"),
    Mutation(pipeline, FUNCTION, f"{SETTING}BUCKET", None, "settings"),
    Mutation(pipeline, MAPPING, "FunctionResponseTypes", None, "event-source"),
    Mutation(pipeline, MAPPING, "EventSourceArn", OTHER_QUEUE, "event-source"),
    Mutation(pipeline, MAPPING, "FilterCriteria.Filters", [{"Pattern": '{"body":{"a":[1]}}'}], "event-filter"),
    Mutation(pipeline, MAPPING, "MaximumBatchingWindowInSeconds", 5, "visibility-too-short"),
    Mutation(pipeline, MAPPING, "BatchSize", 5),
    Mutation(pipeline, POLICY, STATEMENTS, [], "permissions"),
    Mutation(pipeline, POLICY, STATEMENTS, [{"Effect": "Allow", "Action": "*", "Resource": "*"}]),
    Mutation(pipeline, POLICY, STATEMENTS, [{"Effect": "Allow", "Action": "*", "Resource": "arn:*"}], "unverified"),
    Mutation(ingest, QUEUE, "MessageRetentionPeriod", 14 * DAY, RETENTION),
    Mutation(ingest, MAPPING, "FunctionResponseTypes", [], "event-source"),
    Mutation(ingest, "Ledger/Table", "KeySchema.1.AttributeName", "version", "table-schema"),
    Mutation(outbox, MAPPING, "FunctionResponseTypes", None, "event-source"),
    Mutation(outbox, "Table/Table", "StreamSpecification", None, "table-schema"),
    Mutation(outbox, "Sweep/Function", f"{SETTING}OUTBOX_TTL_SECONDS", "60", "row-retention"),
    Mutation(queue_alone, "Queue/Policy", STATEMENTS, TLS_IF_EXISTS),
    Mutation(queue_alone, "Queue/Policy", f"{STATEMENTS}.0.Resource", OTHER_QUEUE, "encryption"),
    Mutation(queue_alone, "Queue", "MessageRetentionPeriod", 300, "message-retention"),
    Mutation(queue_alone, "DeadLetterQueue", "RedrivePolicy", OTHER_REDRIVE, "dead-letter-queue"),
    Mutation(bucket_alone, "Bucket/Policy", f"{STATEMENTS}.2.Resource", "arn:aws:s3:::*/reports/*", "write-once"),
    Mutation(bucket_alone, "Bucket/Policy", f"{STATEMENTS}.2.Resource", "arn:aws:s3:::*/payloads/*"),
    Mutation(destroyed_bucket, "Bucket", "/DeletionPolicy", "Retain", "bucket-removal"),
    Mutation(destroyed_bucket, "Bucket", "/UpdateReplacePolicy", "Retain", "bucket-removal"),
    Mutation(bucket_alone, "Bucket", "/DeletionPolicy", "Retain"),
    Mutation(subscribed, QUEUE, "KmsMasterKeyId", "alias/company", "unverified"),
    Mutation(drop_bucket, "", EVENT_BRIDGE, {"EventBridgeEnabled": False}, "event-source"),
    Mutation(drop_bucket, "", "NotificationConfiguration", None),
    Mutation(ingest, BUCKET, "NotificationConfiguration.TopicConfigurations", [NOTIFICATION] * 96),
    Mutation(ingest, BUCKET, "NotificationConfiguration.TopicConfigurations", [NOTIFICATION] * 97, "quota"),
    Mutation(sharing_an_inbox, FUNCTION, f"{SETTING}CONSUMER", "Other", "consumer-name"),
    Mutation(sharing_an_inbox, FUNCTION, f"{SETTING}CONSUMER", "Third"),
    Mutation(isolated, POLICY, STATEMENTS, ALLOW_ALL, "tenant-isolation"),
    Mutation(pipeline, FUNCTION, f"{SETTING}MAX_PAYLOAD_BYTES", "{{resolve:ssm:/invoices/largest}}"),
    Mutation(pipeline, FUNCTION, f"{SETTING}EVENT_TYPES", "{{resolve:ssm:/invoices/types:2}}"),
    Mutation(pipeline, FUNCTION, f"{SETTING}MAX_ATTEMPTS", "{{resolve:ssm:/invoices/attempts}}", "unverified"),
    Mutation(pipeline, FUNCTION, "Environment.Variables.QUOTES", '"' * 1700, "settings"),
    Mutation(pipeline, FUNCTION, "Environment.Variables.LETTERS", "a" * 1700),
    Mutation(pipeline, MAPPING, "FunctionName", TOKEN, "unverified"),
    Mutation(pipeline, INBOX, INBOX_POLICY, table_policy("*"), "permissions"),
    Mutation(pipeline, INBOX, INBOX_POLICY, table_policy(sub("arn:aws:iam::${AWS::AccountId}:root")), "permissions"),
    Mutation(pipeline, INBOX, INBOX_POLICY, table_policy("arn:aws:iam::444455556666:root")),
    Mutation(pipeline, POLICY, STATEMENTS, ALLOW_ALL + policy("Deny", "sqs:*", OWN_QUEUES), "permissions"),
    Mutation(pipeline, POLICY, STATEMENTS, ALLOW_ALL + policy("Deny", "sqs:*", OTHER_QUEUE)),
    Mutation(outbox, "Relay/Role/DefaultPolicy", STATEMENTS, ALLOW_ALL + policy("Deny", "sqs:Send*"), "permissions"),
    Mutation(ingest, "Ingester/Role/DefaultPolicy", STATEMENTS, ALLOW_ALL, "file-loop"),
    Mutation(log_bucket, "Bucket", ALGORITHM, "aws:kms", "access-logs-encryption"),
]  # fmt: skip


def cases() -> list[tuple[Mutation, str]]:
    """Each mutation in each way, or in one way that changes from one mutation to the next."""
    found = []
    for index, mutation in enumerate(MUTATIONS):
        ways = [way for way in WAYS if way != "setter" or mutation.has_setter]
        found += [(mutation, way) for way in (ways if EVERYTHING else [ways[index % len(ways)]])]
    return found


@pytest.mark.slow
@pytest.mark.parametrize("mutation, way", cases(), ids=str)
def test_template_validation_reports_a_modified_resource_only_when_the_change_is_harmful(
    mutation: Mutation, way: str
) -> None:
    stack = make_stack(bare=True)
    mutation.build(stack)
    WAYS[way](mutation, cfn_at(stack, f"Tested/{mutation.path}"))
    assert broken_rules_of(stack) == set(mutation.rules.split())


@jsii.implements(cdk.IPropertyInjector)
class _Injector:
    def __init__(self, kind: Any, properties: dict[str, object]) -> None:
        self.kind = kind
        self.properties = properties

    @property
    def construct_unique_id(self) -> str:
        return self.kind.PROPERTY_INJECTION_ID

    def inject(self, original_props: Any, *_: object, **__: object) -> Any:
        return {**original_props, **self.properties}


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind, properties, rules",
    [
        (sqs.Queue, {"retentionPeriod": cdk.Duration.days(14)}, RETENTION),
        (sqs.Queue, {"deliveryDelay": cdk.Duration.seconds(5)}, ""),
        (lambda_.EventSourceMapping, {"reportBatchItemFailures": False}, "event-source"),
        (lambda_.Function, {"applicationLogLevelV2": "WARN"}, "log-level"),
    ],
    ids=["retention", "delay", "partial failures", "log level"],
)
def test_changes_made_by_a_property_injector_are_checked(kind: type, properties: dict[str, object], rules: str) -> None:
    stack = make_stack(bare=True)
    cdk.PropertyInjectors.of(stack).add(_Injector(kind, properties))
    pipeline(stack)
    assert broken_rules_of(stack) == set(rules.split())


def with_long_retention() -> cdk.Stack:
    stack = make_stack(bare=True)
    bucket_alone(stack)
    cfn_at(stack, "Queue/Queue").add_property_override("MessageRetentionPeriod", 14 * DAY)
    return stack


def test_a_finding_names_resource_value_limit_and_fix() -> None:
    ((_, text),) = all_errors_of(with_long_retention())
    assert text.startswith(
        f"'Stack/Tested/Bucket/Resource': lifecycle rule 'expire-payloads' = {RETENTION_DAYS} d: must be at least 59 d"
    )
    assert "Fix: lengthen or remove the rule" in text
    assert re.search(r"source +14 d", text)


def test_a_finding_fails_synthesis_and_names_its_id() -> None:
    with pytest.raises(RuntimeError, match=r"(?s)must be at least 59 d.*\[ack: claim-check:payload-retention\]"):
        Template.from_stack(with_long_retention())


def test_an_acknowledged_finding_is_neither_warning_nor_error() -> None:
    by_annotation, by_validation = with_long_retention(), with_long_retention()
    cdk.Annotations.of(by_annotation).acknowledge_warning("claim-check:payload-retention")
    cdk.Validations.of(by_validation).acknowledge(cdk.Acknowledgment(id="claim-check:payload-retention", reason="Test"))
    assert all_warnings_of(by_annotation) == all_warnings_of(by_validation) == []


def test_synthesis_only_warns_when_a_property_value_is_an_unresolved_token() -> None:
    stack = make_stack(bare=True)
    queue_alone(stack)
    cfn_at(stack, "Tested/Queue").add_property_override("VisibilityTimeout", TOKEN)
    assert rules_of(stack) == {"unverified"}


def test_an_imported_queue_causes_only_the_imported_queue_warning() -> None:
    stack = make_stack(bare=True)
    pipeline(stack, queue=imported_queue(stack))
    assert [name for name, _ in all_warnings_of(stack)] == ["imported-queue"]


@pytest.mark.parametrize("layout", ["strong", "weak", "nested pipeline", "nested data", "stage", "child"])
@pytest.mark.slow
def test_references_are_followed_into_other_stacks(layout: str) -> None:
    app = new_app(**{"@aws-cdk/core:defaultCrossStackReferences": "weak" if layout == "weak" else "strong"})
    stage = cdk.Stage(app, "Stage") if layout == "stage" else app
    outer = cdk.Stack(stage, "Outer")
    other = cdk.NestedStack(outer, "Inner") if layout.startswith("nested") else cdk.Stack(stage, "Other")
    if layout == "child":
        outer = cdk.Stack(outer, "Child")
    data, code = (other, outer) if layout == "nested data" else (outer, other)
    pipeline(code, inbox=InboxTable(data, "Inbox"))
    cfn_at(data, "Inbox/Table").add_property_deletion_override("GlobalSecondaryIndexes")
    assert broken_rules_of(outer) == {"table-schema"}


@pytest.mark.slow
def test_template_checks_do_not_confuse_identically_named_stacks_in_different_regions() -> None:
    app = new_app()
    for region, minutes in (("us-east-1", 1), ("eu-west-1", 5)):
        env = cdk.Environment(account="111122223333", region=region)
        data, code = (cdk.Stack(app, f"{name}-{region}", stack_name=name, env=env) for name in ("Data", "Code"))
        timeout = cdk.Duration.minutes(minutes)
        pipeline(code, queue=MessageQueue(data, "Queue", function_timeout=timeout), timeout=timeout)
    assert rules_of(code) == set()


def test_an_unrelated_stack_does_not_disturb_the_checks() -> None:
    stack = make_stack(bare=True)
    other = cdk.Stack(stack.node.root, "Other")
    cdk.CfnOutput(other, "Host", value=cdk.Fn.import_value("host"), export_name="host")
    cdk.CfnResource(other, "Included", type="AWS::SNS::Topic").add_deletion_override("Type")
    pipeline(stack, handler_environment={"HOST": cdk.Fn.import_value("host")})
    assert rules_of(stack) == set()


def test_a_second_policy_on_a_queue_is_reported() -> None:
    stack = make_stack(bare=True)
    queue = MessageQueue(stack, "Tested").queue
    statement = iam.PolicyStatement(actions=["sqs:Get*"], principals=[iam.AccountRootPrincipal()], resources=["*"])
    sqs.QueuePolicy(stack, "Second", queues=[queue]).document.add_statements(statement)
    assert broken_rules_of(stack) == {"permissions"}


@pytest.mark.slow
@pytest.mark.parametrize("path", [MAPPING, f"{BUCKET}/Policy"])
def test_a_conditional_resource_is_reported_as_unverified(path: str) -> None:
    stack = make_stack(bare=True)
    pipeline(stack)
    expression = cdk.Fn.condition_equals(cdk.Aws.REGION, "us-east-1")
    cfn_at(stack, f"Tested/{path}").cfn_options.condition = cdk.CfnCondition(stack, "If", expression=expression)
    assert rules_of(stack) == {"unverified"}


def test_a_key_that_the_consumer_cannot_use_is_reported() -> None:
    stack = make_stack(bare=True)
    pipeline(stack)
    cfn_at(stack, f"Tested/{QUEUE}").add_property_override("KmsMasterKeyId", kms.Key(stack, "Key").key_arn)
    ((name, text),) = all_errors_of(stack)
    assert name == "permissions"
    assert "kms:Decrypt = not allowed" in text


def test_a_statement_that_denies_what_the_consumer_needs_is_reported() -> None:
    stack = make_stack(bare=True)
    tested = pipeline(stack)
    deny = iam.PolicyStatement(effect=iam.Effect.DENY, actions=["sqs:Delete*"], resources=["*"])
    tested.consumer.add_to_role_policy(deny)
    ((_, text),) = all_errors_of(stack)
    assert "sqs:DeleteMessage = denied" in text


@pytest.mark.parametrize("target", ["alias", "version", "imported"])
def test_the_mapping_for_a_function_passed_to_add_consumer_is_checked(target: str) -> None:
    stack = make_stack(bare=True)
    function: Any = lambda_.Function(
        stack,
        "Function",
        code=lambda_.Code.from_inline("def handler(event, context): ..."),
        handler="index.handler",
        runtime=PYTHON_RUNTIME,
        timeout=cdk.Duration.minutes(3),
        memory_size=512,
    )
    if target == "imported":
        arn = "arn:aws:lambda:eu-west-1:111122223333:function:other"
        function = lambda_.Function.from_function_attributes(stack, "Other", function_arn=arn, role=function.role)
    else:
        function = function.add_alias("live") if target == "alias" else function.current_version
    without_function(stack).add_consumer(function)
    cfn_at(stack, f"Tested/{MAPPING}").add_property_deletion_override("FunctionResponseTypes")
    assert broken_rules_of(stack) - {"consumer-environment"} == {"event-source"}


def test_a_worker_task_with_too_little_memory_is_reported() -> None:
    stack = make_stack(bare=True)
    task = ecs.FargateTaskDefinition(stack, "Task", cpu=512, memory_limit_mib=4096)
    service = ecs.FargateService(stack, "Service", cluster=ecs.Cluster(stack, "Cluster"), task_definition=task)
    image = ecs.ContainerImage.from_registry("worker")
    without_function(stack).add_worker(service, image=image, handler=HANDLER)
    cfn_at(stack, "Task").add_property_override("Memory", "1024")
    assert broken_rules_of(stack) == {"function-size"}


@pytest.mark.parametrize("limit", [{"max_value": 4 * DAY}, {"allowed_values": [str(DAY), str(4 * DAY)]}], ids=str)
def test_a_retention_parameter_with_a_safe_maximum_is_accepted(limit: dict[str, Any]) -> None:
    stack = make_stack(bare=True)
    without_function(stack, retry_for=cdk.Duration.seconds(0))
    parameter = cdk.CfnParameter(stack, "Retention", type="Number", **limit)
    cfn_at(stack, f"Tested/{QUEUE}").add_property_override("MessageRetentionPeriod", parameter.value_as_number)
    assert rules_of(stack) == set()


def test_a_retention_parameter_whose_maximum_is_too_high_is_reported() -> None:
    stack = make_stack(bare=True)
    without_function(stack, retry_for=cdk.Duration.seconds(0))
    parameter = cdk.CfnParameter(stack, "Retention", type="Number", max_value=5 * DAY)
    cfn_at(stack, f"Tested/{QUEUE}").add_property_override("MessageRetentionPeriod", parameter.value_as_number)
    assert broken_rules_of(stack) == set(RETENTION.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["${%s}", "${%s.Arn}:live", "arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:${%s}"]
)
def test_a_mapping_that_names_its_function_with_fn_sub_is_checked(name: str) -> None:
    stack = make_stack(bare=True)
    pipeline(stack)
    mapping = cfn_at(stack, f"Tested/{MAPPING}")
    mapping.function_name = cdk.Fn.sub(name % stack.get_logical_id(cfn_at(stack, f"Tested/{FUNCTION}")))
    mapping.add_property_override("MaximumBatchingWindowInSeconds", 5)
    assert broken_rules_of(stack) == {"visibility-too-short"}, "the mapping is found, and checked"


def test_two_queue_policies_with_different_conditions_are_reported_as_unverified_not_wrong() -> None:
    stack = make_stack(bare=True)
    queue = MessageQueue(stack, "Tested").queue
    is_east = cdk.CfnCondition(stack, "IsEast", expression=cdk.Fn.condition_equals(cdk.Aws.REGION, "us-east-1"))
    cfn_at(stack, "Tested/Queue/Policy").cfn_options.condition = is_east
    second = sqs.CfnQueuePolicy(stack, "Second", queues=[queue.queue_url], policy_document={"Statement": TLS_IF_EXISTS})
    second.cfn_options.condition = cdk.CfnCondition(stack, "IsElsewhere", expression=cdk.Fn.condition_not(is_east))
    assert rules_of(stack) == {"unverified"}


def test_a_retention_shorter_than_the_delivery_delay_is_reported() -> None:
    stack = make_stack(bare=True)
    queue_alone(stack)
    cfn_at(stack, "Tested/Queue").add_property_override("MessageRetentionPeriod", 600)
    cfn_at(stack, "Tested/Queue").add_property_override("DelaySeconds", 900)
    ((name, text),) = all_errors_of(stack)
    assert (name, "DelaySeconds = 900 s" in text) == ("message-retention", True)


@pytest.mark.slow
@pytest.mark.parametrize("state, rules", [("RUNNING", {"event-source"}), ("STOPPED", set())])
def test_a_pipe_that_reads_the_queue_is_reported(state: str, rules: set[str]) -> None:
    stack = make_stack(bare=True)
    source = pipeline(stack).queue.queue.queue_arn
    properties = {"Source": source, "Target": OTHER_QUEUE, "RoleArn": "arn", "DesiredState": state}
    cdk.CfnResource(stack, "Pipe", type="AWS::Pipes::Pipe", properties=properties)
    assert broken_rules_of(stack) == rules


def test_grant_publish_to_a_tenant_isolated_function_is_reported() -> None:
    granted_to_function, granted_to_role = (
        make_stack(bare=True),
        make_stack(bare=True),
    )
    tested = pipeline(granted_to_function, isolate_tenants=True)
    tested.grant_publish(tested.function)
    assert broken_rules_of(granted_to_function) == {"tenant-isolation"}
    tested = pipeline(granted_to_role, isolate_tenants=True)
    tested.bucket.grant_put(tested.payload_role)
    assert broken_rules_of(granted_to_role) == set()


@pytest.mark.slow
@pytest.mark.parametrize("mutable, rules", [(True, set()), (False, {"permissions"})])
def test_a_role_that_the_app_imports_from_itself_has_its_grants_if_mutable(mutable: bool, rules: set[str]) -> None:
    stack = make_stack(bare=True)
    role = iam.Role(stack, "Role", assumed_by=iam.ServicePrincipal("lambda.amazonaws.com"))
    imported = iam.Role.from_role_arn(stack, "Imported", role.role_arn, mutable=mutable)
    function = make_function(stack, role=imported, timeout=cdk.Duration.minutes(3), memory_size=512)
    without_function(stack).add_consumer(function)
    assert broken_rules_of(stack) == rules


def test_a_wildcard_directly_after_the_bucket_arn_allows_its_objects() -> None:
    stack = make_stack(bare=True)
    tested = pipeline(stack)
    statements = [
        iam.PolicyStatement(actions=["sqs:*", "dynamodb:*"], resources=["*"]),
        iam.PolicyStatement(actions=["s3:*"], resources=[f"{tested.bucket.bucket.bucket_arn}*"]),
    ]
    cfn_at(tested.function.role, "DefaultPolicy").policy_document = iam.PolicyDocument(statements=statements)
    assert rules_of(stack) == set()


@pytest.mark.slow
@pytest.mark.parametrize("is_conditional, rules", [(True, set()), (False, {"permissions"})])
def test_a_denial_behind_a_cloudformation_condition_is_not_reported(is_conditional: bool, rules: set[str]) -> None:
    stack = make_stack(bare=True)
    denial = iam.PolicyStatement(effect=iam.Effect.DENY, actions=["sqs:*"], resources=["*"])
    iam.Policy(stack, "Stop", statements=[denial], roles=[pipeline(stack).function.role])
    if is_conditional:
        is_east = cdk.Fn.condition_equals(cdk.Aws.REGION, "us-east-1")
        cfn_at(stack, "Stop").cfn_options.condition = cdk.CfnCondition(stack, "IsEast", expression=is_east)
    assert broken_rules_of(stack) == rules


@pytest.mark.slow
def test_a_key_may_name_the_logs_service_with_the_url_suffix() -> None:
    stack = make_stack(bare=True)
    key = kms.Key(stack, "Key")
    key.grant_encrypt_decrypt(iam.ServicePrincipal(f"logs.{stack.region}.{stack.url_suffix}"))
    pipeline(stack).function.log_group.node.default_child.kms_key_id = key.key_arn
    assert rules_of(stack) == set()


def test_an_imported_dlq_that_an_override_gives_a_plain_queue_counts_toward_the_retention() -> None:
    stack = make_stack(bare=True)
    PayloadBucket(stack, "Payloads").retain_for(sqs.Queue(stack, "Plain"))
    cfn_at(stack, "Plain").add_property_override("RedrivePolicy", {"deadLetterTargetArn": OTHER_QUEUE})
    assert broken_rules_of(stack) == {"payload-retention"}


def test_a_conditional_statement_for_an_import_of_the_role_is_not_reported() -> None:
    stack = make_stack(bare=True)
    role = iam.Role.from_role_arn(stack, "Imported", pipeline(stack).function.role.role_arn)
    cdk.CfnCondition(stack, "IsEast", expression=cdk.Fn.condition_equals(cdk.Aws.REGION, "us-east-1"))
    mail = cdk.Fn.condition_if("IsEast", {"Effect": "Allow", "Action": "ses:*", "Resource": "*"}, cdk.Aws.NO_VALUE)
    iam.CfnPolicy(stack, "Mail", policy_name="mail", roles=[role.role_name], policy_document={"Statement": [mail]})
    assert rules_of(stack) == set()
