"""Fails synthesis if a queue or a bucket would delete a message, or its payload, too early.

This reads the final template, so it also sees overrides and your edits to the constructs. If the app uses the
claim-check-sqs package too, all of that package's rules check these constructs as well.
"""

# ruff: noqa: INP001 - `make fork` copies this file, and nothing imports it here

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from claim_check.spec.limits import SQS_MAX_RETENTION_SECONDS, SQS_MAX_VISIBILITY_SECONDS
from claim_check_cdk.base.durations import DAY
from claim_check_cdk.base.findings import report_at_synth
from claim_check_cdk.base.registry import holder_of, shared_facts, shared_list, stage_of
from claim_check_cdk.retention_plan import RetentionPlan, longest
from claim_check_cdk.rules.template import render

_ARCHIVES: Final = ("GLACIER", "DEEP_ARCHIVE")


def apply_rules(kind: str, part: Any, *, scope: Any = None, **facts: Any) -> None:
    """Have synthesis check a construct. ``facts`` are what the rules for its ``kind`` need, and no template shows."""
    stage = stage_of(scope or part)
    if (stage, kind, part, facts) not in shared_list(part, "parts"):
        shared_list(part, "parts").append((stage, kind, part, facts))
    if kind == "queue":
        least = max(facts["visibility_factor"], 1) * (facts["timeout"] or 0) + facts["window"]
        report_at_synth(part, "dead-letter-queue", lambda: _dead_letter_problems(part))
        report_at_synth(part, "message-retention", lambda: _queue_problems(part))
        report_at_synth(part, "visibility-too-short", lambda: _visibility_problems(part, least))
    elif kind == "retention" and scope is None:
        report_at_synth(part, "payload-retention", lambda: _bucket_problems(part))


def _dead_letter_problems(part: Any) -> Iterator[str]:
    plan = _final_plan(part, part.retention_plan())
    if part.dead_letter_queue and plan.dlq < plan.source:
        yield "The DLQ's retention is below the queue's, so it can lose messages. Fix: raise dead_letter_retention."
    if part.dead_letter_queue and (queue := _properties_of(part.queue)) and "RedrivePolicy" not in queue:
        yield "The queue has no DLQ, so failing messages expire. Fix: pass dead_letter_queue where you create it."


def _queue_problems(part: Any) -> Iterator[str]:
    queue = _properties_of(part.queue)
    receives = _number(queue.get("RedrivePolicy", {}).get("maxReceiveCount"), 1)
    if shared_facts(part, "consumers").of(part.queue):  # The library shortens the visibility timeout for its retries.
        receives = 1
    hidden = _number(queue.get("VisibilityTimeout"), 0) * receives + _number(queue.get("DelaySeconds"), 0)
    if _final_plan(part, part.retention_plan()).source <= hidden:
        yield f"A failing message needs {hidden} s to reach the DLQ. Fix: raise retention, or lower max_receive_count."


def _visibility_problems(part: Any, least: int) -> Iterator[str]:
    seconds = _final_plan(part, part.retention_plan()).processing
    if seconds < min(least, SQS_MAX_VISIBILITY_SECONDS):
        yield f"visibility_timeout = {seconds} s: must be at least {least} s. Fix: leave it out to have it computed."


def _bucket_problems(part: Any) -> Iterator[str]:
    plan = longest(_final_plan(holder_of(queue), plan) for queue, plan in part.plans())
    if plan is None or part.refusals() or stage_of(part.bucket) is not stage_of(part):
        return  # Each of these is reported by the construct itself.
    properties = _properties_of(part.bucket)
    for rule in properties.get("LifecycleConfiguration", {}).get("Rules", []):
        prefix = str(rule.get("Prefix", ""))
        overlaps = prefix.startswith(part.expiring_prefix) or part.expiring_prefix.startswith(prefix)
        days = min(_ends_of(rule, versioned="VersioningConfiguration" in properties), default=plan.days)
        if overlaps and rule.get("Status") != "Disabled" and not rule.get("TagFilters") and days < plan.days:
            yield (
                f"lifecycle rule {rule.get('Id')!r} = {days} d: must be at least {plan.days} d, or a message could "
                "outlive its payload. Fix: lengthen or remove the rule; if it is the construct's own, pass retention "
                f"and dead_letter_retention to the queue, so that it is computed from them.\n{plan.table()}"
            )


def _ends_of(rule: dict[str, Any], *, versioned: bool) -> list[int]:
    """Return the ages in days at which a lifecycle rule deletes or archives objects. A deploy-time one counts as 0."""
    ends = [rule.get("ExpirationInDays"), rule.get("ExpirationDate")]
    moves = [rule.get("Transition", {}), *rule.get("Transitions", [])]
    if versioned:
        ends += [rule.get("NoncurrentVersionExpiration", {}).get("NoncurrentDays")]
        ends += [rule.get("NoncurrentVersionExpirationInDays")]
        moves += [rule.get("NoncurrentVersionTransition", {}), *rule.get("NoncurrentVersionTransitions", [])]
    ends += [move.get("TransitionInDays", 0) for move in moves if str(move.get("StorageClass")).upper() in _ARCHIVES]
    return [_number(end, 0) for end in ends if end is not None]


def _final_plan(part: Any, plan: RetentionPlan) -> RetentionPlan:
    """Update a plan with its queues' final properties. A deploy-time value counts as the most that SQS allows."""
    if queue := _properties_of(part.queue):
        source = _number(queue.get("MessageRetentionPeriod", 4 * DAY), SQS_MAX_RETENTION_SECONDS)
        processing = _number(queue.get("VisibilityTimeout", 30), SQS_MAX_VISIBILITY_SECONDS)
        has_other_dlq = "RedrivePolicy" in queue and not plan.dlq
        plan = replace(
            plan, source=source, processing=processing, dlq=SQS_MAX_RETENTION_SECONDS if has_other_dlq else plan.dlq
        )
    if dlq := _properties_of(getattr(part, "dead_letter_queue", None)):
        plan = replace(plan, dlq=_number(dlq.get("MessageRetentionPeriod", 4 * DAY), SQS_MAX_RETENTION_SECONDS))
    return plan


def _number(value: object, unknown: int) -> int:
    return int(str(value)) if str(value).isdecimal() else unknown


def _properties_of(construct: Any) -> dict[str, Any]:
    """Return a resource's final properties, or none if it's imported. Only synthesizing its stack shows overrides."""
    resource = construct and construct.node.default_child
    if resource is None:
        return {}
    return dict(render(resource.stack)["Resources"][resource.stack.resolve(resource.logical_id)].get("Properties", {}))
