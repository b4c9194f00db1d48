"""The base class for buckets and tables that keep data for as long as a queued message can refer to it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Protocol, runtime_checkable

from aws_cdk import Duration, Stage, Token
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check.spec.limits import SQS_MAX_MESSAGE_BYTES, SQS_MAX_RETENTION_SECONDS, SQS_MAX_VISIBILITY_SECONDS
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.durations import DAY, format_seconds
from claim_check_cdk.base.findings import report_at_synth
from claim_check_cdk.base.registry import Registry
from claim_check_cdk.base.tokens import known_seconds, lazy_number
from claim_check_cdk.base.validation import Mistakes, describe, is_imported, validate_at_synth
from claim_check_cdk.retention_plan import RetentionPlan, longest
from claim_check_cdk.rules.findings import Finding, check_final_template
from claim_check_cdk.rules.retention import dead_letter_queue_of, final_plan, source_queue_of
from claim_check_cdk.rules.template import Templates

_SQS_DEFAULTS: Final = {
    "maximum_message_size": SQS_MAX_MESSAGE_BYTES,
    "message_retention_period": 4 * DAY,
    "visibility_timeout": 30,
}


@checks_arguments()
@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionTerms:
    """The parts of a retention plan that don't come from the queue's settings.

    Attributes:
        before_send: The longest time from the start of an upload until its message is sent. This includes the time that
            the message waits in an outbox, or that a client takes to upload the payload. Defaults to one day.
        delivery: How long SNS or EventBridge can retry delivery to the queue, plus the retention of the subscription's
            or rule's DLQ. Defaults to zero, for producers that send directly to the queue.
        redrive_rounds: How many times a dead-lettered message can be redriven.
        triage: How long a message can spend outside any queue or archive before it's redriven. Defaults to one day.
        audit: Extra time to keep data after its message can no longer be redriven. Defaults to zero. A `Reconciler`
            with ``keep_completed`` deletes completed payloads without waiting for it.
    """

    before_send: Duration = field(default_factory=lambda: Duration.days(1))
    delivery: Duration = field(default_factory=lambda: Duration.days(0))
    redrive_rounds: int = 1
    triage: Duration = field(default_factory=lambda: Duration.days(1))
    audit: Duration = field(default_factory=lambda: Duration.days(0))

    def check(self, mistakes: Mistakes) -> None:
        """Add a validation error to ``mistakes`` if ``before_send`` is zero or ``redrive_rounds`` is negative."""
        mistakes.require(
            known_seconds(self.before_send) != 0,
            "before_send",
            "0 s",
            "must be at least one second, because uploads take time and an object older than this is not published "
            "again",
            "pass the duration of the longest upload, or leave it out to use the default of one day",
        )
        mistakes.require(
            self.redrive_rounds >= 0,
            "redrive_rounds",
            self.redrive_rounds,
            "must be 0 or more",
            "pass the number of times a message may be redriven",
        )

    def plan(self, *, name: str, source: int, dlq: int, processing: int, archive: int = 0) -> RetentionPlan:
        """Create the retention plan for one queue. All times are in seconds."""
        return RetentionPlan(
            name=name,
            before_send=known_seconds(self.before_send) or 0,
            delivery=known_seconds(self.delivery) or 0,
            source=source,
            dlq=dlq,
            processing=processing,
            redrive_rounds=self.redrive_rounds,
            triage=known_seconds(self.triage) or 0,
            archive=archive,
            audit=known_seconds(self.audit) or 0,
        )


@runtime_checkable
class PlannedQueue(Protocol):
    """A queue that knows how long a message can stay in it and in its DLQ, such as `MessageQueue`."""

    def retention_plan(self, terms: RetentionTerms | None = None) -> RetentionPlan:
        """Return how long a payload must be kept if its message goes through this queue."""


@dataclass(frozen=True, slots=True)
class _PlainQueue:
    """Computes a retention plan for a plain ``sqs.IQueue``, assuming the SQS maximum for each unknown value."""

    queue: sqs.IQueue

    def retention_plan(self, terms: RetentionTerms | None = None) -> RetentionPlan:
        return (terms or RetentionTerms()).plan(
            name=describe(self.queue),
            source=retention_of(self.queue) or SQS_MAX_RETENTION_SECONDS,
            dlq=self._dead_letter_seconds(),
            processing=property_of(self.queue, "visibility_timeout") or SQS_MAX_VISIBILITY_SECONDS,
        )

    def _dead_letter_seconds(self) -> int:
        redrive: sqs.DeadLetterQueue | None = getattr(self.queue, "dead_letter_queue", None)
        if redrive is not None:
            return retention_of(redrive.queue) or SQS_MAX_RETENTION_SECONDS
        cfn_queue = self.queue.node.default_child
        has_none = isinstance(cfn_queue, sqs.CfnQueue) and cfn_queue.redrive_policy is None
        return 0 if has_none else SQS_MAX_RETENTION_SECONDS


@checks_arguments()
class RetainedForQueues(Construct):
    """The base class for a bucket or table that must keep its data for as long as a queued message can refer to it.

    Each queue has a retention plan, which calculates that time. By default, the data is kept for the longest time that
    any queue needs. That time is computed at synthesis, from everything that the app knows about the resources.

    If you set the retention yourself, synthesis fails if it's too short for any of those queues.
    """

    def __init__(self, scope: Construct, construct_id: str, *, argument: str, given: Duration | None) -> None:
        """Create the construct with no queues.

        ``argument`` is the name of the subclass's retention argument, for error messages. ``given`` is that argument's
        value, or None to compute the retention.
        """
        super().__init__(scope, construct_id)
        self._argument = argument
        self._given = known_seconds(given)
        self._queues: list[tuple[PlannedQueue, RetentionTerms | None]] = []
        self._registry = Registry.of(self)
        self._has_checked_other_stage = False
        validate_at_synth(self, self._check_retention)
        report_at_synth(self, "shared-retention", self._conflicts)
        check_final_template(self, self._check_final_retention)

    def retain_for(self, queue: PlannedQueue | sqs.IQueue, *, terms: RetentionTerms | None = None) -> None:
        """Keep data for as long as a message in this queue or its DLQ could refer to it.

        Args:
            queue: A queue whose messages refer to the data. For an imported queue and its DLQ, the SQS maximums are
                assumed. To state the actual values, pass ``MessageQueue(queue=…)``.
            terms: The parts of the retention plan that don't come from the queue's settings. Defaults to
                `RetentionTerms()`.

        Raises:
            InvalidSettingsError: One of the terms is invalid.
        """
        if terms is not None:
            mistakes = Mistakes(f"{describe(self)} retain_for()")
            terms.check(mistakes)
            mistakes.raise_all()
        self._queues.append((queue if isinstance(queue, PlannedQueue) else _PlainQueue(queue), terms))
        bucket = getattr(self, "bucket", None)
        if isinstance(bucket, s3.Bucket) and Stage.of(bucket) is not Stage.of(self):
            check_final_template(bucket, self._check_other_stage)

    def _register(self, bucket: s3.IBucket) -> None:
        """Record that this construct wraps an S3 bucket, so that all constructs that wrap it agree on one retention.

        They must agree because each construct adds a lifecycle rule, and S3 applies the shortest rule.
        """
        self._registry.wrappers.add(bucket, self)

    def retention_plan(self) -> RetentionPlan | None:
        """Return the longest retention plan among the queues added so far, or None if there are no queues."""
        return longest(plan for peer in self._peers() for _, plan in peer._plans())  # noqa: SLF001 - same class

    def _peers(self) -> Sequence[RetainedForQueues]:
        """Return this construct and any other constructs that wrap the same S3 payload bucket.

        The bucket's retention is calculated from the queues of all of these constructs.
        """
        bucket = self._payload_bucket()
        return list(dict.fromkeys([self, *self._registry.wrappers.of(bucket)])) if bucket else [self]

    def _payload_bucket(self) -> s3.IBucket | None:
        """Return the S3 bucket if this construct is a `PayloadBucket`, or None if it isn't.

        Some apps copy (vendor) the source code of `PayloadBucket` into their own project. This method checks attributes
        instead of the class, so that it also recognizes those copies.
        """
        return getattr(self, "bucket", None) if hasattr(self, "grant_upload") else None

    def _plans(self) -> Iterator[tuple[PlannedQueue, RetentionPlan]]:
        """Yield each queue with its retention plan, which calculates how long the queue's messages need their data.

        Several constructs can wrap the same SQS queue, or share a DLQ. If any of them has a dead-letter archive, the
        plan includes the time that a message can spend in the archive.
        """
        for queue, terms in self._queues:
            plan = queue.retention_plan(terms)
            resources = filter(None, (source_queue_of(queue), dead_letter_queue_of(queue)))
            archives = [seconds for resource in resources for seconds in self._registry.archives.of(resource)]
            yield queue, replace(plan, archive=max([plan.archive, *archives]))

    def _longest_given(self) -> int:
        return max(peer._given or 0 for peer in self._peers())  # noqa: SLF001 - same class

    def _fixed_expirations(self, bucket: s3.IBucket) -> dict[int, str]:
        """Return ``{days: construct path}`` for each construct that sets an explicit ``expiration`` on the bucket."""
        wrappers = [one for one in (*self._peers(), bucket.node.scope) if isinstance(one, RetainedForQueues)]
        return {one._given // DAY: one.node.path for one in wrappers if one._given}  # noqa: SLF001 - same class

    def _kept_seconds(self) -> int:
        """Return how long this bucket or table keeps its data, in seconds.

        An explicit retention is returned as is. Otherwise, the result is the longest time needed by this construct or
        by any other construct that wraps the same S3 bucket.
        """
        if self._given is not None:
            return self._given
        plan = self.retention_plan()
        # With no plan and no setting, _check_retention fails the synthesis, so the fallback of one day is never
        # deployed.
        return max(plan.days * DAY if plan else DAY, self._longest_given())

    def _kept_days(self, given: Duration | None) -> Duration:
        """Return the expiration for a lifecycle rule: ``given``, or else a duration that is computed at synthesis."""
        return given or Duration.days(lazy_number(lambda: self._kept_seconds() // DAY))

    def _check_retention(self) -> list[str]:
        if self._given is None and not self._longest_given() and self.retention_plan() is None:
            fix = (
                f"Fix: if you removed its last pipeline, keep the deployed period by setting {self._argument} to the "
                "ExpirationInDays of the deployed bucket's expire-payloads rule. Call retain_for(queue) only for a new "
                "resource: it leaves out a pipeline's retention_terms and subscriptions, so data can expire sooner."
            )
            return [f"{self._argument} = None: there is no queue to compute it from. {fix}"]
        plan = longest(plan for _, plan in self._plans())
        if plan is None or self._given is None:
            return []
        refusal = plan.refusal(argument=self._argument, given=self._given)
        return [refusal] if refusal else []

    def _why_unchecked(self, bucket: s3.IBucket) -> str | None:
        """Return why the template rules can't see a bucket's lifecycle rules, or None if they can."""
        if is_imported(bucket):
            return "is imported"
        # A stage that encloses this construct hasn't been checked yet, because the CDK synthesizes inner stages first.
        is_checked = self._has_checked_other_stage or Stage.of(bucket) in self.node.scopes
        return None if is_checked else "is in another stage"

    def _check_other_stage(self, templates: Templates) -> Iterator[Finding]:
        """Check the bucket in its own stage's templates. This never runs if that stage was synthesized already."""
        self._has_checked_other_stage = True
        return self._check_final_retention(templates)

    def _conflicts(self) -> Iterator[str]:
        if self._given is not None and self._given < self._longest_given():
            yield (
                f"{self._argument} = {format_seconds(self._given)}, but another construct asks to keep the same data "
                f"for {format_seconds(self._longest_given())}, and the shorter time wins. Fix: pass it only once, "
                "with the longer time."
            )

    def _check_final_retention(self, templates: Templates) -> Iterator[Finding]:
        if RetainedForQueues._check_retention(self):
            return  # The invalid argument has already been reported.
        if plan := longest(final_plan(templates, queue, plan) for queue, plan in self._plans()):
            yield from self._check_against(plan, templates)

    def _check_against(self, plan: RetentionPlan, templates: Templates) -> Iterable[Finding]:  # noqa: ARG002 - subclasses use the arguments
        """Return a finding for each setting in the final templates that would delete data before ``plan`` ends."""
        return ()


def queues_retained_by(keeper: object) -> list[PlannedQueue]:
    """Return the queues passed to `retain_for` on a bucket or table construct, or on any that wraps the same bucket."""
    if not isinstance(keeper, RetainedForQueues):
        return list(getattr(keeper, "queues", ()))
    return [queue for peer in keeper._peers() for queue, _ in peer._queues]  # noqa: SLF001 - same module


def property_of(queue: sqs.IQueue, name: str) -> int | None:
    """Return a numeric property of a queue, or None if the queue is imported or the value is a token."""
    cfn = queue.node.default_child
    if not isinstance(cfn, sqs.CfnQueue) or Token.is_unresolved(value := getattr(cfn, name)):
        return None
    return int(_SQS_DEFAULTS[name] if value is None else value)


def retention_of(queue: sqs.IQueue) -> int | None:
    """Return a queue's retention in seconds, or None if the queue is imported or the value is a token."""
    return property_of(queue, "message_retention_period")
