"""Checks EventBridge rules against their quotas, and against the policies of their targets."""

import json
from collections.abc import Iterator

from aws_cdk import Token

from claim_check.spec.limits import EVENTBRIDGE_MAX_WILDCARD_RULES, EVENTBRIDGE_PATTERN_CHARACTERS
from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.shared import top_level_stack
from claim_check_cdk.base.templates import Resource, Templates, parse_json
from claim_check_cdk.base.tokens import with_placeholders
from claim_check_cdk.routes.event_rule import EventRule
from claim_check_cdk.routes.object_rules import CYCLE, ObjectRules
from claim_check_cdk.rules.deployed_names import matches, sample_of
from claim_check_cdk.rules.findings import ConstructFinding, Finding
from claim_check_cdk.rules.pack import rule


@rule(EventRule)
def check_rule(templates: Templates, construct: EventRule) -> Iterator[Finding]:
    if event_rule := templates.resource_of(construct.rule):
        yield from _check_pattern(event_rule)


@rule(ObjectRules)
def check_object_rules(templates: Templates, route: ObjectRules) -> Iterator[Finding]:
    for event_rule in filter(None, map(templates.resource_of, route.rules)):
        yield from _check_pattern(event_rule)
        if len(route.rules) > 1:
            yield from _check_name(event_rule, route.name_pattern())


@rule(ObjectRules)
def check_no_nested_cycle(_: Templates, route: ObjectRules) -> Iterator[ConstructFinding]:
    """Report a dependency cycle through nested stacks, which the CDK doesn't notice."""
    for queue in route.queues[1:]:
        policy_names_rule = len(route.rules) == 1 and queue.node.try_find_child("Policy") is not None
        is_nested = not is_imported(queue) and top_level_stack(queue) is top_level_stack(route)
        if policy_names_rule and is_nested and queue.stack not in route.node.scopes:
            yield ConstructFinding(
                "nested-cycle", route, f"CloudFormation will reject these nested stacks, because {CYCLE}."
            )


@rule(ObjectRules)
def check_imported_queues(_: Templates, route: ObjectRules) -> Iterator[ConstructFinding]:
    for queue in filter(is_imported, route.queues) if len(route.rules) > 1 else ():
        yield ConstructFinding(
            "queue-policy:several-rules",
            route,
            f"These keys need {len(route.rules)} EventBridge rules, and '{queue.node.path}' is imported, so this "
            "app can't change its policy. Before you deploy, make sure that its aws:SourceArn condition matches "
            f"{with_placeholders(route.source_arn())}, or some files never arrive.",
        )


@rule(ObjectRules)
def note_ungrouped_tenants(_: Templates, route: ObjectRules) -> Iterator[ConstructFinding]:
    if tenants := with_placeholders(", ".join(sorted(route.ungrouped_tenants))):
        yield ConstructFinding(
            "fair-queues",
            route,
            f"fair_queues has no effect on the files of {tenants}, because they share an EventBridge rule, which "
            "can set only one message group. To keep a tenant's files from delaying the others, load them from a "
            "bucket of their own, or in another pipeline.",
        )


def _check_pattern(event_rule: Resource) -> Iterator[Finding]:
    size = len(sample_of(event_rule.template, _pattern_of(event_rule)))
    if size > EVENTBRIDGE_PATTERN_CHARACTERS:
        limit = f"EventBridge allows {EVENTBRIDGE_PATTERN_CHARACTERS} by default"
        fix = "select fewer prefixes or values, or have AWS raise the quota and acknowledge this finding"
        yield Finding("quota", event_rule, f"EventPattern has about {size} characters", limit, fix)
    if not _has_wildcard(event_rule):
        return
    with_wildcards = filter(_has_wildcard, event_rule.templates.of_type(event_rule.type))
    on_its_bus = [other for other in with_wildcards if _bus_of(other) == _bus_of(event_rule)]
    if len(on_its_bus) > EVENTBRIDGE_MAX_WILDCARD_RULES:
        limit = f"EventBridge allows {EVENTBRIDGE_MAX_WILDCARD_RULES}"
        fix = "a prefix with a suffix needs a wildcard, so leave out the suffix, or use another account or Region"
        yield Finding("quota", on_its_bus[-1], f"{len(on_its_bus)} rules with wildcards on its event bus", limit, fix)


def _check_name(event_rule: Resource, pattern: str) -> Iterator[Finding]:
    name = event_rule.raw("Name")
    if name is not None and not matches(name, pattern):
        limit = f"must match {pattern}, or its target rejects its events"
        fix = "set the name property of the CfnRule instead of overriding it"
        yield Finding("permissions", event_rule, f"Name = {name}", limit, fix)


def _pattern_of(event_rule: Resource) -> str:
    return json.dumps(parse_json(event_rule.raw("EventPattern")), separators=(",", ":"), ensure_ascii=False)


def _has_wildcard(event_rule: Resource) -> bool:
    return '{"wildcard":' in _pattern_of(event_rule)


def _bus_of(event_rule: Resource) -> tuple[str, str]:
    """Return a key that identifies a rule's event bus.

    A stack without an explicit account and Region is assumed not to share a bus with any other stack.
    """
    stack = event_rule.template.stack
    is_anywhere = Token.is_unresolved(stack.account) or Token.is_unresolved(stack.region)
    return stack.node.path if is_anywhere else stack.environment, str(event_rule.raw("EventBusName") or "default")
