"""Runs ``claim-check worker`` in the app's own Fargate service, sized for its task and scaled on its backlog."""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, cast

from aws_cdk import Duration, Size
from aws_cdk import aws_applicationautoscaling as autoscaling
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_cloudwatch_actions as actions
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_iam as iam
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check.spec.limits import (
    GIB,
    MIB,
    SQS_MAX_BATCH_ENTRIES,
    SQS_MAX_VISIBILITY_SECONDS,
    WORKER_VISIBILITY_SECONDS,
)
from claim_check_cdk.base.acknowledgements import acknowledge
from claim_check_cdk.base.records import FinalStep, apply_rules, record
from claim_check_cdk.base.tokens import is_token, known_bytes, known_seconds
from claim_check_cdk.base.validation import Mistakes, describe
from claim_check_cdk.consumers.event_source import Worker, find_mappings
from claim_check_cdk.consumers.queue_consumer import QueueConsumer, check_handler_name
from claim_check_cdk.consumers.worker_storage import DEFAULT_STORAGE_GIB, IMAGE_GIB, MAX_STORAGE_GIB, WorkerStorage
from claim_check_cdk.functions.claim_check_function import make_log_group
from claim_check_cdk.functions.function_asset import is_for_emulator
from claim_check_cdk.functions.sizing import ConsumerSize, fix_for_size, ways_to_need_less
from claim_check_cdk.monitoring.alarm_set import MESSAGES_VISIBLE, PERIOD_SECONDS, queue_metrics
from claim_check_cdk.routes.route_order import deploy_before_routes
from claim_check_cdk.stores.exclusive import consume_alone
from claim_check_cdk.stores.postgres_store import PostgresStore

HEALTH_FILE: Final = "/dev/shm/healthy"  # noqa: S108 - private to the container, and writable with a read-only root
HEALTH_CHECK: Final = f"find {HEALTH_FILE} -mmin -2 | grep -q ."

STOP_MARGIN_SECONDS: Final = 10
"""The time between the end of the grace period and SIGKILL. The worker needs half of it to release its messages."""

MAX_GRACE_SECONDS: Final = 120 - STOP_MARGIN_SECONDS
"""The longest grace period, given that Fargate limits the stop timeout to two minutes."""

_MAX_TIME_LIMIT_SECONDS: Final = SQS_MAX_VISIBILITY_SECONDS - 2 * WORKER_VISIBILITY_SECONDS
_MAX_TASKS: Final = 5000
_ID: Final = "Worker"

_OF_EVENT_SOURCE: Final[Mapping[str, object]] = {
    "batch_size": SQS_MAX_BATCH_ENTRIES,
    "max_batching_window": None,
    "max_concurrency": None,
    "provisioned_pollers": None,
    "event_source_options": {},
}
"""The options that only Lambda uses, each with a value that suits a worker too."""

IDLE_MINUTES: Final = 5

_COOLDOWN_MINUTES: Final = 5
"""The delay between scale-outs, which gives a new task time to start and the SQS metrics time to show its effect."""


