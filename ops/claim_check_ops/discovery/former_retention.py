"""Estimates how soon a consumer's older inbox rows expire, in case the inbox's retention has since been raised.

Adding an archive or a topic to a pipeline raises the inbox's retention. Rows that already exist keep their shorter TTL,
and nothing records the change. So an old event can have no row even though it was processed. A missing row proves that
an event wasn't processed only if the event is too recent for even the shorter TTL to have passed.
"""

from typing import Final

from claim_check.aws.session import shared
from claim_check.errors import ReadRefused
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS, DEFAULT_PAYLOAD_DAYS
from claim_check_ops.shell.aws import get_queue

SHORTEST_PLAN_SECONDS: Final = 3 * DAY_SECONDS
"""The lower bound of a retention: the default ``before_send`` and ``triage``, plus one day for rounding up."""

DEFAULT_PLAN_SECONDS: Final = DEFAULT_PAYLOAD_DAYS * DAY_SECONDS


def former_retention(queued_seconds: float) -> float:
    """Return the retention that a pipeline's queues alone require, in seconds, capped at the default retention.

    ``queued_seconds`` is the retention of the queue plus the retention of its dead-letter queue.
    """
    two_passes = 2 * queued_seconds // DAY_SECONDS * DAY_SECONDS
    return min(SHORTEST_PLAN_SECONDS + two_passes, DEFAULT_PLAN_SECONDS)


def former_retention_of(settings: ConsumerSettings) -> float:
    urls = filter(None, (settings.queue_url, settings.dlq_url))
    try:
        former = former_retention(sum(get_queue(shared().sqs, url).retention_seconds for url in urls))
    except ReadRefused:  # this permission is optional
        former = DEFAULT_PLAN_SECONDS
    return min(former, settings.inbox_ttl_seconds)
