"""``claim-check verify``, which finds a stack's components, runs their checks, and prints the results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from importlib.metadata import version
from typing import Annotated, Final, cast

import typer
from rich.console import Console

from claim_check.aws.session import shared
from claim_check.errors import ErrorCode
from claim_check.settings import ConsumerSettings, IngestSettings, RelaySettings
from claim_check_ops.discovery.deployments import deployed_in
from claim_check_ops.discovery.inventory import DeployedFunction, DeploymentNotFound, current_inventory, why_unreadable
from claim_check_ops.discovery.start_check import reading_settings_of
from claim_check_ops.operations.verify.checks import ERRORS, Check, NotTested, Test, error_text, noting, run
from claim_check_ops.operations.verify.consumers import ConsumerTest
from claim_check_ops.operations.verify.dropped_files import inspect_route
from claim_check_ops.operations.verify.ingests import IngestTest
from claim_check_ops.operations.verify.outboxes import OutboxTest
from claim_check_ops.operations.verify.routes import Routes
from claim_check_ops.operations.verify.subscriptions import subscriptions_in
from claim_check_ops.operations.verify.topics import TopicTest
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import parse_duration
from claim_check_ops.shell.signals import exit_on_sigterm

_COLUMNS: Final = ("of", "sent", "expected", "found", "seconds")


_ALARMS: Final = (
    "This test triggers the MissingPayload and UntrustedReference alarms, and possibly DeadLetters and NewDeadLetters. "
    "They return to OK within 70 minutes."
)


def verify(
    stack: Annotated[str, typer.Argument(help="Name of the CloudFormation stack.", metavar="STACK")],
    *,
    timeout: Annotated[
        float, typer.Option(parser=parse_duration, metavar="AGE", help="How long to wait for all outcomes.")
    ] = cast("float", "3m"),  # `parse_duration` parses the default, too
    other_subscribers: Annotated[
        bool,
        typer.Option(
            "--other-subscribers",
            help="Also test topics and event buses that have other subscribers. They will treat test events as real.",
        ),
    ] = False,
    as_json: terminal.AsJson = False,
) -> None:
    """Send test events through a stack's consumers, topics, event buses, outboxes, and ingests.

    The stack's handlers aren't called. Afterward, the command deletes the test's payloads, objects, and dead-lettered
    messages, and lists anything it couldn't test or delete. The test's remaining inbox and ledger rows expire on their
    own.

    An ingest is tested with an object in its bucket, unless a consumer in the stack would load that object. The stack's
    ingests ignore it, but anything else that watches the bucket treats it as real. That includes the handlers of other
    stacks, even nested ones, and of functions whose environment variables you can't decrypt.

    No test file is uploaded to a `load_from` bucket, because your handler would load the file. Instead, a check fails
    if the bucket sends no events to EventBridge, or if the EventBridge rule is disabled or missing. If you aren't
    allowed to read those settings, the command says so, and the exit code isn't affected.

    A subscription isn't tested if its filter matches a field only by numbers or by patterns, such as prefixes. A FIFO
    queue without a dead-letter queue gets only the events that are meant to succeed.

    Nested stacks are named but not tested, so run the command for each of them. A check fails for each of the library's
    functions in the stack whose environment variables you can't decrypt.

    The output contains no account IDs, object keys, or payloads, so it's safe to share.

    Exits with 0 if every check passes, 1 if any fails, and 2 on a usage error. If you interrupt the checks, the
    command still cleans up, and the unfinished ones count as failed.
    """
    with terminal.exit_codes():
        plan = _plan(stack, Routes(other_subscribers=other_subscribers))
    left: list[str] = []
    interruption = ""
    with exit_on_sigterm(), terminal.progress(Console(stderr=True), f"Waiting for test events in {stack}"):
        try:
            run(plan.checks, timeout=timeout)
        except KeyboardInterrupt:  # still clean up, and print the results so far
            interruption = "Interrupted. Unfinished checks are shown as failed. Run the same command again."
        for test in plan.tests:
            with noting(left, f"{test.name}: leftover test data"):
                test.clean_up(left)
    _show(plan, left, as_json=as_json, interruption=interruption)
    if not plan.succeeded:
        raise typer.Exit(terminal.FAILED)


@dataclass(slots=True)
class _Plan:
    """The tests and checks to run for a stack, and the reasons why any parts can't be tested."""

    tests: list[Test] = field(default_factory=list)
    checks: list[Check] = field(default_factory=list)
    not_tested: list[str] = field(default_factory=list)

    @property
    def succeeded(self) -> bool:
        return bool(self.checks) and all(check.holds for check in self.checks)

    def add(self, test: Test) -> None:
        self.tests.append(test)
        self.checks.extend(test.checks())

    def add_unreadable(self, function: DeployedFunction) -> None:
        self.checks.append(Check(str(function.name), "nothing", "completed", iter([why_unreadable(function)])))

    def add_if_possible(self, name: str, create: Callable[[], Test]) -> None:
        """Add a test, or record why it can't run. If AWS can't be read, add a failing check instead."""
        try:
            self.add(create())
        except NotTested as reason:
            self.not_tested.append(f"{name}: {reason}")
        except ERRORS as error:
            self.checks.append(Check(name, "nothing", "completed", iter([error_text(error)])))


