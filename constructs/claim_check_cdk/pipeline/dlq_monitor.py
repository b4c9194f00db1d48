"""A scheduled function that samples a dead-letter queue, and can archive its messages beyond the 14-day SQS limit."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Unpack

from aws_cdk import Duration, Stack
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from constructs import Construct, IConstruct

from claim_check.metrics import Metric
from claim_check.settings import DeadLetterSettings
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check.spec.object_keys import ARCHIVE_PREFIX, ARCHIVE_PREFIXES
from claim_check.spec.tables import OPEN_INDEX
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.durations import DAY, HOUR, format_seconds, seconds_or
from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.records import Record, record, recorded
from claim_check_cdk.base.shared import shared_facts
from claim_check_cdk.base.tokens import differ, known
from claim_check_cdk.base.validation import Mistakes, describe
from claim_check_cdk.buckets.bucket_policies import grant_objects, grant_read_encryption, refuse_unconditional_writes
from claim_check_cdk.buckets.buckets import make_bucket
from claim_check_cdk.consumers.props import archive_days
from claim_check_cdk.functions.function_options import ExtensionProps, function_arguments
from claim_check_cdk.functions.own_options import passes_on_function_options
from claim_check_cdk.monitoring.alarm_set import (
    AlarmSet,
    Operand,
    Rule,
    consumer_props_of,
    job_failing,
    queue_metrics,
    read_logs,
    unique_service_name,
)
from claim_check_cdk.parts import PipelineInbox, PipelineQueue
from claim_check_cdk.pipeline.receivers import PayloadHolder, QueueService
from claim_check_cdk.policies.grants import grant_key
from claim_check_cdk.retention_plan import ARCHIVE_ROUNDING_SECONDS, RetentionPlan
from claim_check_cdk.routes.event_rule import ScheduledFunction
from claim_check_cdk.stores.exclusive import consume_alone
from claim_check_cdk.stores.postgres_store import store_of
from claim_check_cdk.stores.tables import grant_actions

DEAD_LETTERS_HANDLER: Final = "claim_check.handlers.dead_letters"

_MEMORY_MIB: Final = 1024
"""Enough memory for 80 messages of 1 MiB, each held both as received and in its archived form."""

_PERIODS: Final = 2
"""The number of evaluation periods for the alarms on sampled metrics. Each period covers at least one run."""

_DEFAULT_MARGIN_DIVISOR: Final = 7
RUNS_IN_MARGIN: Final = 4
_DAYS_TO_REDRIVE: Final = 3
_ARCHIVED: Final = f"{ARCHIVE_PREFIX}*"
_ONE_EACH: Final = "use one DlqMonitor per DLQ, and give each queue its own DLQ"
_KEEP_MONITOR: Final = (
    "a dead_letter_retention over 14 days creates a DlqMonitor too. If either is deployed, keep that monitor, because "
    "removing it orphans its archive. To keep your own, leave dead_letter_retention out, and give the monitor "
    "archive=ArchiveOptions(keep=…). If pipelines share the DLQ, pass dead_letter_retention to only one, whose archive "
    "serves them all"
)
_REASON: Final = "Keys contain message ids, so archived messages are named by their prefix."


@checks_arguments()
@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveOptions:
    """Options for how `DlqMonitor` archives dead-lettered messages in S3.

    Attributes:
        keep: How long to keep an archived message, in whole days from when it's archived. Defaults to 30 days. To keep
            a FIFO group's order, a message can be archived early, unless it would then expire sooner than in the DLQ.
        margin: A message is archived this long before it would expire from the DLQ. The margin must be long enough for
            four runs of the monitor. Defaults to one-seventh of the DLQ's retention, which is 2 days out of 14.
        bucket: An existing bucket for the archive. Several archives can share it, but it must not hold payloads.
            Encrypt it and restrict it as tightly as the payload bucket. By default, a new bucket is created.
            If it's imported or in another stack, synthesis tells you of any lifecycle rule that you have to add.
        access_logs_bucket: Where to send server access logs for a new archive bucket. By default, access isn't logged.
        access_logs_prefix: The key prefix for log files in ``access_logs_bucket``.
    """

    keep: Duration | None = None
    margin: Duration | None = None
    bucket: s3.IBucket | None = None
    access_logs_bucket: s3.IBucket | None = None
    access_logs_prefix: str = "dlq-archive/"


@passes_on_function_options
@checks_arguments()
class DlqMonitor(Construct):
    """Reports on dead-lettered messages and stuck events, and can archive messages before SQS deletes them.

    A pipeline or an ingest creates one for you if its ``dead_letter_retention`` is over 14 days.

    ::

        name = pipeline.consumer_name
        monitor = DlqMonitor(
            stack, "Monitor", queue=pipeline.queue, inbox=pipeline.inbox, consumer_name=name, alarm_topic=alarm_topic
        )

    A scheduled function receives the messages in the DLQ and makes them visible again. It emits metrics that AWS
    doesn't provide: the age of the oldest message, the number of messages for each failure reason, and the time that is
    left for a redrive. The function also counts stuck events, which are unfinished inbox rows that no consumer is
    working on. A stuck event can block a FIFO message group. Sampling hides messages for a few seconds and raises their
    receive counts, which is harmless in a DLQ.

    With ``archive``, the monitor also stores each message in S3 with its body, attributes, group, trace header, and
    reason, so that you can redrive the message weeks later. ``claim-check dlq`` reads both the DLQ and the archive. The
    queue's retention plan includes the archive, so payloads and inbox rows are kept long enough.

    Attributes:
        service: The name used in logs, metrics, and traces: ``<stack name>/<consumer_name>``.
        function: The underlying Lambda function.
        schedule: The EventBridge rule that invokes the function.
        undelivered: The queue for scheduled invocations that failed even after retries.
        alarms: The CloudWatch alarms, keyed by ID.
        archive_bucket: The bucket for archived messages, including their inline payloads. None without an archive.
        archive_after: The age at which a message in the DLQ is archived. None without an archive.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        queue: PipelineQueue,
        consumer_name: str,
        inbox: PipelineInbox | None = None,
        archive: ArchiveOptions | None = None,
        every: Duration | None = None,
        stuck_after: Duration | None = None,
        encryption_key: kms.IKey | None = None,
        **props: Unpack[ExtensionProps],
    ) -> None:
        """Create the function, its schedule, the alarms, and optionally the archive.

        Args:
            scope: The parent construct, usually your stack.
            construct_id: An ID that is unique within ``scope``.
            queue: The queue whose DLQ to sample, such as ``pipeline.queue``. A FIFO queue with ``on_poison="block"``
                has no DLQ, so only the inbox is sampled.
            consumer_name: The name of the queue's consumer, such as ``pipeline.consumer_name``.
            inbox: The consumer's inbox, such as ``pipeline.inbox``. Without it, stuck events and payload retention
                aren't measured.
            archive: Archives messages in S3 before SQS deletes them. By default, there is no archive.
            every: How often the monitor runs, in whole minutes, from 15 minutes to 12 hours. Defaults to every hour.
            stuck_after: An event counts as stuck this long after its lease expired or its last attempt failed. Defaults
                to one hour.
            encryption_key: A customer managed KMS key for a new archive bucket and the ``undelivered`` queue. By
                default, each service uses its own keys.
            props: The options in `ExtensionProps`.
        """
        super().__init__(scope, construct_id)
        dlq = queue.dead_letter_queue
        retention = queue.retention_plan().dlq
        margin = seconds_or(archive.margin if archive else None, retention // _DEFAULT_MARGIN_DIVISOR)
        times = MonitorTimes(seconds_or(every, HOUR), retention, margin)
        mistakes = Mistakes(describe(self))
        _check_arguments(mistakes, times, has_dlq=bool(dlq), has_inbox=bool(inbox), has_archive=bool(archive))
        if dlq is not None:
            consume_alone(self, dlq, fix=_KEEP_MONITOR if archive_days(consumer_props_of(self, queue)) else _ONE_EACH)
        record(self, MonitoredConsumer(self, queue, consumer_name, inbox))

        self.service = self._service_name(queue.queue, consumer_name)
        self._key = encryption_key
        self.archive_bucket: s3.IBucket | None = None
        self.archive_after: Duration | None = None
        if archive is not None and dlq is not None:
            self.archive_after = Duration.seconds(times.retention - times.margin)
            self.archive_bucket = self._make_archive(archive, queue, dlq)
            record(self, PayloadHolder(self, self.archive_bucket, [queue]))
            record(self, ArchivedQueue(self, queue, dlq, times))
        sampler = ScheduledFunction(
            Construct(self, "Sampler"),
            handler=DEAD_LETTERS_HANDLER,
            store=store_of(inbox.table) if inbox else None,
            environment=self._sampler_environment(consumer_name, queue, inbox, archive, stuck_after),
            every=Duration.seconds(times.interval),
            retry_for=Duration.seconds(times.interval),
            description=f"Samples the dead letters of {known(consumer_name) or 'a consumer'}.",
            timeout=Duration.minutes(15),
            memory_size_mib=_MEMORY_MIB,
            encryption_key=encryption_key,
            **function_arguments(props),
        )
        self._sampler = sampler.construct
        self.function: lambda_.Function = sampler.function
        self.schedule = sampler.schedule
        self.undelivered: sqs.Queue = sampler.undelivered
        _grant(sampler.construct, dlq, inbox, delete=archive is not None)
        if self.archive_bucket is not None:
            _grant_archiving(sampler.construct, self.archive_bucket)
        self.alarms: Mapping[str, cloudwatch.Alarm] = self._make_alarms(queue, inbox, times, props.get("alarm_topic"))

    def grant_operator(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant the permissions that ``claim-check dlq`` needs to list, read, and delete archived messages.

        The grant covers everything under ``messages/`` and ``letters/`` in the bucket, including other DLQs' archives.

        Args:
            grantee: The role, function, or other principal that gets the permissions.

        Raises:
            ValueError: The monitor has no archive.
        """
        bucket = self.archive_bucket
        if bucket is None:
            raise ValueError(f"{describe(self)} has no archive. Fix: pass archive=ArchiveOptions().")
        return grant_objects(
            grantee,
            bucket,
            [f"{prefix}*" for prefix in ARCHIVE_PREFIXES],
            ["s3:DeleteObject", "s3:GetObject"],
            reason=_REASON,
            key_actions=["kms:Decrypt"],
            listing=True,
        )

    def _service_name(self, queue: sqs.IQueue, consumer_name: str) -> str:
        """Return a name that no other monitor has: that of the queue's pipeline, if it's in the same stack."""
        services = {one.queue_path: one.service for one in recorded(self, QueueService)}
        of_pipeline = services.get(queue.node.path, "")
        prefix = f"{Stack.of(self).stack_name}/"
        name = of_pipeline.removeprefix(prefix) if of_pipeline.startswith(prefix) else consumer_name
        return unique_service_name(self, name, kind="monitor")

    def _sampler_environment(
        self,
        consumer_name: str,
        queue: PipelineQueue,
        inbox: PipelineInbox | None,
        archive: ArchiveOptions | None,
        stuck_after: Duration | None,
    ) -> dict[str, str]:
        dlq = queue.dead_letter_queue
        return DeadLetterSettings.to_environment(
            consumer=consumer_name,
            service=self.service,
            dlq_url=dlq.queue_url if dlq else None,
            inbox_table=inbox.table.table_name if inbox else None,
            inbox_ttl_seconds=inbox.ttl_text if inbox else None,
            stuck_after_seconds=seconds_or(stuck_after, DEFAULT_STUCK_SECONDS),
            archive_bucket=self.archive_bucket.bucket_name if self.archive_bucket else None,
            archive_after_seconds=int(self.archive_after.to_seconds()) if self.archive_after else None,
            archive_keep_seconds=int(_keep(archive).to_seconds()) if archive else None,
            queue_retention_seconds=queue.retention_plan().source if dlq else None,
            dlq_retention_seconds=queue.retention_plan().dlq if dlq else None,
        )

    def _make_alarms(
        self, queue: PipelineQueue, inbox: PipelineInbox | None, times: MonitorTimes, topic: sns.ITopic | None
    ) -> Mapping[str, cloudwatch.Alarm]:
        dlq = queue.dead_letter_queue
        alarms = AlarmSet(Construct(self, "Alarms"), service=self.service, topic=topic)
        alarms.serve(queue)
        alarms.add({"JobFailing": job_failing({"": self._sampler}, self.undelivered)})
        period = max(HOUR, math.ceil(times.interval / HOUR) * HOUR)
        if inbox is not None:
            alarms.add(_inbox_alarms(period, queue.retention_plan(), has_dlq=dlq is not None))
        if self.archive_bucket is not None and dlq is not None:
            logs = read_logs(self._sampler)
            alarms.add(_archive_alarm(period, times, logs))
            alarms.add(_running_alarm(period, times.retention, logs), queue_metrics(dlq))
        return alarms.alarms

    # --- Archive ----------------------------------------------------------------------------------------------------

    def _make_archive(self, archive: ArchiveOptions, queue: PipelineQueue, dlq: sqs.IQueue) -> s3.IBucket:
        bucket = archive.bucket
        if bucket is None:
            bucket = make_bucket(
                self,
                encryption_key=self._key,
                access_logs_bucket=archive.access_logs_bucket,
                access_logs_prefix=archive.access_logs_prefix,
            )
            refuse_unconditional_writes(bucket, _ARCHIVED)
        keep = _keep(archive)
        archived_seconds = int(keep.to_seconds()) + ARCHIVE_ROUNDING_SECONDS
        queue.count_archive(Duration.seconds(archived_seconds))
        shared_facts(self, "archives").add(dlq, archived_seconds)  # for other queues that share this DLQ
        if isinstance(bucket, s3.Bucket):
            self._expire_archive(bucket, dlq, keep)
        else:
            record(self, ImportedArchiveBucket(self, bucket, keep))
        return bucket

    def _expire_archive(self, bucket: s3.Bucket, dlq: sqs.IQueue, keep: Duration) -> None:
        name: str | None = dlq.queue_name
        if self._would_be_circular(bucket, dlq):
            name = known(getattr(dlq.node.default_child, "queue_name", None))
        if name is None:
            record(bucket, ArchiveBucket(bucket, dlq, keep, None))
            return
        # Limit the rules to this DLQ's prefix, because other archives in the same bucket have their own rules.
        prefixes = {prefix: f"{prefix}{name}/" for prefix in ARCHIVE_PREFIXES}
        for prefix, own_prefix in prefixes.items():
            rule_id = f"expire-{prefix.removesuffix('/')}-{self.node.addr[-8:]}"
            bucket.add_lifecycle_rule(id=rule_id, prefix=own_prefix, expiration=keep)
        record(bucket, ArchiveBucket(bucket, dlq, keep, list(prefixes.values())))

    def _would_be_circular(self, bucket: s3.Bucket, dlq: sqs.IQueue) -> bool:
        """Return whether the bucket can't refer to the DLQ, because the DLQ's stack refers to it for this monitor."""
        if is_imported(dlq) or differ(bucket.env.account, dlq.env.account) or differ(bucket.env.region, dlq.env.region):
            return False  # The CDK writes the name out.
        return bool((_stacks_around(self) & _stacks_around(dlq)) - _stacks_around(bucket))


@dataclass(frozen=True, slots=True)
class MonitorTimes:
    """The time between runs, the DLQ's retention, and the archive's margin, in seconds."""

    interval: int
    retention: int
    margin: int


@dataclass(frozen=True)
class MonitoredConsumer(Record):
    """What a monitor was told about the consumer of its queue."""

    monitor: Construct
    queue: PipelineQueue
    consumer_name: str
    inbox: PipelineInbox | None


@dataclass(frozen=True)
class ArchivedQueue(Record):
    """A queue whose dead letters a monitor archives."""

    monitor: Construct
    queue: PipelineQueue
    dlq: sqs.IQueue
    times: MonitorTimes


@dataclass(frozen=True)
class ImportedArchiveBucket(Record):
    """An imported bucket in which a monitor archives dead letters, for the time ``keep``."""

    monitor: Construct
    bucket: s3.IBucket
    keep: Duration


@dataclass(frozen=True)
class ArchiveBucket(Record):
    """The bucket of an archive. ``prefixes`` is None if the monitor couldn't add lifecycle rules for its own."""

    bucket: s3.IBucket
    dlq: sqs.IQueue
    keep: Duration
    prefixes: list[str] | None


def _check_arguments(
    mistakes: Mistakes, times: MonitorTimes, *, has_dlq: bool, has_inbox: bool, has_archive: bool
) -> None:
    mistakes.require_range("every", times.interval, low=HOUR / 4, high=DAY / 2, unit="s", fix="leave it out")
    if has_archive and not has_dlq:
        mistakes.add("archive", "given", "needs a dead-letter queue", "leave it out")
    elif has_archive and not RUNS_IN_MARGIN * times.interval <= times.margin < times.retention:
        limit = (
            f"must be long enough for {RUNS_IN_MARGIN} runs, one every {format_seconds(times.interval)}, and shorter "
            f"than the DLQ's retention of {format_seconds(times.retention)}"
        )
        fix = "leave it out, lengthen the DLQ's retention, or run more often"
        mistakes.add("archive.margin", format_seconds(times.margin), limit, fix)
    if not has_dlq and not has_inbox:
        mistakes.add("inbox", None, "is required, because the queue has no DLQ to sample", "pass the inbox")
    mistakes.raise_all()


def _stacks_around(construct: IConstruct) -> set[Stack]:
    """Return a construct's stack, and the stacks that it's nested in."""
    stack = Stack.of(construct)
    parent = stack.nested_stack_parent
    return {stack, *_stacks_around(parent)} if parent else {stack}


def _keep(archive: ArchiveOptions) -> Duration:
    return archive.keep or Duration.days(30)


def _grant(grantee: iam.IGrantable, dlq: sqs.IQueue | None, inbox: PipelineInbox | None, *, delete: bool) -> None:
    """Grant permission to sample the DLQ and to query unfinished inbox rows.

    With ``delete``, the grantee can also delete messages from the DLQ, which it does after archiving them.
    """
    if dlq is not None:
        deletion = ["sqs:DeleteMessage"] if delete else []
        dlq.grant(grantee, "sqs:ChangeMessageVisibility", *deletion, "sqs:ReceiveMessage")
        if dlq.encryption_master_key is not None:
            grant_key(grantee, dlq.encryption_master_key, "kms:Decrypt")
    if inbox is not None:
        grant_actions(grantee, inbox.table, "Query", index=OPEN_INDEX)


def _grant_archiving(grantee: iam.IGrantable, bucket: s3.IBucket) -> None:
    grant_objects(
        grantee,
        bucket,
        [_ARCHIVED],
        ["s3:GetObject", "s3:PutObject"],
        reason=_REASON,
        key_actions=["kms:Decrypt", "kms:GenerateDataKey"],
        listing=True,
    )
    grant_read_encryption(grantee, bucket)


# --- Alarms ---------------------------------------------------------------------------------------------------------


def _inbox_alarms(period: int, plan: RetentionPlan, *, has_dlq: bool) -> dict[str, Rule]:
    rules = {
        "StuckWork": Rule(
            metric=Metric.STUCK_WORK,
            statistic="Maximum",
            datapoints=_PERIODS,
            periods=_PERIODS,
            period_seconds=period,
            what_to_do="Inbox rows are stuck: their lease ended, or their last attempt failed, long ago. On FIFO a "
            "message group can wait behind each. List them with 'claim-check inbox list --stuck'.",
        )
    }
    if has_dlq:
        needed = plan.source + plan.dlq  # the metric's value at the last moment that a message can be redriven
        rules["DeadLetterRetention"] = Rule(
            metric=Metric.DEAD_LETTER_RETENTION_LEFT,
            statistic="Minimum",
            threshold=needed / DAY + _DAYS_TO_REDRIVE,
            below=True,
            periods=_PERIODS,
            period_seconds=period,
            what_to_do=f"Within {_DAYS_TO_REDRIVE} days, a dead-lettered message will be deleted, or be too old to "
            "redrive. Find it with 'claim-check dlq list', fix the cause, and redrive it now.",
        )
    return rules


def _archive_alarm(period: int, times: MonitorTimes, logs: str) -> dict[str, Rule]:
    """Return the rule for a message that still can't be archived a run after it was due, or that's late for any reason.

    Each run emits both metrics, even if they're zero.
    """
    retried = times.retention - times.margin + times.interval
    overdue = times.retention - times.margin // 2
    return {
        "ArchiveFailed": Rule(
            metric=f"(failed > 0) * (oldest >= {retried}) + (oldest >= {overdue})",
            operands={
                "failed": Operand(Metric.ARCHIVE_FAILED),
                "oldest": Operand(Metric.OLDEST_DEAD_LETTER, "Maximum"),
            },
            periods=_PERIODS,
            period_seconds=period,
            what_to_do="Dead-lettered messages weren't archived on time, and SQS deletes them after "
            f"{format_seconds(times.retention)}. Run {logs}. If you can't fix the error before the deadline in "
            "'claim-check dlq list', redrive or export them.",
        )
    }


def _running_alarm(period: int, retention: int, logs: str) -> dict[str, Rule]:
    """Return the rule for an alarm that fires if the scheduled Lambda function stops archiving the whole DLQ.

    A complete run receives messages until SQS returns an empty response. So the alarm fires if the DLQ's
    ``NumberOfEmptyReceives`` metric is zero for three periods in a row. SQS emits that metric, including zeros, while a
    queue has messages, and for six hours after the queue was created or last used.
    """
    return {
        "ArchiveNotRunning": Rule(
            metric="NumberOfEmptyReceives",
            threshold=0,
            below=True,
            datapoints=_PERIODS + 1,
            periods=_PERIODS + 1,
            period_seconds=period,
            what_to_do="The archive's function has not read the dead-letter queue to its end for three runs: it does "
            f"not run, fails early, or takes too long. SQS deletes messages after {format_seconds(retention)}, "
            f"archived or not. Run {logs}. If the log is empty, enable the function's schedule.",
        )
    }
