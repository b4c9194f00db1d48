"""An ingest: invokes a handler for each object that is created in a bucket, and another for each that is deleted."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final, Literal

from aws_cdk import Duration, Size
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_logs as logs
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check.limits import (
    DEFAULT_MAX_ATTEMPTS,
    INGEST_GRACE_SECONDS,
    INGEST_RECONCILE_RATE,
    SQS_MAX_BATCH_ENTRIES,
)
from claim_check.settings import ForwarderSettings, IngestSettings, PayloadAccess, ReconciliationSettings, SequencerPad
from claim_check_cdk.ingest.filters import ALL_KEYS, KeyFilter, check_filters, overlapping
from claim_check_cdk.ingest.ledger_table import LedgerTable
from claim_check_cdk.ingest.notifications import (
    SourceBucket,
    check_queue,
    check_source,
    check_synthesized,
    configure,
    default_bucket_name,
    event_pattern,
    notification_configuration,
    source_bucket,
)
from claim_check_cdk.monitoring.alarm_set import (
    FUNCTION_ALARMS,
    UNDELIVERED_ALARMS,
    AlarmSet,
    function_metrics,
    queue_metrics,
    table_metrics,
    unique_service_name,
)
from claim_check_cdk.monitoring.ingest_alarms import (
    DEAD_LETTER_ALARMS,
    LEDGER_ALARMS,
    RECONCILIATION_ALARMS,
    UNDELIVERED_EVENT_ALARMS,
    work_alarms,
)
from claim_check_cdk.monitoring.pipeline_alarms import long_retries
from claim_check_cdk.pipeline.consumer_options import CONSUMER_TOKENS, DEFAULT_TIMEOUT_MINUTES, ConsumerOptions
from claim_check_cdk.pipeline.message_queue import FifoOptions
from claim_check_cdk.pipeline.parts import PipelineQueue
from claim_check_cdk.pipeline.queue_consumer import FunctionSize
from claim_check_cdk.pipeline.retained_for_queues import RetentionTerms
from claim_check_cdk.rules.buckets import check_lifecycle
from claim_check_cdk.rules.findings import Finding, check_final_template
from claim_check_cdk.rules.retention import final_plan
from claim_check_cdk.rules.template import Templates
from claim_check_cdk.shared.arguments import checks_arguments
from claim_check_cdk.shared.buckets import grant_objects, make_bucket
from claim_check_cdk.shared.claim_check_function import ClaimCheckFunction
from claim_check_cdk.shared.durations import DAY, EVENTBRIDGE_DELIVERY_SECONDS, seconds_or
from claim_check_cdk.shared.event_rule import EventRule, ScheduledFunction, let_rules_encrypt, undelivered_queue
from claim_check_cdk.shared.exclusive import is_same_resource, use_alone
from claim_check_cdk.shared.service_access import let_service_encrypt, let_service_send
from claim_check_cdk.shared.tables import TableAction, grant_table
from claim_check_cdk.shared.tokens import number_text
from claim_check_cdk.shared.validation import Mistakes, describe, validate_at_synth

INGEST_HANDLER: Final = "claim_check.handlers.ingester"
FORWARDER_HANDLER: Final = "claim_check.handlers.ingest_forwarder"
RECONCILIATION_HANDLER: Final = "claim_check.handlers.ingest_reconciliation"
S3_SERVICE: Final = "s3.amazonaws.com"

_UNDELIVERED_DAYS: Final = 14
_TICK: Final = Duration.minutes(15)
"""How often the reconciliation checks whether a run is due or unfinished; its timeout is shorter."""


@checks_arguments(tokens=(*CONSUMER_TOKENS, "sequencer_pad"))
class S3Ingest(Construct):
    """Bucket, notifications, queue with DLQ, ingester, ledger and reconciliation for two handlers.

    S3 delivers notifications at least once, out of order, or not at all. The ledger keeps older events from overwriting
    newer ones, and the reconciliation finds objects whose notification was lost.

    Attributes:
        bucket: The bucket.
        queue: The construct of queue and DLQ.
        ledger: The construct of the ledger.
        ingester: The function construct that runs the handlers.
        function: Its Lambda function.
        event_source: The mapping from queue to function.
        forwarder: The function that assigns message groups between EventBridge and a FIFO queue; None elsewhere.
        undelivered: Keeps events that EventBridge could not deliver; None where S3 notifies the queue.
        reconciler: The scheduled function that compares bucket and ledger; None if it is switched off.
        alarms: Every alarm by its id.
        ingest_name: Its name.
        service: Its name in logs, metrics and traces: that of the stack, ``/``, and ``ingest_name``. If another
            consumer in the stack has that name already, its path takes the place of ``ingest_name``.
        retention_terms: The terms that decide how long the ledger remembers deleted objects.
        notification_configuration: What a bucket needs whose notifications are not managed here, in the form of S3's
            PutBucketNotificationConfiguration.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        apply_put: str,
        apply_delete: str,
        handler_package: Path | None = None,
        handler_environment: Mapping[str, str] | None = None,
        requirements_lock: Path | None = None,
        ingest_name: str | None = None,
        bucket: s3.IBucket | None = None,
        bucket_name: str | None = None,
        versioned: bool = False,
        filters: Sequence[KeyFilter] = (ALL_KEYS,),
        through: Literal["notification", "eventbridge"] = "notification",
        manage_notifications: bool = True,
        queue: PipelineQueue | sqs.IQueue | None = None,
        ledger: LedgerTable | None = None,
        fifo: FifoOptions | None = None,
        retention: Duration | None = None,
        dead_letter_retention: Duration | None = None,
        retention_terms: RetentionTerms | None = None,
        sequencer_pad: SequencerPad = "right",
        payload_access: PayloadAccess = "stream",
        max_object: Size | None = None,
        expansion_factor: float = 1.0,
        concurrent_records: int | None = None,
        memory_size_mib: int | None = None,
        ephemeral_storage: Size | None = None,
        timeout: Duration | None = None,
        batch_size: int = SQS_MAX_BATCH_ENTRIES,
        max_batching_window: Duration | None = None,
        max_concurrency: int | None = None,
        provisioned_pollers: lambda_.ProvisionedPollerConfig | None = None,
        max_attempts: int = DEFAULT_MAX_ATTEMPTS,
        retry_for: Duration | None = None,
        reconcile: bool = True,
        reconcile_every: Duration | None = None,
        reconcile_grace: Duration | None = None,
        reconcile_rate: int = INGEST_RECONCILE_RATE,
        max_age: Duration | None = None,
        alarm_topic: sns.ITopic | None = None,
        access_logs_bucket: s3.IBucket | None = None,
        encryption_key: kms.IKey | None = None,
        tracing: bool = True,
        log_tracebacks: bool = False,
        log_retention: logs.RetentionDays = logs.RetentionDays.ONE_MONTH,
        function_options: Mapping[str, Any] | None = None,
    ) -> None:
        """Create the ingest.

        Args:
            scope: Parent construct.
            construct_id: Id within the parent.
            apply_put: Handler of created and overwritten objects, ``package.module:function``.
            apply_delete: Handler of removed objects, likewise.
            handler_package: Folder of their code: their package, or a folder such as ``Code.from_asset`` takes. Needed
                unless ``requirements_lock`` installs the handlers.
            handler_environment: Environment variables for them; names must not begin with ``CLAIM_CHECK_``.
            requirements_lock: The dependencies of that code: a requirements file, ``pyproject.toml`` or ``uv.lock``.
                By default the one in ``handler_package``, or beside a folder ``src``; for a package, none.
            ingest_name: Its name in metrics and checkpoints; do not change it later. By default the construct id.
            bucket: Bucket to follow, made here or elsewhere. By default the ingest makes its own.
            bucket_name: Name of its own bucket. By default it is derived from stack name and path, account and Region.
            versioned: Its own bucket keeps versions, or the given one does. By default not.
            filters: Which keys; no key may match two of them. By default all.
            through: ``notification``: S3 notifies the queue. ``eventbridge``: S3 notifies EventBridge, and a rule sends
                to the queue; needed for a FIFO queue, and where several consumers follow one bucket.
            manage_notifications: Whether the bucket's notifications are set here. If not, its owner sets
                ``notification_configuration`` once the queue exists.
            queue: Queue to read, or any queue of this app that has a dead-letter queue. By default the ingest makes its
                own.
            ledger: Ledger to share with other ingests of other buckets. By default the ingest makes its own.
            fifo: Makes its own queue a FIFO queue with one message group for each object, so that the events of an
                object are processed in order. By default it is a standard queue.
            retention: How long its own queue keeps a message. By default 4 days, or more if ``retry_for`` needs it.
            dead_letter_retention: How long the DLQ keeps a message. By default 14 days.
            retention_terms: The other terms of the time in which an event can be delivered again; decides how long the
                ledger remembers deleted objects. By default `RetentionTerms()`. Through EventBridge, ``delivery``
                defaults to the 15 days for which it retries and keeps events.
            sequencer_pad: Side on which the shorter of two sequencers is padded; fixed when a ledger is created.
            payload_access: By default ``apply_put`` reads objects in any way, and large ones take turns. ``memory`` and
                ``file`` size memory or temporary storage for all concurrent objects at their largest. With ``none``
                their content is not read.
            max_object: Largest object. By default 512 MiB.
            expansion_factor: How much larger an object becomes in the handler's memory, for ``memory`` and ``file``.
            concurrent_records: Notifications that one invocation processes concurrently. By default the batch size, at
                most 10.
            memory_size_mib: Memory, MiB; too little is refused with the sum. By default what is needed, at least 512.
            ephemeral_storage: Size of ``/tmp``; too little is refused with the sum. By default what is needed.
            timeout: Timeout of the function. By default 3 minutes.
            batch_size: Messages in one invocation, up to 10; more, up to 10,000, on a standard queue with
                ``max_batching_window``.
            max_batching_window: How long Lambda gathers a batch, up to 5 minutes; standard queues only.
            max_concurrency: Concurrent invocations, 2 to 1,000. By default 10.
            provisioned_pollers: Pollers for high rates, instead of ``max_concurrency``. By default none.
            max_attempts: Attempts at one message before it is dead-lettered. By default 5.
            retry_for: How long a failing message is retried at least, from its first failure, so that an outage this
                long dead-letters nothing. On FIFO its group waits meanwhile. By default only ``max_attempts`` counts,
                and five attempts take 15 to 30 seconds.
            reconcile: Whether a scheduled function compares bucket and ledger. By default it does.
            reconcile_every: Time from one run to the next, at least 15 minutes. By default a day.
            reconcile_grace: The reconciliation ignores objects younger than this. By default 15 minutes.
            reconcile_rate: Synthetic events that it queues per second. By default 200.
            max_age: An alarm reports received notifications that are older than this. By default one hour, or
                ``retry_for`` plus 15 minutes if that is longer.
            alarm_topic: Notified when an alarm goes into ALARM and when it returns to OK. By default there is none.
            access_logs_bucket: Receives the access logs of its own bucket. By default there are none.
            encryption_key: Customer managed key for everything the ingest makes; S3 is allowed to use it. By default
                the services' own keys.
            tracing: Whether X-Ray samples invocations. By default it does.
            log_tracebacks: Whether errors are logged with their tracebacks and texts, which can quote payloads. By
                default logs have only the type, the file and the line of an error.
            log_retention: How long logs are kept. By default one month.
            function_options: More arguments of each ``lambda_.Function``, such as ``vpc`` and ``layers``. By default
                none.

        Raises:
            InvalidSettingsError: Settings are wrong; the message lists all of them.
            BundlingError: A function's asset cannot be built.
        """
        super().__init__(scope, construct_id)
        self.ingest_name = ingest_name or construct_id
        self.service = unique_service_name(self, self.ingest_name, kind="consumer")
        self._filters = tuple(filters)
        self._eventbridge = through == "eventbridge"
        self._versioned = versioned
        self._key = encryption_key
        self._sequencer_pad = sequencer_pad
        self.retention_terms = self._with_delivery(retention_terms or RetentionTerms())
        self._options = ConsumerOptions(
            handlers={"apply_put": apply_put, "apply_delete": apply_delete},
            handler_package=handler_package,
            handler_environment=handler_environment or {},
            requirements_lock=requirements_lock,
            fifo=fifo,
            retention=retention,
            dead_letter_retention=dead_letter_retention,
            payload_access=payload_access,
            largest=max_object,
            largest_argument="max_object",
            expansion_factor=expansion_factor,
            concurrent_records=concurrent_records,
            memory_size_mib=memory_size_mib,
            ephemeral_storage=ephemeral_storage,
            timeout=timeout or Duration.minutes(DEFAULT_TIMEOUT_MINUTES),
            batch_size=batch_size,
            max_batching_window=max_batching_window,
            max_concurrency=max_concurrency,
            provisioned_pollers=provisioned_pollers,
            max_attempts=max_attempts,
            retry_for=retry_for,
            max_age=max_age,
            alarm_topic=alarm_topic,
            encryption_key=encryption_key,
            tracing=tracing,
            log_tracebacks=log_tracebacks,
            log_retention=log_retention,
            function_options=function_options,
        )

        # Validate. The queue comes first, because the limits of other arguments depend on it.
        mistakes = Mistakes(describe(self))
        self.queue: PipelineQueue = self._options.queue(self, queue, mistakes)
        size = self._options.validate(mistakes, self.queue)
        mistakes.require_name("ingest_name", self.ingest_name, "pass it; by default it is the construct id")
        check_filters(mistakes, self._filters)
        check_queue(
            mistakes,
            None if queue is None else self.queue,
            key=encryption_key,
            notified_by_s3=not self._eventbridge,
            fifo=self.queue.queue.fifo,
        )
        source = None
        if bucket is not None:
            source = source_bucket(self, bucket)
            mistakes.refuse_unused("bucket", {"access_logs_bucket": access_logs_bucket, "bucket_name": bucket_name})
            check_source(mistakes, source, self._filters, eventbridge=self._eventbridge, managed=manage_notifications)
        mistakes.raise_all()

        # Create.
        self._source: SourceBucket = source or source_bucket(self, self._make_bucket(bucket_name, access_logs_bucket))
        self.bucket: s3.IBucket = self._source.bucket
        self.ledger = ledger or LedgerTable(self, "Ledger", encryption_key=encryption_key)
        self.ingester = self._make_ingester(size)
        self.function: lambda_.Function = self.ingester.function
        self.reconciler: ScheduledFunction | None = None
        if reconcile:
            self.reconciler = self._make_reconciler(reconcile_every, reconcile_grace, reconcile_rate)

        # Connect.
        self._reserve_objects()
        self.ledger.retain_for(self.queue, terms=self.retention_terms)
        self.event_source = self._options.connect(self, self.queue, self.function)
        self._grant_ingester().apply_before(self.event_source)
        self.forwarder: ClaimCheckFunction | None = None
        self.undelivered: sqs.Queue | None = None
        if self._eventbridge:
            self._route_events()
        else:
            self._let_s3_send()
        self.notification_configuration: Mapping[str, Any] = notification_configuration(
            self.queue.queue.queue_arn, self._filters, eventbridge=self._eventbridge
        )
        if manage_notifications:
            self._configure_bucket()
        self.alarms: Mapping[str, cloudwatch.Alarm] = self._make_alarms()

    # --- Creating ---------------------------------------------------------------------------------------------------

    def _with_delivery(self, terms: RetentionTerms) -> RetentionTerms:
        """An event that EventBridge could not deliver is retried, and can then be sent again from where it is kept."""
        if not self._eventbridge or terms.delivery.to_seconds() > 0:
            return terms
        return replace(terms, delivery=Duration.seconds(EVENTBRIDGE_DELIVERY_SECONDS + _UNDELIVERED_DAYS * DAY))

    def _make_bucket(self, name: str | None, access_logs: s3.IBucket | None) -> s3.Bucket:
        """A bucket that keeps noncurrent versions as long as their notifications can be delivered again."""
        scope = Construct(self, "Bucket")
        rules = []
        if self._versioned:
            check_final_template(self, self._check_noncurrent_versions)
            expiration = Duration.days(self.queue.retention_plan(self.retention_terms).days)
            rules = [
                s3.LifecycleRule(id="expire-noncurrent", noncurrent_version_expiration=expiration),
                # A rule of its own: S3 refuses it together with an expiration in days.
                s3.LifecycleRule(id="remove-expired-delete-markers", expired_object_delete_marker=True),
            ]
        return make_bucket(
            scope,
            bucket_name=name or default_bucket_name(scope),
            versioned=bool(self._versioned),
            lifecycle_rules=rules,
            encryption_key=self._key,
            access_logs_bucket=access_logs,
            access_logs_prefix="ingest-bucket/",
        )

    def _check_noncurrent_versions(self, templates: Templates) -> Iterator[Finding]:
        bucket = templates.resource_of(self.bucket)
        if bucket is not None:
            plan = final_plan(templates, self.queue, self.queue.retention_plan(self.retention_terms))
            yield from check_lifecycle(bucket, plan, prefix="", current=False)

    def _ledger_settings(self) -> dict[str, object]:
        """The settings that ingester and reconciliation share."""
        filters = [asdict(key_filter) for key_filter in self._filters]
        return {
            "name": self.ingest_name,
            "service": self.service,
            "bucket": self._source.seen.bucket_name,
            "queue_url": self.queue.queue.queue_url,
            "ledger_table": self.ledger.table.table_name,
            "tombstone_seconds": self.ledger.ttl_text,
            "pad": self._sequencer_pad,
            "filters": None if self._filters == (ALL_KEYS,) else filters,
        }

    def _make_ingester(self, size: FunctionSize) -> ClaimCheckFunction:
        options = self._options
        dead_letter_queue = self.queue.dead_letter_queue
        settings = IngestSettings.to_environment(
            **self._ledger_settings(),
            **options.handlers,
            max_attempts=options.max_attempts,
            retry_for_seconds=options.retry_seconds,
            tracebacks=options.log_tracebacks or None,
            dlq_url=dead_letter_queue.queue_url if dead_letter_queue else None,
            max_object_bytes=size.sizing.max_payload,
            **size.settings(),
            visibility_seconds=number_text(self.queue.visibility_timeout.to_seconds()),
        )
        return ClaimCheckFunction(
            self,
            "Ingester",
            handler=INGEST_HANDLER,
            environment={**options.handler_environment, **settings},
            timeout=options.timeout,
            **size.options(),
            **options.function_arguments(),
        )

    def _make_reconciler(self, every: Duration | None, grace: Duration | None, rate: int) -> ScheduledFunction:
        settings = ReconciliationSettings.to_environment(
            **self._ledger_settings(),
            every_seconds=seconds_or(every, DAY),
            grace_seconds=seconds_or(grace, INGEST_GRACE_SECONDS),
            rate=rate,
        )
        reconciler = ScheduledFunction(
            Construct(self, "Reconciler"),
            handler=RECONCILIATION_HANDLER,
            environment=settings,
            every=_TICK,
            retry_for=Duration.minutes(10),  # The next invocation replaces an older one.
            timeout=Duration.minutes(14),
            encryption_key=self._key,
            **self._options.function_arguments(),
        )
        vars(reconciler.function)["function"] = reconciler.function  # 0.1 had it at reconciler.function.function
        self.ledger.grant_reconciler(reconciler.construct)
        self.queue.grant_publish(reconciler.construct)
        # It reads the state of an object before it reports it as removed or changed.
        self._grant_objects(reconciler.construct, ["s3:GetObject"])
        return reconciler

    def _make_alarms(self) -> Mapping[str, cloudwatch.Alarm]:
        alarms = AlarmSet(Construct(self, "Alarms"), service=self.service, topic=self._options.alarm_topic)
        retention = self.queue.retention_plan(self.retention_terms).source
        alarms.add(work_alarms(self._options.alarm_age(retention)))
        alarms.add(long_retries(self._options.retry_seconds))
        alarms.add(LEDGER_ALARMS, table_metrics(self.ledger.table))
        alarms.add(FUNCTION_ALARMS, function_metrics(self.function))
        if self.queue.dead_letter_queue is not None:
            alarms.add(DEAD_LETTER_ALARMS, queue_metrics(self.queue.dead_letter_queue))
        if self.reconciler is not None:
            alarms.add(RECONCILIATION_ALARMS)
            alarms.add(FUNCTION_ALARMS, function_metrics(self.reconciler.function), prefix="Reconciler")
            alarms.add(UNDELIVERED_ALARMS, queue_metrics(self.reconciler.undelivered), prefix="Reconciler")
        if self.forwarder is not None:
            alarms.add(FUNCTION_ALARMS, function_metrics(self.forwarder.function), prefix="Forwarder")
        if self.undelivered is not None:
            alarms.add(UNDELIVERED_EVENT_ALARMS, queue_metrics(self.undelivered))
        return alarms.alarms

    # --- Connecting -------------------------------------------------------------------------------------------------

    def _reserve_objects(self) -> None:
        """Refuse another ingest that records some of the same objects in the same ledger."""
        use_alone(
            self,
            "objects",
            self.ledger.table,
            self.bucket,
            argument="ledger",
            value=f"'{self.ledger.table.node.path}'",
            limit="records the same objects there, so each would skip the other's events as duplicates",
            fix="leave ledger out: one is made",
            part=self._filters,
            overlaps=lambda others: bool(overlapping([*self._filters, *others])),
        )

    def _configure_bucket(self) -> None:
        """Set the notifications of a bucket of this app."""
        if self._source.cfn is not None:
            configure(self._source.cfn, self.notification_configuration, self.queue.queue)
            validate_at_synth(self, lambda: check_synthesized(self._source, self._filters))

    def _route_events(self) -> None:
        """Send the bucket's events from EventBridge to the queue.

        A rule has one message group for all its events, so a function sends to a FIFO queue
        (`docs/internals/decisions.md#a-function-sets-the-message-group-of-s3-events`).
        """
        scope = Construct(self, "Route")
        self.undelivered = undelivered_queue(scope, "Undelivered", encryption_key=self._key)
        fifo = self.queue.queue.fifo
        if fifo:
            self.forwarder = ClaimCheckFunction(
                scope,
                "Forwarder",
                handler=FORWARDER_HANDLER,
                environment=ForwarderSettings.to_environment(queue_url=self.queue.queue.queue_url),
                timeout=Duration.seconds(30),
                dead_letter_queue=self.undelivered,
                **self._options.function_arguments(),
            )
            self.queue.grant_publish(self.forwarder)
            if self._key is not None:
                self._key.grant(self.forwarder, "kms:Decrypt", "kms:GenerateDataKey")
        EventRule(
            scope,
            "Events",
            pattern=event_pattern(self._source.seen.bucket_name, self._filters),
            function=self.forwarder.function if self.forwarder else None,
            queue=None if self.forwarder else self.queue.queue,
            dead_letter_queue=self.undelivered,
        )
        queue_key = self.queue.queue.encryption_master_key
        if queue_key is not None and queue_key is not self._key and not fifo:
            let_rules_encrypt(self, queue_key)

    def _let_s3_send(self) -> None:
        """Allow S3 to send the bucket's notifications to the queue."""
        source = self._source.arn_pattern
        account = self._source.account
        let_service_send(self.queue.queue, service=S3_SERVICE, source_arn=source, account=account)
        key = self.queue.queue.encryption_master_key
        if key is not None:
            let_service_encrypt(self, key, service=S3_SERVICE, source_arn=source, account=account)

    # --- Permissions ------------------------------------------------------------------------------------------------

    def _grant_ingester(self) -> iam.Grant:
        # GetObject is also HeadObject's permission: the bucket's state decides where sequencers do not.
        actions = ["s3:GetObject", "s3:GetObjectVersion"] if self._versioned else ["s3:GetObject"]
        grant = self.queue.grant_consume(self.ingester).combine(self.ledger.grant_ingester(self.ingester))
        return grant.combine(self._grant_objects(self.ingester, actions))

    def _grant_objects(self, grantee: iam.IGrantable, actions: list[str]) -> iam.Grant:
        """Allow actions on the objects that are ingested, and listing them.

        Without ListBucket a missing key answers 403 and looks like a denied one; S3 compares the key with the prefix.
        """
        objects = grant_objects(
            grantee,
            self._source.seen,
            [key_filter.pattern for key_filter in self._filters],
            actions,
            reason="The ingest reads every object that its filters match, and no others.",
            key_actions=["kms:Decrypt"],
        )
        listing = iam.Grant.add_to_principal(
            grantee=grantee,
            actions=["s3:ListBucket"],
            resource_arns=[self._source.seen.bucket_arn],
            conditions={"StringLike": {"s3:prefix": sorted({f"{key_filter.prefix}*" for key_filter in self._filters})}},
        )
        return objects.combine(listing)

    def grant_handler_table(self, table: dynamodb.ITable, actions: Collection[TableAction]) -> iam.Grant:
        """Allow the handlers exactly these actions on a table of the domain, in the ledger's transaction too.

        Args:
            table: The table.
            actions: ``put``, ``update``, ``delete`` and ``check`` are what ``tx`` writes; ``get`` reads by key.

        Raises:
            InvalidSettingsError: No action, or one that does not exist.
        """
        return grant_table(f"{describe(self)} grant_handler_table()", self.ingester, table, actions)

    def grant_handler_objects(self, bucket: s3.IBucket, *, prefix: str) -> iam.Grant:
        """Allow the handlers to put derived objects below a prefix.

        Args:
            bucket: Where to.
            prefix: Beginning of the keys, such as ``thumbnails/``.

        Raises:
            InvalidSettingsError: What is put there would itself be ingested.
        """
        mistakes = Mistakes(f"{describe(self)} grant_handler_objects()")
        filters = self._filters if is_same_resource(bucket, self.bucket) else ()
        for followed in filters:
            mistakes.require(
                not followed.overlaps(KeyFilter(prefix=prefix)),
                "prefix",
                repr(prefix),
                f"is within what this ingest follows ({followed}): every object put there would be ingested in turn",
                "put derived objects into another bucket, or under another prefix than the filters'",
            )
        mistakes.raise_all()
        return grant_objects(
            self.ingester,
            bucket,
            [f"{prefix}*"],
            ["s3:PutObject"],
            reason="Derived objects are put below this prefix only.",
            key_actions=["kms:Decrypt", "kms:GenerateDataKey"],
        )
