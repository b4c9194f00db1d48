"""Checks that a reconciler with ``keep_completed`` was told about every consumer that reads payloads from its bucket.

A payload is deleted once all listed consumers have completed its event. So a missing consumer loses payloads, and one
that never receives an event keeps its payload from being deleted.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from aws_cdk import Aws, Stack
from aws_cdk import aws_s3 as s3

from claim_check.spec.object_keys import TENANT_PLACEHOLDER
from claim_check_cdk.base.findings import Severity
from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.resource_records import recorded_about, shared_about
from claim_check_cdk.base.same_resource import env_advice
from claim_check_cdk.base.shared import shared_list, source_queue_of, stage_of
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.base.tokens import differ, tokens_in
from claim_check_cdk.buckets.sender_bucket import common_prefix
from claim_check_cdk.extensions.reconciler import BucketReaders, is_same_queue
from claim_check_cdk.parts import PipelineQueue
from claim_check_cdk.pipeline.receivers import Receiver
from claim_check_cdk.queues.retained_for_queues import PlannedQueue, queues_retained_by
from claim_check_cdk.routes.subscription import Subscription
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.resource_policies import BUCKET

_MAY_BE_ANOTHER_BUCKET: Final = (
    " One of the two buckets is imported by a deploy-time value. If they are different, acknowledge this finding."
)


@rule(BucketReaders)
def check_keep_completed(templates: Templates, readers: BucketReaders) -> Iterator[ConstructFinding]:
    for text in _deleted_too_early(readers, templates):
        yield ConstructFinding("keep-completed", readers.reconciler, text)
    for text in _never_deleted(readers):
        yield ConstructFinding("keep-completed", readers.reconciler, text, Severity.WARNING)


def _deleted_too_early(readers: BucketReaders, templates: Templates) -> Iterator[str]:
    known = _queues(readers)
    for queue in _forgotten_queues(readers, [*known, *_looked_up_queues(readers, templates)]):
        yield _not_listed(queue) + (_env_advice(readers, queue) if queue in known else _MAY_BE_ANOTHER_BUCKET)
    for queue in _forgotten_foreign_queues(readers):
        yield (
            f"keep_completed can delete payloads that the pipeline of {queue.retention_plan().name} still has to "
            "read through foreign.buckets. Fix: leave keep_completed out. If that pipeline reads nothing under "
            f"{readers.prefix}, narrow its foreign.prefix, or its ExtendedClientBucket's prefix, instead."
            f"{_env_advice(readers, queue)}"
        )


def _never_deleted(readers: BucketReaders) -> Iterator[str]:
    pipelines = [reader for reader in readers.listed if reader.queue is not None]
    subscriptions = [one for one in _queues(readers) if isinstance(one, Subscription)]
    unsubscribed = [
        reader.name for reader in pipelines if not any(is_same_queue(one, reader.queue) for one in subscriptions)
    ]
    if len(pipelines) > 1 and unsubscribed:
        yield (
            "keep_completed waits until every consumer has completed an event, but no topic delivers the other "
            f"consumers' events to {', '.join(unsubscribed)}, so those payloads are never deleted early. Fix: "
            "leave keep_completed out, or give each pipeline its own bucket and reconciler. That replaces a "
            "deployed pipeline's bucket, so let its queue and DLQ empty first."
        )


def _queues(readers: BucketReaders) -> list[PlannedQueue]:
    """Return the queues and subscriptions for which the bucket keeps payloads."""
    wrappers = shared_about(readers.bucket.bucket, "wrappers", lookups=True)
    return [queue for keeper in (readers.bucket, *wrappers) for queue in queues_retained_by(keeper)]


def _looked_up_queues(readers: BucketReaders, templates: Templates) -> Iterator[PlannedQueue]:
    """Yield the queues of buckets that could be this one, although only a deployment knows a name."""
    bucket = readers.bucket.bucket
    in_stage = [wrapper for other, wrapper in shared_list(bucket, "wrappers") if stage_of(other) is stage_of(bucket)]
    for wrapper in in_stage:
        if hasattr(wrapper, "bucket") and _may_be_same_bucket(templates, bucket, wrapper.bucket):
            yield from queues_retained_by(wrapper)


def _env_advice(readers: BucketReaders, queue: PlannedQueue) -> str:
    """Return the advice about accounts, if only a lookup of an export or SSM parameter links the queue's bucket."""
    bucket = readers.bucket.bucket
    keepers = (readers.bucket, *shared_about(bucket, "foreign readers"))
    return "" if any(queue in queues_retained_by(keeper) for keeper in keepers) else env_advice(bucket.stack)


