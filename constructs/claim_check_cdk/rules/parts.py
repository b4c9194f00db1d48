"""Applies the rules to queues, buckets, and tables, including an app's own copies of those constructs.

A construct only says what it is, with `apply_rules`, so that `make fork` can copy it without the rules. A copy that
shares an app with this package is checked by the package.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from aws_cdk import Duration, Size
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs

from claim_check.spec.limits import (
    SQS_MAX_BATCH_ENTRIES,
    SQS_MAX_RECEIVE_COUNT,
    SQS_MAX_RETENTION_SECONDS,
    SQS_MAX_VISIBILITY_SECONDS,
)
from claim_check_cdk.base.durations import DAY, format_seconds
from claim_check_cdk.base.findings import report
from claim_check_cdk.base.registry import Registry
from claim_check_cdk.base.shared import holder_of, shared_list, stage_of
from claim_check_cdk.base.templates import Resource, Templates, UnknownValueError
from claim_check_cdk.base.tokens import is_token, known, known_bytes, known_seconds
from claim_check_cdk.base.validation import IMPORT_AS_FIFO, REPLACES_PART, is_imported, may_be_fifo
from claim_check_cdk.retention_plan import RetentionPlan, longest
from claim_check_cdk.rules import buckets, queues
from claim_check_cdk.rules.findings import Finding, check_final_template
from claim_check_cdk.rules.keys import check_key_removal
from claim_check_cdk.rules.mappings import check_visibility_for_functions
from claim_check_cdk.rules.permissions import check_policy_sizes
from claim_check_cdk.rules.queues import DEAD_LETTER_TARGET, QUEUE, at_most
from claim_check_cdk.rules.refusals import refusals_of
from claim_check_cdk.rules.resource_policies import check_policy
from claim_check_cdk.rules.services import check_not_alias_arn


def apply_rules(kind: str, part: object, *, scope: Any = None, **facts: object) -> None:
    """Have synthesis check a construct with the rules for its ``kind``, such as ``queue``.

    ``facts`` are what those rules need to know, and no template shows. The rules run on the templates of the
    construct's stage, or of the stage of ``scope``.
    """
    scope = scope or part
    entry = (stage_of(scope), kind, part, facts)
    if entry not in shared_list(scope, "parts"):
        shared_list(scope, "parts").append(entry)
        check_final_template(scope, _check_parts)


def _check_parts(templates: Templates) -> Iterator[Finding]:
    for stage, kind, part, facts in shared_list(templates.stage, "parts"):
        if stage is not templates.stage:
            continue
        if kind in _OF_CONSTRUCTS:
            yield from _OF_CONSTRUCTS[kind](templates, part, **facts)
        elif resource := templates.resource_of(part):
            yield from _OF_RESOURCES[kind](resource, **facts)


def check_policies_at_synth(grantee: iam.IGrantable) -> None:
    if isinstance(role := grantee.grant_principal, iam.Role):
        apply_rules("role", role)


# --- Queues ---------------------------------------------------------------------------------------------------------


def _check_queue(
    templates: Templates,
    part: Any,
    *,
    arguments: Any,
    created: Sequence[sqs.Queue],
    retention: Duration,
    timeout: int | None,
    window: int,
    least_receives: int,
    visibility_factor: int,  # noqa: ARG001 - `queues.check_visibility` looks it up, for any rule about this queue
) -> Iterator[Finding]:
    _report_ignored(part, arguments)
    _report_imported(part, arguments, retention)
    for resource in filter(None, map(templates.resource_of, created)):
        yield from queues.check_type(resource, fifo=part.fifo is not None)
        yield from queues.check_protection(resource)
        yield from check_key_removal(resource)
        yield from refusals_of(resource)

    queue = _queue_of(templates, part)
    dlq = part.dead_letter_queue
    counts_attempts = bool(Registry.of(part).consumers.of(part.queue))  # Otherwise maxReceiveCount is the only limit.
    if counts_attempts or dlq is None:
        behind = ", behind nine failing messages in their group" if part.fifo else ""
        yield from queues.check_receive_count(
            queue,
            least_receives,
            otherwise=f"an outage dead-letters valid messages{behind}",
            instead=f"pass a shorter outage to a MessageQueue. To limit retries, use max_attempts. {REPLACES_PART}",
            assumed=known(part.max_receive_count),
        )
    if timeout is not None:
        yield from queues.check_visibility(queue, timeout=timeout, window=window)
    dead_letters = dlq and templates.resource_of(dlq)
    is_created = templates.resource_of(part.queue) is not None
    if dead_letters and is_created:
        yield from queues.check_pair(queue, dead_letters)
    elif dlq and not is_token(retention):
        dead_letters = dead_letters or templates.declared(dlq, MessageRetentionPeriod=part.retention_plan().dlq)
        yield from queues.check_dead_letter_retention(queue, dead_letters)
    if not is_created:
        if dlq and not is_imported(part.queue) and getattr(part.queue, "dead_letter_queue", dlq) is None:
            in_other_stage = templates.declared(part.queue)
            yield from queues.check_redrive_target(in_other_stage, dlq.queue_arn, known(part.max_receive_count) or "…")
        return

    yield from queues.check_message_size(queue, part.max_message_bytes)
    yield from queues.check_retention(queue)
    if not counts_attempts:
        yield from queues.check_reaches_dead_letter_queue(queue)
        yield from check_visibility_for_functions(templates, queue)
    target = dlq and templates.value_of(dlq, dlq.queue_arn)
    if target or dlq is None:
        yield from queues.check_redrive_target(queue, target, known(part.max_receive_count) or "…")


def _report_ignored(part: Any, arguments: Any) -> None:
    """Report each of a construct's `QueueArguments` that has no effect, because of an existing queue or a token."""
    actual = arguments.actual
    for finding_id, argument, existing in (
        ("ignored-retention", "retention", actual.queue),
        ("ignored-retention", "dead_letter_retention", actual.dead_letter_queue),
        ("ignored-setting", "max_receive_count", actual.queue),
        ("ignored-setting", "visibility_timeout", actual.queue),
        ("ignored-setting", "max_message_size", actual.queue),
    ):
        passed, found = (_shown_if_known(getattr(one, argument)) for one in (arguments, actual))
        if passed and found and passed != found:
            text = f"{argument} = {passed} has no effect, because '{existing.node.path}' has {found}."
            report(part, finding_id, f"{text} Fix: set it where you create that queue, and leave {argument} out.")
    if actual.dead_letter_queue is None and is_token(actual.dead_letter_retention):
        report(
            part,
            "ignored-retention",
            "dead_letter_retention has no effect, because it's a token, so the DLQ keeps messages for 14 d. Fix: leave "
            "it out, or pass a fixed value. A shorter one deletes a deployed DLQ's older messages, and makes payloads "
            "expire sooner.",
        )
    if actual.visibility_timeout is None and (
        is_token(actual.function_timeout) or is_token(actual.max_batching_window)
    ):
        report(
            part,
            "visibility-timeout",
            "The timeout or the batching window is not known at synthesis, so the visibility timeout is 12 hours: "
            "after a crash, a message can stay hidden that long. Fix: use fixed values, or pass a MessageQueue whose "
            f"visibility_timeout is 6 times the longest timeout. {REPLACES_PART}.",
        )


