"""``claim-check verify``, which sends test events through a stack, and prints the results."""

from importlib.metadata import version
from typing import Annotated, Final, cast

import typer

from claim_check.errors import ErrorCode
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import age_option
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.text import counted
lazy from claim_check.aws.session import shared
lazy from claim_check_ops.operations.verify.plan import Plan, plan_for

_CHECK_KEYS: Final = ("of", "sent", "expected", "found", "seconds")


_INTERRUPTED: Final = "Interrupted. Unfinished checks are shown as failed. Run the same command again."
_ALARMS: Final = (
    "This test triggers the MissingPayload and UntrustedReference alarms, and possibly DeadLetters and NewDeadLetters. "
    "They return to OK within 70 minutes."
)


def verify(
    stack: Annotated[str, typer.Argument(help="Name of the CloudFormation stack.", metavar="STACK")],
    *,
    timeout: Annotated[float, age_option("How long to wait for all outcomes.")] = cast(
        "float", "3m"
    ),  # `parse_duration` parses the default, too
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

    A check also fails if the stack's alarms notify a topic that has no confirmed subscriber. If you aren't allowed to
    read the topic, the command only says so.

    A subscription isn't tested if its filter matches a field only by numbers or by patterns, such as prefixes. A FIFO
    queue without a dead-letter queue gets only the events that are meant to succeed.

    Nested stacks are named but not tested, so run the command for each of them. A check fails for each of the library's
    functions in the stack whose environment variables you can't decrypt.

    The output contains no account IDs, object keys, or payloads, so it's safe to share.

    Exits with 0 if every check passes, 1 if any fails, and 2 on a usage error. If you interrupt the checks, the
    command still cleans up, and the unfinished ones count as failed.
    """
    plan = plan_for(stack, other_subscribers=other_subscribers)
    with exit_on_sigterm(), terminal.progress(f"Waiting for test events in {stack}"):
        plan.run(timeout=timeout)
    _show(plan, as_json=as_json)
    if not plan.succeeded:
        raise typer.Exit(terminal.FAILED)


def _show(plan: Plan, *, as_json: bool) -> None:
    about = f"claim-check-sqs {version('claim-check-sqs')} at {shared().sqs.meta.endpoint_url}"
    rows = [
        (check.of, check.sent, check.expected, check.found, check.seconds, "yes" if check.holds else "NO")
        for check in plan.checks
    ]
    held = sum(check.holds for check in plan.checks)
    notes = [f"{held} of {counted(len(plan.checks), 'check')} passed ({about})"]
    start_failures = list(dict.fromkeys(check.start_failure for check in plan.checks if check.start_failure))
    notes += start_failures + plan.fixes
    notes += [f"Not tested: {reason}" for reason in plan.not_tested]
    notes += [f"Not deleted: {what}" for what in plan.left]
    if any(ErrorCode.MISSING_PAYLOAD in check.expected for check in plan.checks):
        notes.append(_ALARMS)
    terminal.show(
        lambda: {
            "about": about,
            "succeeded": plan.succeeded,
            "checks": [{name: getattr(check, name) for name in _CHECK_KEYS} for check in plan.checks],
            "start_failures": start_failures,
            "fixes": plan.fixes,
            "not_tested": plan.not_tested,
            "left": plan.left,
        },
        terminal.table(None, ("component", "test", "expected", "actual", ">seconds", "ok"), rows),
        *notes,
        as_json=as_json,
        interruption=_INTERRUPTED if plan.was_interrupted else "",
    )
