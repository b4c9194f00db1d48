"""Chooses the tests for a stack's components, runs them, and cleans up."""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from claim_check.aws.session import shared
from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery.catalog import discover
from claim_check_ops.discovery.components import Consumer, Ingest, Outbox
from claim_check_ops.discovery.file_routes import RouteFault, route_faults
from claim_check_ops.discovery.inventory import DeploymentNotFound, unreadable, why_unreadable
from claim_check_ops.operations.alarm_topics import notifications, topic_faults
from claim_check_ops.operations.verify.checks import Check, NotTested, Test, error_text, noting, run, without_accounts
from claim_check_ops.operations.verify.consumers import ConsumerTest
from claim_check_ops.operations.verify.ingests import IngestTest
from claim_check_ops.operations.verify.routes import OutboxTest, Routes, TopicTest
from claim_check_ops.operations.verify.subscriptions import subscriptions_in
from claim_check_ops.shell.aws import AWS_ERRORS, get_queue
from claim_check_ops.shell.suggestions import suggest

_ALARM: Final = "AWS::CloudWatch::Alarm"


@dataclass(slots=True)
class Plan:
    """The checks for a stack, and why any parts can't be tested. After `run`, ``left`` is what wasn't deleted."""

    tests: list[Test] = field(default_factory=list)
    checks: list[Check] = field(default_factory=list)
    not_tested: list[str] = field(default_factory=list)
    fixes: list[str] = field(default_factory=list)
    left: list[str] = field(default_factory=list)
    was_interrupted: bool = False

    @property
    def succeeded(self) -> bool:
        return bool(self.checks) and all(check.holds for check in self.checks)

    def run(self, *, timeout: float) -> None:
        """Run the checks, and then clean up, even after Ctrl-C."""
        try:
            run(self.checks, timeout=timeout)
        except KeyboardInterrupt:
            self.was_interrupted = True
        for test in self.tests:
            with noting(self.left, f"{test.name}: leftover test data"):
                test.clean_up(self.left)

    def add(self, test: Test) -> None:
        self.tests.append(test)
        self.checks.extend(test.checks())

    def add_if_possible(self, name: str, create: Callable[[], Test]) -> None:
        """Add a test, or record why it can't run. If AWS can't be read, add a failing check instead."""
        try:
            self.add(create())
        except NotTested as reason:
            self.not_tested.append(f"{name}: {reason}")
        except AWS_ERRORS as error:
            self.checks.append(Check(name, "nothing", "completed", iter([error_text(error)])))

    def add_file_route(self, settings: ConsumerSettings) -> None:
        """Inspect the route from a ``load_from`` bucket to its queue. The user's handler would load a test file."""
        faults = _read_faults(settings)
        for fault in faults:
            if fault.is_certain:
                self.checks.append(
                    Check(settings.consumer, "route of dropped files", "enabled", iter([_with_fix(fault)]))
                )
        self.not_tested += [without_accounts(f"{settings.consumer}: {text}") for text in _not_tested(settings, faults)]

    def add_alarm_topics(self, alarms: Collection[str]) -> None:
        """Add a failing check for each topic through which these alarms would reach nobody."""
        try:
            faults = topic_faults(one for one in notifications() if one.alarm in alarms) if alarms else []
        except AWS_ERRORS as error:
            self.not_tested.append(f"whether alarms reach anyone: {error_text(error)}")
            return
        for fault in faults:
            name = without_accounts(f"topic {fault.example.topic_name}")
            if not fault.is_certain:
                self.not_tested.append(f"{name}: {fault.text}")
                continue
            self.checks.append(Check(name, "nothing", "a confirmed subscriber", iter(["none"])))
            command = fault.command(names_account=False)
            self.fixes.append(f"{name}: {fault.text}" + (f": `{command}`" if command else ""))


def plan_for(stack: str, *, other_subscribers: bool) -> Plan:
    """Prepare the tests for a stack, without sending anything."""
    catalog = discover()
    functions = catalog.functions(stack)
    routes = Routes(other_subscribers=other_subscribers)
    plan = Plan()
    for function in unreadable(functions):
        plan.checks.append(Check(str(function.name), "nothing", "completed", iter([why_unreadable(function)])))
    consumers, ingests = Consumer.among(functions), Ingest.among(functions)
    for consumer in consumers:
        plan.add(ConsumerTest(consumer))
        if consumer.settings.load_from:
            plan.add_file_route(consumer.settings)
    for ingest in ingests:
        plan.add_if_possible(f"ingest {ingest.settings.name}", partial(IngestTest, ingest, ingests, consumers))
    for outbox in Outbox.among(functions):
        for destination in outbox.settings.destinations:
            name = f"destination {destination} of outbox {outbox.settings.name}"
            plan.add_if_possible(name, partial(OutboxTest, outbox.settings, destination, routes))
    for subscription in subscriptions_in(stack):
        plan.add_if_possible(subscription.logical_id, partial(TopicTest, subscription, routes))
    nested = catalog.inventory.nested_stacks(stack)
    if not plan.checks and not plan.not_tested:
        fix = f"name one of its nested stacks: {', '.join(nested)}" if nested else "name another stack"
        raise DeploymentNotFound(f"Stack {stack} has no consumer, outbox or ingest. Fix: {fix}")
    plan.not_tested += [f"nested stack {name}. Fix: run this command for that stack too" for name in nested]
    resources = catalog.inventory.stack_resources(stack)
    plan.add_alarm_topics({one.get("PhysicalResourceId", "") for one in resources if one["ResourceType"] == _ALARM})
    return plan


def _read_faults(settings: ConsumerSettings) -> list[RouteFault]:
    try:
        queue = get_queue(shared().sqs, settings.queue_url)
    except AWS_ERRORS as error:
        return [RouteFault(f"the route of dropped files could not be checked: {error_text(error)}", is_certain=False)]
    return route_faults(queue.arn, settings.load_from)


def _with_fix(fault: RouteFault) -> str:
    return without_accounts(f"{fault.text}. Fix: {fault.command}" if fault.command else fault.text)


def _not_tested(settings: ConsumerSettings, faults: Sequence[RouteFault]) -> Iterator[str]:
    buckets = ", ".join(dict.fromkeys(f"s3://{location.bucket}" for location in settings.load_from))
    yield (
        f"the route from {buckets} to the queue, because your handler would load a test file. To test it, upload a "
        f"file and run `{suggest('find --id NAME')}`"
    )
    yield from (fault.text for fault in faults if not fault.is_certain)