def _report_imported(part: Any, arguments: Any, retention: Duration) -> None:
    dlq = part.dead_letter_queue
    needs = []
    if is_imported(part.queue):
        seconds = known_seconds(part.visibility_timeout) or "<visibility_timeout>"
        count = known(part.max_receive_count) or "<max_receive_count>"
        redrive = f", in a redrive policy, a maxReceiveCount of at least {count}" if dlq else " no redrive policy"
        needs.append(f"'{part.queue.node.path}' must have a visibility timeout of at least {seconds} s and{redrive}")
        if may_be_fifo(part.queue):
            needs.append(f"it must be a standard queue (if it's a FIFO queue, {IMPORT_AS_FIFO})")
    if dlq is not None and is_imported(dlq) and arguments.dead_letter_retention is None:
        needs.append(f"'{dlq.node.path}' must keep messages for at least {_shown_if_known(retention) or '<retention>'}")
    if needs:
        report(
            part,
            "imported-queue",
            f"This app can't check an imported queue: {'; '.join(needs)}. Acknowledging this warning also hides later "
            "requirements, so remove the acknowledgment when you change the timeout, the batching window, or "
            "retry_for.",
        )


def _shown_if_known(value: Duration | Size | int | None) -> str | None:
    if value is None or is_token(value):
        return None
    if isinstance(value, Duration):
        return format_seconds(known_seconds(value) or 0)
    return f"{known_bytes(value)} bytes" if isinstance(value, Size) else str(value)


def check_suits_consumer(
    part: Any,
    *,
    timeout: Duration,
    window: Duration | None,
    max_attempts: int,
    retry_seconds: int,
    crash_seconds: int | None,
) -> None:
    """Check at synthesis that a `PipelineQueue` suits the arguments of the pipeline or ingest that reads it."""

    def check(templates: Templates) -> Iterator[Finding]:
        queue = _queue_of(templates, part)
        if (seconds := known_seconds(timeout)) is not None:
            yield from queues.check_visibility(queue, timeout=seconds, window=known_seconds(window) or 0)
        counted = "attempts on up to nine earlier messages in the group" if part.queue.fifo else "deferrals"
        yield from queues.check_receive_count(
            queue,
            max_attempts * (SQS_MAX_BATCH_ENTRIES if part.queue.fifo else 2),
            otherwise=f"it can run out before max_attempts = {max_attempts}, because it also counts {counted}",
            instead="lower max_attempts",
            assumed=known(part.max_receive_count),
        )
        if retry_seconds:
            yield from queues.check_retries(
                queue, retry_seconds, max_attempts=max_attempts, crash_seconds=crash_seconds
            )

    check_final_template(part if hasattr(part, "node") else part.queue, check)


