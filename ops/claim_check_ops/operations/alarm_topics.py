"""Finds the alarm topics that reach nobody, for ``status`` and ``verify``.

SNS deletes a subscription that isn't confirmed within 48 hours. CloudFormation doesn't notice, so deploying again
doesn't restore it. The topics are taken from the deployed alarms' actions, which also finds imported ones.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check_ops.shell import aws
from claim_check_ops.shell.suggestions import is_emulator, suggest_aws

ALARM_SECTION: Final = "#alarm-"
"""The marker that identifies the constructs' alarms, whose descriptions end with a link to a runbook section."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Notification:
    """An alarm's action that publishes to a topic. ``position`` is its index among the alarm's actions."""

    alarm: str
    component: str
    topic: str
    position: int

    @property
    def topic_name(self) -> str:
        return self.topic.rpartition(":")[2]


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicFault:
    """Why a topic's alarms reach nobody, or, unless it ``is_certain``, why that's unknown."""

    example: Notification
    text: str
    is_certain: bool = True
    can_subscribe: bool = False

    def command(self, *, names_account: bool = True) -> str | None:
        """Return the command that subscribes an address. To leave out the account ID, it can look up the topic."""
        if not self.can_subscribe:
            return None
        if names_account:
            return suggest_aws(
                "aws sns subscribe --protocol email --notification-endpoint ADDRESS --topic-arn {}", self.example.topic
            )
        return suggest_aws(
            "aws sns subscribe --protocol email --notification-endpoint ADDRESS --topic-arn "
            '"$(aws cloudwatch describe-alarms --alarm-names {} --query {} --output text)"',
            self.example.alarm,
            f"MetricAlarms[0].AlarmActions[{self.example.position}]",
        )


def notifications() -> list[Notification]:
    """Return the enabled SNS actions of the constructs' alarms. The emulator has none, because it sends no email."""
    if is_emulator():
        return []
    alarms = aws.listed(
        aws.client("cloudwatch"),
        "describe_alarms",
        "MetricAlarms",
        AlarmTypes=["MetricAlarm"],
        PaginationConfig={"PageSize": 100},
    )
    return [
        Notification(alarm=alarm["AlarmName"], component=description.partition(": ")[0], topic=arn, position=position)
        for alarm in alarms
        if alarm.get("ActionsEnabled") and ALARM_SECTION in (description := alarm.get("AlarmDescription", ""))
        for position, arn in enumerate(alarm.get("AlarmActions", ()))
        if arn.split(":")[2:3] == ["sns"]
    ]


def topic_faults(actions: Iterable[Notification]) -> list[TopicFault]:
    by_topic = {action.topic: action for action in actions}
    return list(filter(None, map(_fault_of, by_topic.values())))


def _fault_of(action: Notification) -> TopicFault | None:
    try:
        entries = aws.listed(aws.client("sns"), "list_subscriptions_by_topic", "Subscriptions", TopicArn=action.topic)
    except (ClientError, BotoCoreError) as error:
        if code_of(error) == "NotFound":
            text = "alarms reach nobody, because their topic doesn't exist. Fix: deploy with another alarm_topic"
            return TopicFault(example=action, text=text)
        text = f"the alarm topic's subscribers could not be read (sns:ListSubscriptionsByTopic): {code_of(error)}"
        return TopicFault(example=action, text=text, is_certain=False)
    if any(map(_is_confirmed, entries)):
        return None
    fix = "subscribe your address, and confirm the email that SNS sends within 48 hours"
    if any(entry["SubscriptionArn"] == "PendingConfirmation" for entry in entries):
        fix = "confirm the pending subscription before SNS deletes it. If you have no email from SNS, subscribe again"
    text = f"alarms reach nobody, because their topic has no confirmed subscriber. Fix: {fix}"
    return TopicFault(example=action, text=text, can_subscribe=True)


def _is_confirmed(subscription: Mapping[str, Any]) -> bool:
    """In place of an ARN, SNS lists ``PendingConfirmation``, or ``Deleted`` after someone has unsubscribed."""
    return bool(subscription["SubscriptionArn"].startswith("arn:"))
