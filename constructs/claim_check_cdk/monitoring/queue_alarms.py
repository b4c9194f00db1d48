"""The alarms that pipelines and ingests share: on a queue, its dead-letter queue (DLQ), and the routes to it."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final, cast

from aws_cdk import Stack, Token
from aws_cdk import aws_events as events
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check.metrics import Metric
from claim_check.spec.limits import SQS_MAX_IN_FLIGHT
from claim_check_cdk.base.durations import HOUR, format_seconds
from claim_check_cdk.base.tokens import differ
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

_LOST_EVENTS: Final = "LostEvents"
_LOST_BY_RULE: Final = Rule(
    metric="InvocationsFailedToBeSentToDlq",
    periods=HOURLY_GAP,
    what_to_do="Events are being lost: they reach neither the queue nor its queue of undelivered events. Check that "
    "the queues' KMS key is enabled, and that its policy and theirs allow SNS or EventBridge. Then follow the runbook "
    "to recover the events.",
)
_LOST_BY_TOPIC: Final = replace(_LOST_BY_RULE, metric="NumberOfNotificationsFailedToRedriveToDlq")


def watch_queue(alarms: AlarmSet, queue: sqs.IQueue, age: int, blocking_retention: int | None, age_alarm: str) -> None:
    """Add the alarms on a queue's SQS metrics.

    ``age_alarm`` is the ID of the consumer's own alarm for late messages, and ``age`` is its threshold. ``QueueAge`` is
    the fallback for when the consumer emits no metrics, so its threshold is higher. For a FIFO queue with
    ``on_poison="block"``, it's half of the retention.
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
    too_old = Rule(
        metric="ApproximateAgeOfOldestMessage",
        statistic="Maximum",
        threshold=threshold,
        datapoints=3,
        periods=5,
        what_to_do=what_to_do,
    )
    alarms.add({**_QUEUE, "QueueAge": too_old}, queue_metrics(queue))
    alarm = alarms.alarms["QueueAge"]
    check_final_template(alarm, partial(check_age_alarm, queue, alarm))


def watch_dead_letters(alarms: AlarmSet, dead_letter_queue: sqs.IQueue, retention: int) -> None:
    """Add alarms for new dead letters and for expiring ones, which go unnoticed while the main DLQ alarm is on."""
    # No metric counts the messages that SQS itself moves, so also watch the DLQ's size. That includes hidden messages,
    # because listing a DLQ hides them for a moment.
    growing = Rule(
        metric="sent + IF(DIFF(visible + hidden) > 0, 1, 0)",
        operands={"sent": Operand(Metric.DEAD_LETTERED, source=alarms.metrics), **_MESSAGES},
        periods=HOURLY_GAP,
        what_to_do="Messages were dead-lettered in the last hour. List them by reason with 'claim-check dlq list', "
        "fix the cause, then redrive a few and watch.",
    )
    # SQS's age metric skips messages that have been received three times, and listing a DLQ receives them. So check
    # that the DLQ had messages in every hour for half of its retention. That's at most seven days, which just fits
    # CloudWatch's longest window. By default, a message spends up to four of its 14 days in the source queue, so an
    # operator has at least three days to act.
    hours = max(1, retention // 2 // HOUR)
    expiring = Rule(
        metric="visible + hidden",
        operands=_MESSAGES,
        datapoints=hours,
        periods=hours,
        period_seconds=HOUR,
        what_to_do=f"The dead-letter queue has had messages for {format_seconds(hours * HOUR)}, and SQS deletes them "
        "when its retention ends. See their deadlines with 'claim-check dlq list', and redrive, export, or delete "
        "them.",
    )
    alarms.add({"NewDeadLetters": growing, "DeadLettersExpiring": expiring}, queue_metrics(dead_letter_queue))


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


def _half_of(retention: int) -> str:
    return (
        f"The oldest message has reached half of the queue's retention of {format_seconds(retention)}. There is no "
        "dead-letter queue: a message that expires is lost, and its group continues without it."
    )


def watch_route(
    alarms: AlarmSet, route: IConstruct, source: sns.ITopic | events.IEventBus | None = None, *, prefix: str = ""
) -> None:
    """Add an alarm on lost events for an SNS topic, or for each EventBridge rule under the construct ``route``.

    An event is lost if delivery fails both to the queue and to the queue for undelivered events. The two use the same
    KMS key, so an unusable key blocks both. Only the metrics of the topic or rule then show the loss.

    Rules that already have the alarm are skipped. ``source`` is the topic or event bus that sends the events, and
    defaults to the default event bus. A source in another account gets no alarm, because its metrics are in that
    account.
    """
    if source is not None and differ(source.env.account, Stack.of(route).account):
        return
    if hasattr(source, "topic_arn"):
        topic = Metrics("AWS/SNS", {"TopicName": cast("sns.ITopic", source).topic_name})
        alarms.add({_LOST_EVENTS: _LOST_BY_TOPIC}, topic, prefix=prefix)
        return
    bus_name = getattr(source, "event_bus_name", "default")
    rules = [child for child in route.node.find_all() if isinstance(child, events.CfnRule)]
    for rule in rules:
        rule_prefix = prefix if rule is rules[0] else f"{prefix}{rule.node.id}"
        if f"{rule_prefix}{_LOST_EVENTS}" not in alarms.alarms:
            alarms.add({_LOST_EVENTS: _LOST_BY_RULE}, _rule_metrics(rule, bus_name), prefix=rule_prefix)


def _rule_metrics(rule: events.CfnRule, bus_name: str) -> Metrics:
    dimensions = {"RuleName": Token.as_string(rule.get_att("RuleName"))}  # On a custom bus, Ref is "bus|rule".
    if bus_name != "default":
        dimensions["EventBusName"] = bus_name
    return Metrics("AWS/Events", dimensions)
