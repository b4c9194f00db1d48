"""Alarm rules for a consumer's queue and dead-letter queue (DLQ), shared by pipelines and ingests."""

from __future__ import annotations

from functools import partial
from typing import Final

from aws_cdk import aws_sqs as sqs

from claim_check.metrics import Metric
from claim_check.spec.limits import SQS_MAX_IN_FLIGHT
from claim_check_cdk.base.durations import HOUR, format_seconds
from claim_check_cdk.monitoring.alarm_set import (
    HOURLY_GAP,
    MESSAGES_VISIBLE,
    AlarmSet,
    Metrics,
    Operand,
    Rule,
    queue_metrics,
)
from claim_check_cdk.rules.findings import check_final_template
from claim_check_cdk.rules.queues import check_age_alarm

_RETRY_WINDOW: Final = 30
"""The evaluation window for failing messages, in minutes. They're retried at least every 15 minutes (`Backoff.cap`)."""

_STOPPED_MINUTES: Final = 25
"""How long messages may wait with no consumer activity before ``ConsumerStopped`` triggers.

An idle queue can report its first message 15 minutes late, and a worker then needs time to scale up from zero.
"""

_MESSAGES: Final = {
    "visible": Operand(MESSAGES_VISIBLE, "Maximum"),
    "hidden": Operand("ApproximateNumberOfMessagesNotVisible", "Maximum"),
}

_QUEUE: Final = {
    "InFlight": Rule(
        metric="ApproximateNumberOfMessagesNotVisible",
        statistic="Maximum",
        threshold=0.8 * SQS_MAX_IN_FLIGHT,
        datapoints=3,
        periods=5,
        what_to_do=f"The queue is close to SQS's limit of {SQS_MAX_IN_FLIGHT:,} messages in flight, beyond which no "
        "messages can be received. Look for handlers that hang or fail slowly, lower the maximum concurrency, and do "
        "not start another redrive.",
    ),
    "ConsumerStopped": Rule(
        metric="IF(received + hidden > 0, 0, visible)",
        operands={**_MESSAGES, "received": Operand("NumberOfMessagesReceived")},
        datapoints=_STOPPED_MINUTES,
        periods=_STOPPED_MINUTES,
        what_to_do=f"Messages have been waiting for {_STOPPED_MINUTES} minutes, and none was received or in flight. "
        "Check that the event source mapping is enabled or a worker is running, and that its role can use the queue "
        "and the queue's key.",
    ),
}


def queue_rules(age: int, blocking_retention: int | None, *, age_alarm: str) -> dict[str, Rule]:
    """Return the alarm rules for a queue's SQS metrics.

    The consumer has its own alarm for messages that are processed late. ``age_alarm`` is that alarm's ID, and ``age``
    is its threshold in seconds. The returned rules include a fallback for that alarm.
    """
    return {**_QUEUE, **_unread_queue(age, blocking_retention, age_alarm)}


def warn_of_late_age_alarm(alarms: AlarmSet, queue: sqs.IQueue) -> None:
    """Warn at synthesis if the queue's messages expire before they can trigger ``QueueAge``."""
    if alarm := alarms.alarms.get("QueueAge"):
        check_final_template(alarm, partial(check_age_alarm, queue, alarm))


def watch_dead_letters(alarms: AlarmSet, dead_letter_queue: sqs.IQueue, retention: int) -> None:
    """Add alarms for newly dead-lettered messages, and for messages that will soon expire from the DLQ.

    Without these alarms, both cases would go unnoticed while the main DLQ alarm is already in ALARM.
    """
    alarms.add(_growing(alarms.metrics), queue_metrics(dead_letter_queue))
    alarms.add(_expiring(retention), queue_metrics(dead_letter_queue))


