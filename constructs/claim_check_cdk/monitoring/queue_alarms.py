"""The alarms that pipelines and ingests share: on a queue, its dead-letter queue (DLQ), and the routes to it."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, cast

from aws_cdk import Stack, Token
from aws_cdk import aws_events as events
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from constructs import IConstruct

from claim_check.metrics import Metric
from claim_check.spec.limits import SQS_MAX_IN_FLIGHT
from claim_check_cdk.base.durations import HOUR, format_seconds
from claim_check_cdk.base.records import Record, record
from claim_check_cdk.base.tokens import differ
from claim_check_cdk.monitoring.alarm_set import (
    HOURLY_GAP,
    MESSAGES_VISIBLE,
    RETRY_GAP,
    AlarmSet,
    Metrics,
    Operand,
    Rule,
    queue_metrics,
)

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

_IN_FLIGHT: Final = SQS_MAX_IN_FLIGHT * 4 // 5

# SQS's own metrics are free, whereas a heartbeat from each worker would need writes and permissions.
_CONSUMER_STOPPED: Final = Rule(
    metric="IF(received + hidden > 0, 0, visible)",
    operands={**_MESSAGES, "received": Operand("NumberOfMessagesReceived")},
    datapoints=_STOPPED_MINUTES,
    periods=_STOPPED_MINUTES,
    what_to_do=f"Messages have been waiting for {_STOPPED_MINUTES} minutes, and none was received or in flight. Run "
    "'claim-check status'. Enable the event source mapping or start a worker, and check that its role can use the "
    "queue and the queue's key.",
)

_REDRIVE: Final = (
    "Run 'claim-check status', which shows their errors and the command that lists them. Fix the cause, and preview "
    "a redrive with 'claim-check dlq redrive'. Don't publish them again under a new ID, which can load rows twice."
)

# Only `visible`, which also shows the messages that SQS itself moves. Listing a DLQ hides its messages for a while, and
# SQS sometimes reports a hidden message for an empty queue.
_DEAD_LETTERS: Final = Rule(
    metric=MESSAGES_VISIBLE,
    statistic="Maximum",
    periods=RETRY_GAP,
    what_to_do=f"The dead-letter queue has messages. {_REDRIVE}",
)

# The condition holds if the DLQ already had messages, since the first ones trigger `DeadLetters`. Its size includes
# hidden messages, so that a listing neither looks like growth nor hides it. `sent` shows arrivals that a redrive has
# offset, but not the messages that SQS itself moves.
_NEW_DEAD_LETTERS: Final = Rule(
    metric="IF(visible + hidden > DIFF(visible + hidden), IF(DIFF(visible + hidden) > 0, 1, sent), 0)",
    operands={**_MESSAGES, "sent": Operand("NumberOfMessagesSent")},
    periods=HOURLY_GAP,
    what_to_do=f"More messages were dead-lettered, possibly for another reason than the earlier ones. {_REDRIVE}",
)

_LOST_EVENTS: Final = "LostEvents"
_LOST_BY_RULE: Final = Rule(
    metric="InvocationsFailedToBeSentToDlq",
    periods=HOURLY_GAP,
    what_to_do="Events are being lost: they reach neither the queue nor its queue of undelivered events. Check that "
    "the queues' KMS key is enabled, and that its policy and theirs allow SNS or EventBridge. Then recover a "
    "pipeline's files with 'claim-check catch-up', or an ingest's with 'claim-check ingest reconcile'. Senders must "
    "republish other events with the same IDs.",
)
_LOST_BY_TOPIC: Final = replace(_LOST_BY_RULE, metric="NumberOfNotificationsFailedToRedriveToDlq")


@dataclass(frozen=True)
class AgeAlarm(Record):
    """An alarm that triggers when a queue's oldest message is ``threshold`` seconds old."""

    alarm: IConstruct
    queue: sqs.IQueue
    threshold: int


