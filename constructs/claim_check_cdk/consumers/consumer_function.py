"""Checks and configures a Lambda function that consumes or publishes a pipeline's events, whoever created it."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Literal

import jsii
from aws_cdk import AspectPriority, Aspects, IAspect, Stack
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs
from constructs import Construct, IConstruct

from claim_check_cdk.base.records import Record, record
from claim_check_cdk.base.tokens import known, known_seconds
from claim_check_cdk.base.validation import Mistake, Mistakes
from claim_check_cdk.consumers.queue_consumer import QueueConsumer
from claim_check_cdk.functions.function_options import LAMBDA_DEFAULT_SECONDS
from claim_check_cdk.functions.sizing import ConsumerSize
from claim_check_cdk.functions.versions import renew_version_on_replacement
from claim_check_cdk.policies.statements import covers, listed
from claim_check_cdk.stores.exclusive import use_alone
from claim_check_cdk.stores.postgres_store import PostgresStore

ALLOW: Final = "Allow"

_PRIORITY: Final = AspectPriority.READONLY - 1
"""The aspect's priority. It runs after aspects that may grant permissions, and before read-only aspects."""


@dataclass(frozen=True)
class OwnFunctionSize(Record):
    """The size of a function that the app has passed to a pipeline, and the size that the pipeline has ``assumed``."""

    consumer: QueueConsumer
    assumed: ConsumerSize
    function: lambda_.IFunction
    memory_mib: float
    temp_mib: float


def check_function(
    mistakes: Mistakes, consumer: QueueConsumer, function: lambda_.IFunction, store: PostgresStore | None
) -> None:
    """Report a function that doesn't suit the pipeline. The template rules check its memory and storage."""
    consumer.check_size(mistakes, in_lambda=True)
    consumer.check_retention_for_own_function(mistakes)
    path = f"'{function.node.path}'"
    if function.role is None:
        fix = "import it with lambda_.Function.from_function_attributes(..., role=...)"
        mistakes.add("function", path, "must have a role that this app can grant permissions to", fix)
    cfn_function = function.node.default_child
    if not isinstance(cfn_function, lambda_.CfnFunction):
        return
    if Stack.of(cfn_function) is not Stack.of(consumer.scope):
        mistakes.add(
            "function",
            path,
            f"must be in the same stack as '{consumer.scope.node.path}', because they reference each other",
            "create the function in the pipeline's stack. You can also create the pipeline in the function's stack, "
            "but moving a deployed pipeline replaces the queues, bucket, and inbox that it created with empty ones",
        )
    if store is not None and store.vpc is not None and cfn_function.vpc_config is None:
        mistakes.add("function", path, "must be in the VPC of its database", "pass vpc to the function")
    seconds = known(LAMBDA_DEFAULT_SECONDS if cfn_function.timeout is None else cfn_function.timeout)
    expected = known_seconds(consumer.timeout)
    if seconds is not None and expected is not None and seconds != expected:
        limit = f"must have the pipeline's timeout of {expected} s, which determines the queue's visibility timeout"
        fix = "change the function, or pass timeout to the pipeline"
        mistakes.add("function", f"timeout {seconds:.15g} s", limit, fix)
    memory_mib = known(cfn_function.memory_size) or 0
    temp_mib = known(getattr(cfn_function.ephemeral_storage, "size", None)) or 0
    record(consumer.scope, OwnFunctionSize(consumer, consumer.size, function, memory_mib, temp_mib))


def reserve_function(pipeline: Construct, function: lambda_.IFunction, *, fix: str) -> None:
    """Reserve a function for a pipeline, because a second pipeline would overwrite its environment variables."""
    limit = "already uses it, and a function can hold the settings of only one pipeline"
    use_alone(pipeline, "function", function, conflict=Mistake("function", f"'{function.node.path}'", limit, fix))


@dataclass(frozen=True)
class ImportedFunction(Record):
    """An imported function, whose environment ``owner`` can't set."""

    owner: Construct
    function: lambda_.IFunction
    kind: Literal["consumer", "producer"]


def set_environment(
    scope: Construct,
    function: lambda_.IFunction,
    variables: Mapping[str, str],
    *,
    kind: Literal["consumer", "producer"] = "consumer",
) -> None:
    """Set a function's environment variables. If the function is imported, add a warning instead."""
    if isinstance(function, lambda_.Function):
        for name, value in variables.items():
            function.add_environment(name, value)
        renew_version_on_replacement(function)
    else:
        record(scope, ImportedFunction(scope, function, kind))


def allow_loop_if_granted(function: lambda_.IFunction, queue: sqs.IQueue) -> None:
    """Turn off Lambda's loop detection if the function has permission to send to the queue that it reads.

    Lambda would otherwise stop such a handler after about 16 rounds. A consumer has no other use for that permission,
    so the grant is taken as intent. An aspect reads the role's policies, because the grant can be made in several ways,
    and at any time. A ``RecursiveLoop`` that the app sets is kept.
    """
    resource = function.node.default_child
    if isinstance(resource, lambda_.CfnFunction):
        aspect = AllowLoop(function, queue)
        Aspects.of(resource).add(aspect, priority=_PRIORITY)
        record(function, aspect)


@jsii.implements(IAspect)
class AllowLoop(Record):
    """The aspect that turns off a function's loop detection. ``has_allowed`` says whether it did."""

    def __init__(self, function: lambda_.IFunction, queue: sqs.IQueue) -> None:
        self.function = function
        self._queue = queue
        self.has_allowed = False

    def visit(self, node: IConstruct) -> None:
        if isinstance(node, lambda_.CfnFunction) and node.recursive_loop is None and self._may_send():
            node.recursive_loop = ALLOW
            self.has_allowed = True

    def _may_send(self) -> bool:
        role = self.function.role
        constructs = [] if role is None else role.node.find_all()
        # The CDK moves statements from a full policy into managed policies.
        policies = [policy for policy in constructs if isinstance(policy, iam.Policy | iam.ManagedPolicy)]
        statements = [
            statement for policy in policies for statement in (policy.document.to_json() or {}).get("Statement", ())
        ]
        return any(
            statement.get("Effect") == "Allow"
            and covers(statement, "sqs:SendMessage")
            and self._queue.queue_arn in listed(statement.get("Resource"))
            for statement in statements
        )
