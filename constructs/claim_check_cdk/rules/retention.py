"""Recalculates how long payloads must be kept, from their queue's properties in the final CloudFormation template."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from aws_cdk import aws_sqs as sqs

from claim_check.spec.limits import SQS_MAX_RETENTION_SECONDS, SQS_MAX_VISIBILITY_SECONDS
from claim_check_cdk.retention_plan import RetentionPlan
from claim_check_cdk.rules.queues import DEAD_LETTER_TARGET, QUEUE, at_most
from claim_check_cdk.rules.template import Resource, Templates, UnknownValueError

RETENTION_FIX: Final = "pass retention and dead_letter_retention as arguments, so that it is computed from them"
"""The fix to suggest when a queue was changed after a retention period had been computed from it."""


def source_queue_of(planned: object) -> sqs.IQueue | None:
    """Return the SQS queue behind a queue construct or a subscription, or None if it has none."""
    return getattr(_holder_of(planned), "queue", None)


def dead_letter_queue_of(planned: object) -> sqs.IQueue | None:
    """Return the DLQ of the queue behind a queue construct or a subscription, or None if none is known."""
    redrive: sqs.DeadLetterQueue | None = getattr(source_queue_of(planned), "dead_letter_queue", None)
    return redrive.queue if redrive else getattr(_holder_of(planned), "dead_letter_queue", None)


def _holder_of(planned: object) -> object:
    holder: Any = planned
    while hasattr(holder, "queue") and not hasattr(holder.queue, "queue_arn"):
        holder = holder.queue
    return holder


def queues_of(templates: Templates, planned: object) -> tuple[Resource | None, Resource | None]:
    """Return the queue and DLQ resources behind a queue construct or subscription, with None for an imported queue."""
    holder = _holder_of(planned)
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
        is_plain = not hasattr(_holder_of(planned), "dead_letter_queue")
        if is_plain and queue.raw(DEAD_LETTER_TARGET) is not None:
            plan = replace(plan, dlq=plan.dlq or SQS_MAX_RETENTION_SECONDS)
    if dead_letter_queue is None:
        return plan
    return replace(plan, dlq=at_most(dead_letter_queue, "MessageRetentionPeriod", SQS_MAX_RETENTION_SECONDS))
