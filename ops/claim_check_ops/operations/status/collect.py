"""Assembles the status report from the reads of each component, and adds the account's alarms."""

import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Any

from claim_check.errors import InvalidSetting
from claim_check.messages.delivery import queue_name
from claim_check.settings import ConsumerSettings, RelaySettings
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check.spec.tables import is_database_url
from claim_check.stub_types import CloudWatchClient
from claim_check_ops.discovery import components as deployed
from claim_check_ops.discovery.catalog import UNNAMED, Target, discover
from claim_check_ops.discovery.inventory import (
    DeployedFunction,
    Inventory,
    NoDeployment,
    settings_of,
    unreadable,
    why_unreadable,
)
from claim_check_ops.operations.alarm_topics import ALARM_SECTION, notifications, topic_faults
from claim_check_ops.operations.status import checks
from claim_check_ops.operations.status.components import Region, read_component
from claim_check_ops.operations.status.facts import Alarm, EventSourceMapping
from claim_check_ops.operations.status.leftovers import former_consumers, former_destinations, unread_queues
from claim_check_ops.operations.status.minute_cache import once_a_minute
from claim_check_ops.operations.status.model import Component, Finding, Status
from claim_check_ops.operations.status.parallel_reads import ParallelReads
from claim_check_ops.operations.status.postgres import locks, pending_migrations
from claim_check_ops.shell import aws
from claim_check_ops.shell.text import iso

type _Deployments = Sequence[deployed.Component[Any]]


def collect_status(
    target: Target = UNNAMED,
    *,
    stack: str | None = None,
    stuck_after: float = DEFAULT_STUCK_SECONDS,
    skipped_keys: Sequence[str] = (),
) -> Status:
    catalog = discover() if stack is None else discover({})
    inventory = catalog.inventory
    whole_account = stack is None and target.is_empty and not catalog.is_limited_by_shell()
    stacks = [] if stack is None else _with_nested(inventory, stack)
    if stacks:
        functions = [function for name in stacks for function in catalog.functions(name)]
        deployments, unread = deployed.components_among(functions), unreadable(functions)
        if not (deployments or unread):
            raise NoDeployment(f"Stack {stack} has no consumer, outbox, or other component. Fix: name another stack")
    else:
        deployments = catalog.all(target)
        unread = unreadable(inventory.functions) if whole_account else []
    cloudwatch = aws.client("cloudwatch")
    sqs = aws.client("sqs")

    with ParallelReads() as account_reads:
        account_id = account_reads.start("account", lambda: str(aws.client("sts").get_caller_identity()["Account"]))
        alarms = account_reads.start("alarms", read_alarms, cloudwatch)
        mappings = account_reads.start("event source mappings", _read_mappings, inventory)
    account = account_id.result() or "unknown"
    region = Region(
        sqs=sqs,
        cloudwatch=cloudwatch,
        mappings=mappings.result(),
        stuck_after=stuck_after,
        archive_of=partial(catalog.archive_bucket, target=target),
        is_one_function=target.function is not None,
        skipped_keys=skipped_keys,
    )

    with ParallelReads() as component_reads:
        started = _start_components(component_reads, deployments, region)
        if whole_account and not unread:  # an unread function's queues and rows would look like leftovers
            with suppress(InvalidSetting):  # reported by the component's own read
                started += _start_leftovers(component_reads, deployments, region)
    components = [component for read in started for component in read.result() or ()]
    components += map(_unread_function, unread)

    names = {resource.get("PhysicalResourceId") for name in stacks for resource in inventory.stack_resources(name)}
    components += _add_alarms(components, alarms.result() or (), lambda alarm: whole_account or alarm.name in names)
    with ParallelReads() as topic_reads:
        if alarms.result() is not None:  # otherwise, the same error would be reported twice
            in_scope = None if whole_account else names | {component.name for component in components}
            components += topic_reads.start("alarm topics", _silent_topics, in_scope).result() or ()
    if failed_reads := account_reads.failed + component_reads.failed + topic_reads.failed:
        components.append(Component(kind="account", name=account, findings=list(checks.unknown(failed_reads))))
    components.sort(key=attrgetter("rank"))
    return Status(account=account, region=sqs.meta.region_name, at=iso(time.time()), components=components)


