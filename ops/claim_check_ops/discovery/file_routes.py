"""Checks that files dropped in a ``load_from`` location reach the consumer's queue through an EventBridge rule.

Rules are looked up by their target, so it doesn't matter how many rules there are or which release deployed them.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.settings import DropLocation, KeyFilter
from claim_check_ops.shell import aws
from claim_check_ops.shell.suggestions import suggest_aws

_NAMED_TENANTS: Final = 3


@dataclass(frozen=True, slots=True)
class RouteFault:
    """Why S3's notifications don't reach a queue or, unless it ``is_certain``, why that couldn't be checked."""

    text: str
    command: str | None = None
    is_certain: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class _Rule:
    name: str
    is_enabled: bool
    detail: Mapping[str, Any]

    def selects(self, location: DropLocation) -> bool:
        """Return whether this rule can match a file in the location. Unrecognized conditions are assumed to match."""
        buckets = self.detail.get("bucket", {}).get("name", [location.bucket])
        if all(isinstance(name, str) and name != location.bucket for name in buckets):
            return False
        conditions = self.detail.get("object", {}).get("key", [{}])
        return any(_overlaps(_keys_of(condition), location) for condition in conditions)


def route_faults(queue_arn: str, locations: Sequence[DropLocation]) -> list[RouteFault]:
    """Return what stops these locations' files from reaching a queue. A failed request is an uncertain fault."""
    faults = []
    rules = None
    try:
        rules = _rules_to(queue_arn)
    except (ClientError, BotoCoreError) as error:
        what = "the EventBridge rules for dropped files"
        faults.append(_not_checked(what, error, needs="events:ListRuleNamesByTarget and events:DescribeRule"))
    for bucket in dict.fromkeys(location.bucket for location in locations):
        of_bucket = [location for location in locations if location.bucket == bucket]
        faults += _faults_of_bucket(bucket, of_bucket, rules, queue_arn)
    return faults


def _faults_of_bucket(
    bucket: str, locations: Sequence[DropLocation], rules: Sequence[_Rule] | None, queue_arn: str
) -> Iterator[RouteFault]:
    notifications = None
    try:
        notifications = aws.client("s3").get_bucket_notification_configuration(Bucket=bucket)
    except (ClientError, BotoCoreError) as error:
        yield _not_checked(f"the notifications of s3://{bucket}", error, needs="s3:GetBucketNotification")
    if notifications is not None:
        has_rule = any(rule.selects(location) for rule in rules or () for location in locations)
        if _may_bypass_rules(notifications, queue_arn, has_rule=has_rule):
            return
        if "EventBridgeConfiguration" not in notifications:
            yield RouteFault(
                f"{_files(locations)} don't arrive: the bucket sends no events to EventBridge. "
                "Fix: turn that on in the bucket's properties"
            )
    if rules is None:
        return
    unserved = [one for one in locations if not any(rule.is_enabled and rule.selects(one) for rule in rules)]
    for rule in rules:
        if selected := list(filter(rule.selects, unserved)):
            command = suggest_aws("aws events enable-rule --name {}", rule.name)
            yield RouteFault(f"{_files(selected)} don't arrive: their EventBridge rule is disabled", command)
    if without_rule := [one for one in unserved if not any(rule.selects(one) for rule in rules)]:
        yield RouteFault(
            f"no EventBridge rule sends {_files(without_rule)} to the queue. Fix: restore the rule and its target",
            is_certain=notifications is not None,
        )


def _may_bypass_rules(notifications: Mapping[str, Any], queue_arn: str, *, has_rule: bool) -> bool:
    """Return whether the bucket may notify the queue directly or through SNS, as a hand-built setup can."""
    if any(entry["QueueArn"] == queue_arn for entry in notifications.get("QueueConfigurations", ())):
        return True
    return not has_rule and bool(notifications.get("TopicConfigurations"))


def _rules_to(queue_arn: str) -> list[_Rule]:
    """Return the EventBridge rules that send S3 events to a queue. S3 only publishes to the default bus."""
    events = aws.client("events")
    rules = []
    for name in aws.listed(events, "list_rule_names_by_target", "RuleNames", TargetArn=queue_arn):
        rule = events.describe_rule(Name=name)
        pattern = json.loads(rule.get("EventPattern") or "{}")
        detail = pattern.get("detail", {})
        if "aws.s3" in pattern.get("source", ()) or ("source" not in pattern and "name" in detail.get("bucket", ())):
            rules.append(_Rule(name=name, is_enabled=rule["State"] != "DISABLED", detail=detail))
    return rules


def _keys_of(condition: object) -> KeyFilter:
    match condition:
        case {"prefix": str(prefix)}:
            return KeyFilter(prefix, "")
        case {"suffix": str(suffix)}:
            return KeyFilter("", suffix)
        case {"wildcard": str(wildcard)}:
            parts = wildcard.replace("\\\\", "\\").split("*")
            return KeyFilter(parts[0], parts[-1])
    return KeyFilter()


def _overlaps(keys: KeyFilter, location: DropLocation) -> bool:
    """Return whether a key could match both. It's enough to test the one with the longer prefix and longer suffix."""
    key = max(keys.prefix, location.prefix, key=len) + max(keys.suffix, location.suffix, key=len)
    return keys.matches(key) and location.contains(location.bucket, key)


def _files(locations: Sequence[DropLocation]) -> str:
    tenants = list(dict.fromkeys(location.tenant_id for location in locations))
    names = ", ".join(tenants[:_NAMED_TENANTS])
    if len(tenants) > _NAMED_TENANTS:
        names += f", and {len(tenants) - _NAMED_TENANTS} more"
    return f"files of {names} in s3://{locations[0].bucket}"


def _not_checked(what: str, error: ClientError | BotoCoreError, *, needs: str) -> RouteFault:
    fix = f". Fix: allow {needs}" if code_of(error).startswith("AccessDenied") else ""
    return RouteFault(f"{what} could not be checked: {code_of(error)}{fix}", is_certain=False)