class FargateWorker:
    """Validates a service against a pipeline, sizes the consumer for its task, and adds the worker's container."""

    def __init__(
        self,
        consumer: QueueConsumer,
        service: ecs.FargateService,
        *,
        store: PostgresStore | None,
        handler: str,
        grace: Duration | None,
        min_tasks: int,
        max_tasks: int | None,
    ) -> None:
        """Validate the arguments of `ClaimCheckPipeline.add_worker`. Nothing is created until you call `create`."""
        self._consumer = consumer
        self._props = props = consumer.props
        self._service = service
        self._task = service.task_definition
        self._cfn_task = cast("ecs.CfnTaskDefinition", self._task.node.default_child)
        self._cfn_service = cast("ecs.CfnService", service.node.find_child("Service"))
        self._store = store
        self._handler = handler
        self._time_limit = known_seconds(props.get("timeout"))
        self._grace = MAX_GRACE_SECONDS if grace is None else known_seconds(grace) or 0
        self._min_tasks = min_tasks
        self._max_tasks = max(min_tasks, consumer.default_concurrency(store)) if max_tasks is None else max_tasks
        self._least = replace(consumer.size.sizing, concurrent_records=props.get("concurrent_records") or 1)
        self._temp_bytes = known_bytes(props.get("ephemeral_storage"))
        # Even a streamed payload needs storage if the handler reads it twice, or reads it during a SQL transaction.
        self._file_bytes = self._least.max_payload if self._least.access == "stream" else self._least.payload_temp
        wanted_gib = max(_with_image_gib(self._temp_bytes or self._file_bytes), DEFAULT_STORAGE_GIB)
        self._storage_gib = self._task.ephemeral_storage_gib or min(wanted_gib, MAX_STORAGE_GIB)

        mistakes = Mistakes(f"{describe(consumer.scope)} add_worker()")
        self._check_service(mistakes)
        mistakes.raise_all()
        self._check_arguments(mistakes)
        self.size = self._as_many_as_fit(self._memory_mib(mistakes), self._temp_mib(mistakes))
        mistakes.raise_all()
        fix = "leave handler out of the pipeline, and add one consumer"
        consume_alone(consumer.scope, consumer.queue.queue, fix=fix)
        consumer.size = self.size

    def _memory_mib(self, mistakes: Mistakes) -> int:
        """Return the worker's share of the task's memory."""
        amount, unit, _ = (self._cfn_task.memory or "0").upper().partition("GB")  # ECS takes "2048" or "2 GB".
        of_task = int(float(amount) * GIB / MIB) if unit else int(amount)
        given = self._props.get("memory_size_mib")
        least = given or self._least.memory_mib
        if of_task < least:
            limit = f"must be at least {least} MiB ({'memory_size_mib' if given else self._least.memory_sum()})"
            less = "lower memory_size_mib" if given else ways_to_need_less(self._least)
            mistakes.add("memory_limit_mib", of_task, limit, fix_for_size("give the task definition more memory", less))
        return given or of_task

    def _temp_mib(self, mistakes: Mistakes) -> int:
        """Return the worker's share of the task's storage."""
        of_task = int(self._storage_gib)
        given = self._temp_bytes
        least = _with_image_gib(given or self._least.payload_temp)
        if of_task < least:
            limit = (
                f"must be at least {least} GiB ({IMAGE_GIB} GiB for the image + "
                f"{'ephemeral_storage' if given else self._least.temp_sum()}), and Fargate has {MAX_STORAGE_GIB}"
            )
            less = "lower ephemeral_storage" if given else ways_to_need_less(self._least, storage=True)
            fix = fix_for_size("leave it out of the task definition", less)
            mistakes.add("ephemeral_storage_gib", of_task, limit, fix)
        return (given or (of_task - IMAGE_GIB) * GIB) // MIB

    def _as_many_as_fit(self, memory_mib: int, temp_mib: int) -> ConsumerSize:
        """Return the size with the highest concurrency that fits in the task.

        A task shouldn't receive messages that it has no space for, because other tasks could be processing them.
        """
        for records in range(self._consumer.size.sizing.concurrent_records, self._least.concurrent_records, -1):
            sizing = replace(self._least, concurrent_records=records)
            if sizing.memory_mib <= memory_mib and sizing.temp_mib <= temp_mib:
                return ConsumerSize(sizing, memory_mib, temp_mib)
        return ConsumerSize(self._least, memory_mib, temp_mib)

    def _check_service(self, mistakes: Mistakes) -> None:
        service = f"'{self._service.node.path}'"
        if self._task.find_container(_ID) is not None:
            mistakes.add(
                "service",
                service,
                f"already has a container named {_ID}, and its memory and scaling are sized for one worker",
                "create a task definition and a service for each pipeline; they can run the same image",
            )
        elif self._service.node.try_find_child("TaskCount") is not None:  # The CDK can add scaling only once.
            mistakes.add(
                "service",
                service,
                "already has auto scaling, but add_worker() scales the service on the backlog",
                "pass an ecs.FargateService without auto scaling, and set min_tasks and max_tasks; or, to keep your "
                "scaling, add the container yourself with consumer_environment() and grant_worker()",
            )
        computed_from = {
            "memory_limit_mib": self._cfn_task.memory,
            "ephemeral_storage_gib": self._storage_gib,
            "timeout": self._props.get("timeout"),
        }
        for argument, value in computed_from.items():
            if is_token(value):
                limit = "must be known at synthesis, because the worker's settings are computed from it"
                mistakes.add(argument, "a token", limit, "pass a fixed value")

    def _check_arguments(self, mistakes: Mistakes) -> None:
        check_handler_name(mistakes, self._handler)
        fix = "shorten it; Fargate kills a stopping task after 120 s"
        mistakes.require_range("grace", self._grace, low=0, high=MAX_GRACE_SECONDS, unit="s", fix=fix)
        fix = "shorten it; SQS hides a message for at most 12 hours"
        mistakes.require_range("timeout", self._time_limit, low=0, high=SQS_MAX_VISIBILITY_SECONDS, unit="s", fix=fix)
        fix = "leave it out to use the default of 0"
        mistakes.require_range("min_tasks", self._min_tasks, low=0, high=_MAX_TASKS, fix=fix)
        fix = "choose a number in that range; it can't be less than min_tasks"
        mistakes.require_range("max_tasks", self._max_tasks, low=max(1, self._min_tasks), high=_MAX_TASKS, fix=fix)
        if self._cfn_service.desired_count is not None and self._min_tasks != self._max_tasks:
            limit = "must leave the number of tasks to the scaling, or each update resets it and stops busy workers"
            fix = "leave desired_count out, and pass min_tasks to add_worker() to keep tasks running"
            mistakes.add("service", "desired_count is set", limit, fix)
        for argument, harmless in _OF_EVENT_SOURCE.items():
            if (value := self._props.get(argument)) is not None and value != harmless:
                fix = "leave it out; max_tasks limits a worker, and concurrent_records over 1 runs messages on threads"
                mistakes.add(argument, value, "has no effect on a worker", fix)

    def create(self, image: ecs.ContainerImage, variables: Mapping[str, str]) -> ecs.ContainerDefinition:
        """Add the container, its `log_group`, its database access, and auto scaling.

        The emulator runs no containers and has no auto scaling, so no image is built when you deploy to the emulator.
        """
        scope = Construct(self._service, _ID)
        is_local = is_for_emulator(scope)
        self.log_group = make_log_group(scope, self._props["log_retention"])
        container = self._task.add_container(
            _ID,
            image=ecs.ContainerImage.from_registry("not-built") if is_local else image,
            entry_point=["claim-check", "worker"],
            command=self._command(),
            environment=variables,
            stop_timeout=Duration.seconds(self._grace + STOP_MARGIN_SECONDS),
            # Define the health check here, because ECS ignores an image's HEALTHCHECK.
            health_check=ecs.HealthCheck(command=["CMD-SHELL", HEALTH_CHECK], start_period=Duration.minutes(2)),
            # Use an init process, because as PID 1 the worker would ignore SIGTERM while it imports the handler.
            linux_parameters=ecs.LinuxParameters(scope, "Linux", init_process_enabled=True),
            # Don't block on logging, because a stalled write would stop the heartbeat.
            logging=ecs.LogDrivers.aws_logs(
                stream_prefix="worker",
                log_group=self.log_group,
                mode=ecs.AwsLogDriverMode.NON_BLOCKING,
                max_buffer_size=Size.mebibytes(8),
            ),
        )
        reason = "The variables of the worker are names and limits. It reads a password from Secrets Manager itself."
        acknowledge(self._cfn_task, "AwsSolutions-ECS2", reason=reason)
        if isinstance(role := self._task.task_role.grant_principal, iam.Role):
            apply_rules("role", role)
        self._size_storage()
        if self._cfn_service.availability_zone_rebalancing is None:  # By default, ECS stops busy tasks to move them.
            self._cfn_service.availability_zone_rebalancing = "DISABLED"
        records = self.size.sizing.concurrent_records
        if self._store is not None:
            self._store.accept_service(scope, self._service)
            self._store._reserve_for_consumer(self._consumer.scope, processes=self._max_tasks, records=records)  # noqa: SLF001 - not public
        if not is_local:
            queue = self._consumer.queue.queue
            _scale_on_backlog(
                scope, self._service, queue, min_tasks=self._min_tasks, max_tasks=self._max_tasks, records=records
            )
        deploy_before_routes(self._consumer.scope, self._task.task_role, self._cfn_service)
        return container

    def record_as_reader(self, *, may_share: Callable[[], bool]) -> None:
        """Record that no event source mapping may compete with the worker, unless the callback returns True."""
        pipeline = self._consumer.scope
        record(pipeline, FinalStep(find_mappings))
        record(pipeline, Worker(pipeline, self._service, self._consumer.queue.queue, may_share))

    def _command(self) -> list[str]:
        command = ["--handler", self._handler, "--health-file", HEALTH_FILE, "--grace", str(self._grace)]
        if self._time_limit is not None:
            command += ["--time-limit", str(min(self._time_limit, _MAX_TIME_LIMIT_SECONDS))]
        return command

    def _size_storage(self) -> None:
        if self._storage_gib > DEFAULT_STORAGE_GIB:
            self._cfn_task.ephemeral_storage = ecs.CfnTaskDefinition.EphemeralStorageProperty(
                size_in_gib=self._storage_gib
            )
        pipeline = self._consumer.scope
        record(pipeline, WorkerStorage(pipeline, self.size.temp_mib, self._file_bytes, is_given=bool(self._temp_bytes)))


