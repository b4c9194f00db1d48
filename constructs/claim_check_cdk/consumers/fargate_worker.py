"""Adds a container that runs ``claim-check worker`` to the app's own Fargate service."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, cast

from aws_cdk import Duration, RemovalPolicy, Size
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_logs as logs
from constructs import Construct

from claim_check.spec.limits import (
    GIB,
    MIB,
    SQS_MAX_BATCH_ENTRIES,
    SQS_MAX_VISIBILITY_SECONDS,
    WORKER_VISIBILITY_SECONDS,
)
from claim_check_cdk.base.acknowledgements import acknowledge
from claim_check_cdk.base.findings import report
from claim_check_cdk.base.tokens import is_token, known_bytes, known_seconds
from claim_check_cdk.base.validation import Mistakes, describe
from claim_check_cdk.consumers.consumer_checks import check_handler_name
from claim_check_cdk.consumers.queue_consumer import default_concurrency
from claim_check_cdk.consumers.worker_scaling import has_auto_scaling, scale_on_backlog
from claim_check_cdk.consumers.worker_size import DEFAULT_STORAGE_GIB, IMAGE_GIB, MAX_STORAGE_GIB, WantedSize
from claim_check_cdk.functions.claim_check_function import is_for_emulator
from claim_check_cdk.policies.policy_size import check_policies_at_synth
from claim_check_cdk.stores.exclusive import consume_alone

if TYPE_CHECKING:
    from aws_cdk import aws_sqs as sqs

    from claim_check_cdk.consumers.consumer_options import ConsumerOptions
    from claim_check_cdk.functions.sizing import Sizing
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


class FargateWorker:
    """Validates a service against a pipeline, and then adds the worker's container to it.

    Attributes:
        size: The memory budget, storage budget, and concurrency that fit the task.
    """

    def __init__(
        self,
        pipeline: Construct,
        service: ecs.FargateService,
        *,
        queue: sqs.IQueue,
        store: PostgresStore | None,
        options: ConsumerOptions,
        sizing: Sizing,
        handler: str,
        time_limit: Duration | None,
        grace: Duration | None,
        min_tasks: int,
        max_tasks: int | None,
    ) -> None:
        """Validate the arguments of `ClaimCheckPipeline.add_worker`. Nothing is created until you call `create`.

        Raises:
            InvalidSettingsError: The arguments don't fit the pipeline, the queue already has a consumer, or the service
                already runs a worker.
        """
        self._pipeline = pipeline
        self._service = service
        self._task = service.task_definition
        self._cfn_task = cast("ecs.CfnTaskDefinition", self._task.node.default_child)
        self._cfn_service = cast("ecs.CfnService", service.node.find_child("Service"))
        self._options = options
        self._store = store
        self._queue = queue
        self._handler = handler
        self._time_limit = known_seconds(time_limit)
        self._grace = MAX_GRACE_SECONDS if grace is None else known_seconds(grace) or 0
        self._min_tasks = min_tasks
        default_tasks = default_concurrency(store, one_message=options.one_message)
        self._max_tasks = max(min_tasks, default_tasks) if max_tasks is None else max_tasks
        self._wanted = WantedSize(
            sizing=sizing,
            concurrent_records=options.concurrent_records,
            memory_mib=options.memory_size_mib,
            temp_bytes=known_bytes(options.ephemeral_storage),
        )
        self._storage_gib = self._task.ephemeral_storage_gib or self._wanted.storage_gib()

        mistakes = Mistakes(f"{describe(pipeline)} add_worker()")
        self._check_service(mistakes, time_limit)
        mistakes.raise_all()
        self._check_arguments(mistakes)
        amount, unit, _ = (self._cfn_task.memory or "0").upper().partition("GB")  # ECS takes "2048" or "2 GB".
        memory_mib = int(float(amount) * GIB / MIB) if unit else int(amount)
        self.size = self._wanted.in_task(mistakes, memory_mib=memory_mib, storage_gib=int(self._storage_gib))
        mistakes.raise_all()
        consume_alone(pipeline, queue, fix="leave handler out of the pipeline, and add one consumer")

    def _check_service(self, mistakes: Mistakes, time_limit: Duration | None) -> None:
        service = f"'{self._service.node.path}'"
        if self._task.find_container(_ID) is not None:
            mistakes.add(
                "service",
                service,
                f"already has a container named {_ID}, and its memory and scaling are sized for one worker",
                "create a task definition and a service for each pipeline; they can run the same image",
            )
        elif has_auto_scaling(self._service):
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
            "timeout": time_limit,
        }
        for argument, value in computed_from.items():
            limit = "must be known at synthesis, because the worker's settings are computed from it"
            mistakes.require(not is_token(value), argument, "a token", limit, "pass a fixed value")

    def _check_arguments(self, mistakes: Mistakes) -> None:
        check_handler_name(mistakes, self._handler)
        mistakes.require_range(
            "grace",
            self._grace,
            low=0,
            high=MAX_GRACE_SECONDS,
            unit="s",
            fix="shorten it; Fargate kills a stopping task after 120 s",
        )
        mistakes.require_range(
            "timeout",
            self._time_limit,
            low=0,
            high=SQS_MAX_VISIBILITY_SECONDS,
            unit="s",
            fix="shorten it; SQS hides a message for at most 12 hours",
        )
        mistakes.require_range(
            "min_tasks", self._min_tasks, low=0, high=_MAX_TASKS, fix="leave it out to use the default of 0"
        )
        mistakes.require_range(
            "max_tasks",
            self._max_tasks,
            low=max(1, self._min_tasks),
            high=_MAX_TASKS,
            fix="choose a number in that range; it can't be less than min_tasks",
        )
        mistakes.require(
            self._cfn_service.desired_count is None or self._min_tasks == self._max_tasks,
            "service",
            "desired_count is set",
            "must leave the number of tasks to the scaling, or each update resets it and stops busy workers",
            "leave desired_count out, and pass min_tasks to add_worker() to keep tasks running",
        )
        options = self._options
        of_event_source = {
            "batch_size": None if options.batch_size == SQS_MAX_BATCH_ENTRIES else options.batch_size,
            "max_batching_window": options.max_batching_window,
            "max_concurrency": options.max_concurrency,
            "provisioned_pollers": options.provisioned_pollers,
            "event_source_options": options.event_source_options or None,
        }
        for argument, value in of_event_source.items():
            fix = "leave it out; max_tasks limits a worker, and concurrent_records over 1 runs messages on threads"
            mistakes.require(value is None, argument, value, "has no effect on a worker", fix)

    def create(self, image: ecs.ContainerImage, variables: Mapping[str, str]) -> ecs.ContainerDefinition:
        """Add the container, its `log_group`, its database access, and auto scaling.

        The emulator runs no containers and has no auto scaling, so no image is built when you deploy to the emulator.
        """
        scope = Construct(self._service, _ID)
        is_local = is_for_emulator(scope)
        self.log_group = logs.LogGroup(
            scope,
            "LogGroup",
            retention=self._options.log_retention,
            removal_policy=RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
        )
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
        check_policies_at_synth(self._task.task_role)
        self._size_storage()
        if self._cfn_service.availability_zone_rebalancing is None:  # By default, ECS stops busy tasks to move them.
            self._cfn_service.availability_zone_rebalancing = "DISABLED"
        records = self.size.sizing.concurrent_records
        if self._store is not None:
            self._store.accept_service(scope, self._service)
            self._store._reserve_for_consumer(self._pipeline, processes=self._max_tasks, records=records)  # noqa: SLF001 - not public
        if not is_local:
            queue = self._queue
            scale_on_backlog(
                scope, self._service, queue, min_tasks=self._min_tasks, max_tasks=self._max_tasks, records=records
            )
        return container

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
        if self._wanted.file_bytes > self.size.temp_mib * MIB:
            fix = f"set the task definition's ephemeral_storage_gib to {IMAGE_GIB} GiB more than max_payload"
            if self._wanted.temp_bytes:
                fix = "raise the pipeline's ephemeral_storage to max_payload"
            report(
                self._pipeline,
                "worker-storage",
                f"The worker has {self.size.temp_mib * MIB / GIB:.15g} GiB for temporary files. A larger payload is "
                f"dead-lettered unless the handler reads it in one pass, outside a SQL transaction. Fix: {fix}, "
                f"within Fargate's {MAX_STORAGE_GIB} GiB. You can also lower max_payload, which rejects all larger "
                "payloads, including queued ones.",
            )