def _queue_of(templates: Templates, part: Any) -> Resource:
    """Return a construct's queue or, if that is imported, what the construct says of it. A token counts as the most."""
    if resource := templates.resource_of(part.queue):
        return resource
    plan = part.retention_plan()
    count = known(part.max_receive_count) or SQS_MAX_RECEIVE_COUNT
    return templates.declared(
        part.queue,
        FifoQueue=part.queue.fifo,
        MessageRetentionPeriod=plan.source,
        VisibilityTimeout=plan.processing,
        RedrivePolicy=part.dead_letter_queue and {"deadLetterTargetArn": "its DLQ", "maxReceiveCount": count},
    )


# --- Buckets and tables ---------------------------------------------------------------------------------------------


def _check_retention(templates: Templates, keeper: Any) -> Iterator[Finding]:
    """Check a `RetainedForQueues` against the plan that follows from its queues' final properties."""
    keeper.checked_stages.append(templates.stage)
    plan = longest(final_plan(templates, queue, plan) for queue, plan in keeper.plans())
    if plan is None or keeper.refusals():  # An invalid argument is reported by itself.
        return
    if hasattr(keeper, "_check_against"):
        yield from keeper._check_against(plan, templates)  # noqa: SLF001 - the hook of the package's other subclasses
    elif bucket := templates.resource_of(keeper.bucket):
        prefix = keeper.expiring_prefix
        yield from buckets.check_lifecycle(bucket, plan, prefix=prefix, expirations=fixed_expirations(keeper))
        own_rule_days = None if isinstance(keeper.bucket, s3.Bucket) else plan.days
        yield from buckets.check_expiry(bucket, prefix=prefix, own_rule_days=own_rule_days)


def fixed_expirations(keeper: Any) -> dict[int, str]:
    """Return ``{days: construct path}`` for each construct that sets an ``expiration`` on the bucket of ``keeper``."""
    wrappers = [one for one in (*keeper.peers(), keeper.bucket.node.scope) if getattr(one, "given_seconds", None)]
    return {one.given_seconds // DAY: one.node.path for one in wrappers}


def _check_removal(bucket: Resource) -> Iterator[Finding]:
    yield from buckets.check_not_emptied(bucket)
    yield from check_key_removal(bucket)


def queues_of(templates: Templates, planned: object) -> tuple[Resource | None, Resource | None]:
    """Return the queue and DLQ resources behind a queue construct or subscription, with None for an imported queue."""
    holder = holder_of(planned)
    source = getattr(holder, "queue", None)
    dead_letters = getattr(holder, "dead_letter_queue", None)
    return (source and templates.resource_of(source), dead_letters and templates.resource_of(dead_letters))


def final_plan(templates: Templates, planned: object, plan: RetentionPlan) -> RetentionPlan:
    """Return the retention plan, updated with the settings that its queues have in the final template.

    A setting that is known only at deployment is assumed to have its highest possible value. So is the
    retention of an imported DLQ that only an override gives a plain queue.
    """
    queue, dead_letter_queue = queues_of(templates, planned)
    if queue is not None:
        plan = replace(
            plan,
            source=at_most(queue, "MessageRetentionPeriod", SQS_MAX_RETENTION_SECONDS),
            processing=at_most(queue, "VisibilityTimeout", SQS_MAX_VISIBILITY_SECONDS),
        )
        try:
            dead_letter_queue = templates.referenced(queue.raw(DEAD_LETTER_TARGET), QUEUE) or dead_letter_queue
        except UnknownValueError:
            return replace(plan, dlq=SQS_MAX_RETENTION_SECONDS)
        is_plain = not hasattr(holder_of(planned), "dead_letter_queue")
        if is_plain and queue.raw(DEAD_LETTER_TARGET) is not None:
            plan = replace(plan, dlq=plan.dlq or SQS_MAX_RETENTION_SECONDS)
    if dead_letter_queue is None:
        return plan
    return replace(plan, dlq=at_most(dead_letter_queue, "MessageRetentionPeriod", SQS_MAX_RETENTION_SECONDS))


# Apps' copies name these kinds, and pass these facts, so neither may change.
_OF_CONSTRUCTS: Final[Mapping[str, Callable[..., Iterable[Finding]]]] = {
    "key": check_not_alias_arn,
    "queue": _check_queue,
    "retention": _check_retention,
    "role": check_policy_sizes,
}
_OF_RESOURCES: Final[Mapping[str, Callable[..., Iterable[Finding]]]] = {
    "access logs": buckets.check_log_encryption,
    "bucket": _check_removal,
    "payload bucket": buckets.check_protection,
    "resource policy": check_policy,
}