def _plan(stack: str, routes: Routes) -> _Plan:
    plan = _Plan()
    nested: list[str] = []
    components = deployed_in(current_inventory(), stack, plan.add_unreadable, nested.append)
    for kind, function in components:
        with reading_settings_of(str(function.deployed_name)):
            if kind is ConsumerSettings:
                plan.add(ConsumerTest(function))
                failing, not_tested = inspect_route(function)
                plan.checks += failing
                plan.not_tested += not_tested
            elif kind is IngestSettings:
                ingest = IngestSettings.from_environment(function.variables)
                plan.add_if_possible(f"ingest {ingest.name}", partial(IngestTest, function, components))
            elif kind is RelaySettings:
                outbox = RelaySettings.from_environment(function.variables)
                for destination in outbox.destinations:
                    name = f"destination {destination} of outbox {outbox.name}"
                    plan.add_if_possible(name, partial(OutboxTest, outbox, destination, routes))
    for subscription in subscriptions_in(stack):
        plan.add_if_possible(subscription.logical_id, partial(TopicTest, subscription, routes))
    if not plan.checks and not plan.not_tested:
        fix = f"name one of its nested stacks: {', '.join(nested)}" if nested else "name another stack"
        raise DeploymentNotFound(f"Stack {stack} has no consumer, outbox or ingest. Fix: {fix}")
    plan.not_tested += [f"nested stack {name}. Fix: run this command for that stack too" for name in nested]
    return plan


def _show(plan: _Plan, left: Sequence[str], *, as_json: bool, interruption: str) -> None:
    about = f"claim-check-sqs {version('claim-check-sqs')} at {shared().sqs.meta.endpoint_url}"
    results = [{name: getattr(check, name) for name in _COLUMNS} for check in plan.checks]
    rows = [
        (*result.values(), "yes" if check.holds else "NO") for check, result in zip(plan.checks, results, strict=True)
    ]
    held = sum(check.holds for check in plan.checks)
    notes = [f"{held} of {terminal.counted(len(plan.checks), 'check')} passed ({about})"]
    start_failures = list(dict.fromkeys(check.start_failure for check in plan.checks if check.start_failure))
    notes += start_failures
    notes += [f"Not tested: {reason}" for reason in plan.not_tested]
    notes += [f"Not deleted: {what}" for what in left]
    if any(ErrorCode.MISSING_PAYLOAD in check.expected for check in plan.checks):
        notes.append(_ALARMS)
    terminal.show(
        {
            "about": about,
            "succeeded": plan.succeeded,
            "checks": results,
            "start_failures": start_failures,
            "not_tested": plan.not_tested,
            "left": left,
        },
        terminal.table(None, ("component", "test", "expected", "actual", ">seconds", "ok"), rows),
        *notes,
        as_json=as_json,
        interruption=interruption,
    )