def watch_queue(
    alarms: AlarmSet, scope: IConstruct, queue: sqs.IQueue | None, age: int, blocking_retention: int | None
) -> None:
    """Add the alarms on messages that wait: because they're late, their consumer has stopped, or they're blocked.

    ``age`` is the threshold for the age that the consumer reports. SQS's own metric is the fallback for when the
    consumer reports nothing, so its threshold is higher. With ``on_poison="block"``, it's half of the retention.
    """
    # An operand that never has a value might disable the alarm, and a queue's metrics exist only in its own account.
    has_metrics = queue is not None and not differ(queue.env.account, Stack.of(scope).account)
    of_queue = queue_metrics(queue) if queue is not None and has_metrics else None
    oldest = int(1.5 * age) if blocking_retention is None else blocking_retention // 2
    limits = {"age": age}
    if of_queue is not None:
        limits |= {"oldest": oldest, "hidden": _IN_FLIGHT}
    late = _any_reached(
        limits,
        of_queue,
        f"Messages are processed late (older than {format_seconds(age)}), or the queue is close to SQS's limit of "
        "messages in flight. Run 'claim-check status'. Fix any failures first, and stop any redrive. Otherwise, raise "
        "max_concurrency, or raise max_age if the wait is intended.",
    )
    alarms.add({"WorkAge": replace(late, datapoints=3, periods=3 * RETRY_GAP)})
    if blocking_retention is not None:
        alarms.add(_blocked_groups(blocking_retention, of_queue))
    if queue is not None:
        alarms.add({"ConsumerStopped": _CONSUMER_STOPPED}, queue_metrics(queue))
        alarm = alarms.alarms["WorkAge" if blocking_retention is None else "HalfOfRetention"]
        record(alarm, AgeAlarm(alarm, queue, oldest))


def _any_reached(limits: Mapping[str, int], of_queue: Metrics | None, what_to_do: str) -> Rule:
    """Return an alarm rule that breaches when any of the consumer's or the queue's metrics reaches its limit."""
    known = {
        "age": Operand(Metric.MESSAGE_AGE, "Maximum"),
        "oldest": Operand("ApproximateAgeOfOldestMessage", "Maximum", of_queue),
        "hidden": replace(_MESSAGES["hidden"], source=of_queue),
    }
    expression = " + ".join(f"({name} >= {limit})" for name, limit in limits.items())
    return Rule(metric=expression, operands={name: known[name] for name in limits}, what_to_do=what_to_do)


def _blocked_groups(retention: int, of_queue: Metrics | None) -> dict[str, Rule]:
    """Return the alarm rules for blocked message groups in a FIFO queue that has no DLQ."""
    expiring = _any_reached(
        dict.fromkeys(["age"] if of_queue is None else ["age", "oldest"], retention // 2),
        of_queue,
        f"The oldest message has reached half of the queue's retention of {format_seconds(retention)}. There is no "
        "dead-letter queue: a message that expires is lost, and its group continues without it. Run 'claim-check "
        "status' and fix the cause, or lengthen the retention of the queue now, which also applies to its messages.",
    )
    return {
        "GroupBlocked": Rule(
            metric=Metric.GROUP_BLOCKED,
            periods=_RETRY_WINDOW,
            what_to_do="A message that keeps failing blocks its message group; other groups continue. Find it with "
            "'claim-check status', and fix the cause before the queue's retention ends and deletes messages. The "
            "group then continues in order within 15 minutes.",
        ),
        "HalfOfRetention": replace(expiring, periods=_RETRY_WINDOW),
    }


def watch_dead_letters(alarms: AlarmSet, dead_letter_queue: sqs.IQueue, retention: int) -> None:
    """Add the alarm on a DLQ's first messages, and those on later and expiring ones, which the first would hide."""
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
    rules = {"DeadLetters": _DEAD_LETTERS, "NewDeadLetters": _NEW_DEAD_LETTERS, "DeadLettersExpiring": expiring}
    alarms.add(rules, queue_metrics(dead_letter_queue))


def watch_route(
    alarms: AlarmSet, route: IConstruct, source: sns.ITopic | events.IEventBus | None = None, *, prefix: str = ""
) -> None:
    """Add an alarm on lost events for an SNS topic, or for each EventBridge rule under the construct ``route``.

    An event is lost if delivery fails both to the queue and to the queue for undelivered events. The two use the same
    KMS key, so an unusable key blocks both. Only the metrics of the topic or rule then show the loss.

    Each source has its own alarm, because its metric has no value until an event is lost, and so can't be added to
    another.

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