def _forgotten_foreign_queues(readers: BucketReaders) -> Iterator[PlannedQueue]:
    """Yield the queues of unlisted pipelines that can read the reconciled payloads through ``foreign.buckets``."""
    bucket = readers.bucket.bucket
    names = {reader.name for reader in readers.listed if reader.queue is None}
    covered = [*(reader.queue for reader in readers.listed), *_queues(readers)]
    for foreign in shared_about(bucket, "foreign readers", lookups=True):
        for queue in queues_retained_by(foreign) if _overlaps(readers, foreign.prefix) else ():
            is_covered = isinstance(queue, Subscription) or any(is_same_queue(queue, one) for one in covered)
            if _consumer_name_of(queue) not in names and not is_covered:
                yield queue


def _overlaps(readers: BucketReaders, foreign_prefix: str) -> bool:
    if foreign_prefix.startswith(TENANT_PLACEHOLDER):  # A payload's key never starts with its tenant.
        return False
    common = common_prefix(foreign_prefix)
    return common.startswith(readers.prefix) or readers.prefix.startswith(common)


def _forgotten_queues(readers: BucketReaders, queues: Sequence[PlannedQueue]) -> list[PlannedQueue]:
    """Return the queues that use this bucket's payloads, but whose consumers weren't passed to the reconciler.

    A consumer that was passed without its queue is assumed to read that of the pipeline with the same consumer
    name, or else one of the queues that have no pipeline in this app.
    """
    without_queue = {reader.name for reader in readers.listed if reader.queue is None}
    seen = [reader.queue for reader in readers.listed]
    forgotten: list[PlannedQueue] = []
    without_pipeline: list[PlannedQueue] = []
    for queue in queues:
        if isinstance(queue, Subscription) or any(is_same_queue(queue, other) for other in seen):
            continue
        seen.append(queue)
        name = _consumer_name_of(queue)
        if name in without_queue:
            without_queue.remove(name)
        elif name is None and isinstance(queue, PipelineQueue):
            without_pipeline.append(queue)
        else:
            forgotten.append(queue)
    return forgotten + without_pipeline if len(without_pipeline) > len(without_queue) else forgotten


def _consumer_name_of(queue: PlannedQueue) -> str | None:
    source = source_queue_of(queue)
    receivers = recorded_about(source, Receiver) if source else []
    return receivers[0].consumer_name if receivers else None


def _not_listed(queue: PlannedQueue) -> str:
    return (
        f"keep_completed: {queue.retention_plan().name} can refer to payloads in this bucket, but its consumer is not "
        "listed in consumers. Fix: add it to consumers, or leave keep_completed out if it has no inbox or delivers "
        "webhooks."
    )


def _may_be_same_bucket(templates: Templates, first: s3.IBucket, second: s3.IBucket) -> bool:
    """Return whether two buckets in one account are the same, or could be because either name is looked up."""
    here = Stack.of(first)
    there = Stack.of(second)
    # Two stacks with one name can't be deployed to the same account and Region.
    if differ(here.account, there.account) or (here is not there and here.stack_name == there.stack_name):
        return False
    one = _identity(templates, first)
    other = _identity(templates, second)
    return one is None or other is None or one == other


def _identity(templates: Templates, bucket: s3.IBucket) -> object:
    """Return the bucket's resource if the app creates it, or else its name, or None if only a deployment knows."""
    if not is_imported(bucket):
        return templates.resource_of(bucket) or bucket
    for text in (bucket.bucket_name, bucket.bucket_arn):
        if created := templates.referenced(templates.value_of(bucket, text), BUCKET):
            return created
    is_looked_up = not set(tokens_in(bucket.bucket_name)) <= {Aws.ACCOUNT_ID, Aws.REGION, Aws.STACK_NAME}
    return None if is_looked_up else bucket
