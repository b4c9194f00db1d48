"""Checks that alarms can trigger, and that someone hears of it."""

from collections.abc import Iterator
from itertools import chain

from claim_check.spec.limits import SQS_MAX_RETENTION_SECONDS
from claim_check_cdk.base.durations import format_seconds
from claim_check_cdk.base.templates import Resource, Template, Templates
from claim_check_cdk.monitoring.alarm_set import AlarmsWithoutTopic
from claim_check_cdk.monitoring.queue_alarms import AgeAlarm
from claim_check_cdk.rules.findings import Finding
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.queue_timing import at_most


@rule(AlarmsWithoutTopic)
def check_someone_is_notified(templates: Templates, recorded: AlarmsWithoutTopic) -> Iterator[Finding]:
    found = filter(None, map(templates.resource_of, recorded.alarms()))  # Lazy, because each lookup is slow.
    first = next(found, None)
    if first and not any(_is_routed(templates, alarm) for alarm in chain([first], found)):
        limit = f"no alarm in '{recorded.scope.node.path}' notifies anyone, so failed events could expire unseen"
        fix = (
            'pass alarm_topic=AlarmTopic(stack, "AlarmTopic", emails=[…]).topic to the construct, with a '
            "topic in the construct's Region. If you watch its alarms another way, acknowledge this error"
        )
        yield Finding("silent-alarms", first, "AlarmActions = []", limit, fix)


def _is_routed(templates: Templates, alarm: Resource) -> bool:
    """Return whether an alarm has an action, or a composite alarm or an EventBridge rule can act for it."""
    if alarm.raw("AlarmActions"):
        return True
    routers = str([one.properties for one in templates.of_type("AWS::CloudWatch::CompositeAlarm", "AWS::Events::Rule")])
    return any(text in routers for text in (alarm.reference(), alarm.reference("Arn"), "aws.cloudwatch", "Alarm State"))


@rule(AgeAlarm)
def check_age_alarm(templates: Templates, recorded: AgeAlarm) -> Iterator[Finding]:
    """Check that a message can get old enough to trigger its alarm. A parameter counts as its default value."""
    age_alarm = recorded.alarm
    threshold = recorded.threshold
    queue = templates.resource_of(recorded.queue)
    if queue is None or templates.resource_of(age_alarm) is None:
        return
    name = "MessageRetentionPeriod"
    kept = _default_of(queue.template, queue.raw(name)) or at_most(queue, name, SQS_MAX_RETENTION_SECONDS)
    if kept <= threshold:
        limit = f"must be more than {format_seconds(threshold)}, or messages expire before {age_alarm.node.id} triggers"
        fix = (
            "raise the retention. If it's a parameter, raise both its default and its deployed value. Unless the queue "
            "has on_poison='block', you can instead lower max_age to half of the retention"
        )
        value = f"{name} = {format_seconds(kept)}"
        yield Finding("message-retention", queue, value, limit, fix)


def _default_of(template: Template, placeholder: object) -> int | None:
    """Return a parameter's default value, or None if that isn't a number or this isn't a parameter."""
    for name, parameter in template.body.get("Parameters", {}).items():
        if str(parameter.get("Default")).isdecimal() and template.flatten({"Ref": name}) == placeholder:
            return int(parameter["Default"])
    return None if template.parent is None else _default_of(template.parent, placeholder)