def _with_nested(inventory: Inventory, stack: str) -> list[str]:
    return [stack, *(name for nested in inventory.nested_stacks(stack) for name in _with_nested(inventory, nested))]


def _unread_function(function: DeployedFunction) -> Component:
    finding = Finding(why_unreadable(function), severity="unknown")
    return Component(kind="function", name=str(function.name), function=function.name, findings=[finding])


def _start_components(
    reads: ParallelReads, deployments: _Deployments, region: Region
) -> list[Future[list[Component] | None]]:
    """Start the checks of the components and their databases. A future's result is None if its read failed."""
    started = [
        reads.start(f"{one.settings_class.__name__} of {one.function.deployed_name}", read_component, one, region)
        for one in deployments
    ]
    urls = [value for value in _variable_values(deployments) if value.startswith("postgres") and is_database_url(value)]
    started.append(reads.start("locks", locks, *urls))
    started.append(reads.start("migrations", pending_migrations, urls))
    return started


def _start_leftovers(
    reads: ParallelReads, deployments: _Deployments, region: Region
) -> list[Future[list[Component] | None]]:
    first_functions = [one.function for one in deployments]
    consumers = settings_of(ConsumerSettings, first_functions)
    relays = settings_of(RelaySettings, first_functions)
    used = {queue_name(value) for value in _variable_values(deployments)}
    started = [reads.start("queues of removed pipelines", unread_queues, region.sqs, region.cloudwatch, used)]
    for number, table in enumerate({consumer.inbox_table for consumer in consumers}, start=1):
        started.append(reads.start(f"former consumers of inbox {number}", former_consumers, table, consumers))
    for number, table in enumerate({relay.table for relay in relays}, start=1):
        started.append(reads.start(f"former destinations of outbox {number}", former_destinations, table, relays))
    return started


def _variable_values(deployments: _Deployments) -> set[str]:
    return {value for one in deployments for value in one.function.variables.values()}


def _add_alarms(
    components: Iterable[Component], alarms: Iterable[Alarm], is_in_scope: Callable[[Alarm], bool]
) -> list[Component]:
    """Add each alarm to its component's findings, and return new components for the other alarms in scope."""
    by_name = defaultdict[str, list[Alarm]](list)
    for alarm in alarms:
        by_name[alarm.component].append(alarm)
    for component in components:
        component.findings += checks.active_alarms(by_name.pop(component.name, []))
    return [
        Component(kind="alarm", name=name, findings=findings)
        for name, others in by_name.items()
        if (findings := list(checks.active_alarms(filter(is_in_scope, others))))
    ]


# --- The account ----------------------------------------------------------------------------------------------------


def read_alarms(cloudwatch: CloudWatchClient) -> list[Alarm]:
    """Return the constructs' alarms that are in the ALARM state, except those whose actions are disabled."""
    alarms = []
    for alarm in aws.listed(
        cloudwatch, "describe_alarms", "MetricAlarms", StateValue="ALARM", AlarmTypes=["MetricAlarm"]
    ):
        description = alarm.get("AlarmDescription", "")
        if alarm.get("ActionsEnabled") and ALARM_SECTION in description:
            component = description.partition(": ")[0]
            runbook = description.rpartition(" ")[2]
            alarms.append(Alarm(name=alarm["AlarmName"], component=component, runbook=runbook))
    return alarms


def _silent_topics(names: Collection[str | None] | None) -> list[Component]:
    """Check the topics of the alarms and components with these names, or of all alarms."""
    actions = once_a_minute("alarm actions", notifications)
    actions = [one for one in actions if names is None or one.alarm in names or one.component in names]
    return [
        Component(
            kind="topic",
            name=fault.example.topic_name,
            findings=[Finding(fault.text, fault.command(), severity="problem" if fault.is_certain else "note")],
        )
        for fault in topic_faults(actions)
    ]


def _read_mappings(inventory: Inventory) -> list[EventSourceMapping]:
    return [
        EventSourceMapping(
            uuid=mapping["UUID"],
            function=mapping["FunctionArn"].split(":")[6],
            source_arn=mapping.get("EventSourceArn", ""),
            state=mapping.get("State"),
            batching_seconds=mapping.get("MaximumBatchingWindowInSeconds", 0),
        )
        for mapping in inventory.event_source_mappings
    ]