def _with_image_gib(temp_bytes: int) -> int:
    return math.ceil(temp_bytes / GIB) + IMAGE_GIB


def _scale_on_backlog(
    scope: Construct, service: ecs.FargateService, queue: sqs.IQueue, *, min_tasks: int, max_tasks: int, records: int
) -> None:
    """Create the scaling policies and their alarms. Each task processes ``records`` messages at the same time.

    ECS doesn't know which tasks are busy, so tasks are removed only when the queue has no visible or in-flight
    messages. The CDK's ``QueueProcessingFargateService`` scales on visible messages and CPU, so it can stop a task in
    the middle of a long job. The SQS age metric can't reveal a long job either, because it ignores messages that have
    been received three times.
    """
    task_count = service.auto_scale_task_count(min_capacity=min_tasks, max_capacity=max_tasks)
    if min_tasks == max_tasks:
        return
    target = cast("autoscaling.ScalableTarget", task_count.node.find_child("Target"))
    metrics = queue_metrics(queue)
    visible = metrics.metric(MESSAGES_VISIBLE, "Maximum")

    add_tasks = autoscaling.StepScalingAction(
        scope,
        "AddTasks",
        scaling_target=target,
        adjustment_type=autoscaling.AdjustmentType.CHANGE_IN_CAPACITY,
        cooldown=Duration.minutes(_COOLDOWN_MINUTES),
    )
    # The bounds are relative to the threshold of one message.
    add_tasks.add_adjustment(adjustment=1, lower_bound=0, upper_bound=records)
    add_tasks.add_adjustment(adjustment=2, lower_bound=records, upper_bound=4 * records)
    add_tasks.add_adjustment(adjustment=4, lower_bound=4 * records)
    # An empty receive means that a task has spare capacity. Any visible messages are then waiting for their FIFO group,
    # so more tasks wouldn't help.
    backlog = cloudwatch.MathExpression(
        expression="IF(FILL(empty, 0) > 0, 0, visible)",
        using_metrics={"visible": visible, "empty": metrics.metric("NumberOfEmptyReceives")},
        period=Duration.seconds(PERIOD_SECONDS),
    )
    backlog.create_alarm(
        scope,
        "Backlog",
        alarm_description="Messages wait, and no task has room. This alarm adds tasks, and needs no attention.",
        threshold=1,
        comparison_operator=cloudwatch.ComparisonOperator.GREATER_THAN_OR_EQUAL_TO_THRESHOLD,
        evaluation_periods=1,
        treat_missing_data=cloudwatch.TreatMissingData.NOT_BREACHING,
    ).add_alarm_action(actions.ApplicationScalingAction(add_tasks))

    remove_tasks = autoscaling.StepScalingAction(
        scope, "RemoveTasks", scaling_target=target, adjustment_type=autoscaling.AdjustmentType.EXACT_CAPACITY
    )
    remove_tasks.add_adjustment(adjustment=min_tasks, upper_bound=0)
    messages = cloudwatch.MathExpression(
        expression="visible + hidden",
        using_metrics={
            "visible": visible,
            "hidden": metrics.metric("ApproximateNumberOfMessagesNotVisible", "Maximum"),
        },
        period=Duration.seconds(PERIOD_SECONDS),
    )
    messages.create_alarm(
        scope,
        "Idle",
        alarm_description="No message waits or is in flight. This alarm removes tasks, and needs no attention.",
        threshold=0,
        comparison_operator=cloudwatch.ComparisonOperator.LESS_THAN_OR_EQUAL_TO_THRESHOLD,
        evaluation_periods=IDLE_MINUTES,
        treat_missing_data=cloudwatch.TreatMissingData.NOT_BREACHING,
    ).add_alarm_action(actions.ApplicationScalingAction(remove_tasks))