def _growing(consumer: Metrics) -> dict[str, Rule]:
    """Return the alarm rule for new dead letters.

    No metric counts the messages that SQS itself moves, so the alarm also watches the DLQ's size. That includes hidden
    messages, because listing a DLQ hides them for a moment.
    """
    return {
        "NewDeadLetters": Rule(
            metric="sent + IF(DIFF(visible + hidden) > 0, 1, 0)",
            operands={"sent": Operand(Metric.DEAD_LETTERED, source=consumer), **_MESSAGES},
            periods=HOURLY_GAP,
            what_to_do="Messages were dead-lettered in the last hour. List them by reason with 'claim-check dlq list', "
            "fix the cause, then redrive a few and watch.",
        )
    }


def _expiring(retention: int) -> dict[str, Rule]:
    """Return the alarm rule for a DLQ that has held messages for half of its retention period.

    SQS's age metric can't be used, because it skips messages that have been received three times, and listing a DLQ
    receives its messages. Instead, the alarm checks that the DLQ had messages in every hour.

    SQS retention is at most 14 days, so the alarm looks back at most seven days. That just fits CloudWatch's longest
    evaluation window.

    Alarming halfway leaves an operator time to act. With the defaults, a message expires 14 days after it was sent, and
    spends up to four of those days in the source queue. The alarm fires after seven more days, so at least three days
    remain.
    """
    hours = max(1, retention // 2 // HOUR)
    return {
        "DeadLettersExpiring": Rule(
            metric="visible + hidden",
            operands=_MESSAGES,
            datapoints=hours,
            periods=hours,
            period_seconds=HOUR,
            what_to_do=f"The dead-letter queue has had messages for {format_seconds(hours * HOUR)}, and SQS deletes "
            "them when its retention ends. See their deadlines with 'claim-check dlq list', and redrive, export, or "
            "delete them.",
        )
    }


def blocked_groups(retention: int) -> dict[str, Rule]:
    """Return the alarm rules for blocked message groups in a FIFO queue that has no DLQ."""
    return {
        "GroupBlocked": Rule(
            metric=Metric.GROUP_BLOCKED,
            periods=_RETRY_WINDOW,
            what_to_do="A message that keeps failing blocks its message group; other groups continue. Find it in the "
            "log (errorCode, messageId) or among the open inbox rows, and fix the cause before the queue's retention "
            "ends and deletes messages. The group then continues in order within 15 minutes.",
        ),
        "HalfOfRetention": Rule(
            metric=Metric.MESSAGE_AGE,
            statistic="Maximum",
            threshold=retention // 2,
            periods=_RETRY_WINDOW,
            what_to_do=f"{_half_of(retention)} Fix the cause that the alarm GroupBlocked reports, or lengthen the "
            "retention of the queue now, which also applies to the messages in it.",
        ),
    }


def _unread_queue(age: int, blocking_retention: int | None, age_alarm: str) -> dict[str, Rule]:
    """Return the alarm rule for SQS's own age metric, which catches a queue that no consumer reads.

    This alarm is a fallback for when the consumer emits no metrics, so its threshold is higher than ``age``. For a FIFO
    queue with ``on_poison="block"``, the threshold is half of the retention.
    """
    if blocking_retention is None:
        threshold = int(1.5 * age)
        what_to_do = (
            f"The oldest message in the queue is old. If {age_alarm} is in ALARM too, messages are only processed "
            "late. If not, no consumer reads the queue: check whether the event source mapping is enabled, and the "
            "function; or whether a worker is running."
        )
    else:
        threshold = blocking_retention // 2
        what_to_do = (
            f"{_half_of(blocking_retention)} If the consumer emits no metrics, it does not read the queue: check the "
            "event source mapping and the function, or the worker, and lengthen the retention of the queue meanwhile."
        )
    return {
        "QueueAge": Rule(
            metric="ApproximateAgeOfOldestMessage",
            statistic="Maximum",
            threshold=threshold,
            datapoints=3,
            periods=5,
            what_to_do=what_to_do,
        )
    }


def _half_of(retention: int) -> str:
    return (
        f"The oldest message has reached half of the queue's retention of {format_seconds(retention)}. There is no "
        "dead-letter queue: a message that expires is lost, and its group continues without it."
    )
