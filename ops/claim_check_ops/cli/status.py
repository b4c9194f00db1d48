"""``claim-check status``, which prints a line for each component, worst first, and a next step for each problem."""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Annotated, Final

import typer

from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops.shell import terminal
from claim_check_ops.shell.options import parse_stuck_after, seconds_option
from claim_check_ops.shell.suggestions import running_command
from claim_check_ops.shell.terminal import AsJson, wrapped, wrapped_command
lazy from claim_check_ops.discovery.catalog import LIMITED_BY_SHELL, Target, discover, one_name
lazy from claim_check_ops.discovery.inventory import new_inventory
lazy from claim_check_ops.operations.status.collect import collect_status
lazy from claim_check_ops.operations.status.minute_cache import MinuteCache
lazy from claim_check_ops.operations.status.model import State, Status

_WATCH_SECONDS: Final = 5


def status(
    *,
    consumer: Annotated[
        str | None,
        typer.Option("--consumer", "--component", help="Only this component, such as Shop/orders. Default: all."),
    ] = None,
    function: Annotated[str | None, typer.Option(help="Select the consumer by its Lambda function.")] = None,
    stack: Annotated[
        str | None, typer.Option(help="Only the components of this CloudFormation stack, and of its nested stacks.")
    ] = None,
    stuck_after: Annotated[
        float,
        seconds_option(
            "Report messages and unfinished work as stuck after this long, such as 600, 10m, or 1h.", parse_stuck_after
        ),
    ] = DEFAULT_STUCK_SECONDS,
    watch: Annotated[bool, typer.Option("--watch", help="Refresh every 5 seconds until you press Ctrl-C.")] = False,
    as_json: AsJson = False,
) -> None:
    """Show whether everything is healthy: one line for each component, worst first, and what to run next.

    Rates are averages over ten minutes. The "out" rate counts the messages that were deleted from the queue, minus
    those that were dead-lettered. If consumers share a dead-letter queue, this rate can be too low.

    Each problem comes with its three most frequent errors. The errors are read from the inbox, up to 1,000 rows for
    each state. The command doesn't receive SQS messages, because receiving them would make them invisible to a running
    redrive. A count that starts with "about" is an estimate, because some messages have expired or were purged or
    archived. No error is shown for an `S3Ingest`, a `Conflict`, or a message that SQS itself moved to the dead-letter
    queue. Use `dlq list` to see those errors, and to get exact counts.

    A queue that no worker polls is reported as a note for the first four minutes, and as a problem after that, because
    a service that scales from zero needs that long to start. This check uses SQS metrics, so it lags by a minute or
    two, or by up to 15 minutes if the queue had been inactive for six hours. A stopped worker with an empty queue
    counts as healthy.

    Unfinished events can lose their messages, for example in a purge. The command notices when more than half of those
    messages seem to be gone, counting both the queue and its dead-letter queue. The loss is reported as a note until
    the queue's metrics confirm it, which takes a few minutes. A smaller loss shows up only when the events become
    stuck.

    For `load_from`, the bucket's notifications and its EventBridge rules are checked, and so are the subscribers of
    each alarm topic. If you aren't allowed to read those settings, the command only prints a note.

    If you can't decrypt the environment variables of one of the library's functions, it's listed as unknown. The
    command then doesn't look for the queues and rows of removed pipelines, because they could be that function's.

    With --watch, CloudWatch metrics and webhook endpoints are read only once a minute, except on the emulator. If a
    refresh fails after the first has succeeded, the command prints the error and keeps watching. The exit code comes
    from the last refresh, and is 2 if it failed.

    In the JSON, `limitedByShell` is true if your CLAIM_CHECK_* variables limited the report to one consumer.

    Notes, such as "2 messages failed and will be retried", don't affect the exit code. If events are being retried but
    everything is otherwise healthy, the first line names the components that are retrying them.

    Exits with 0 if everything is healthy. Exits with 1 if something needs attention: messages are waiting and none is
    being completed, the oldest message is too old, invocations fail, a dead-letter queue has messages, work is stuck, a
    handler hangs, crashes, or triggers itself, a message group is blocked, nothing polls a queue, notifications of
    uploaded files can't reach their queue, unfinished events have lost their messages, a removed pipeline's queue has
    messages, an outbox isn't sending, a webhook endpoint is failing, a PostgreSQL session blocks handlers, an alarm is
    in ALARM, or an alarm topic has no confirmed subscriber. Exits with 2 if nothing is known to be wrong but something
    couldn't be read, or on a usage error.
    """
    cache = MinuteCache(local=running_command().local)
    one_name(stack=stack, consumer=consumer)
    one_name(stack=stack, function=function)
    target = Target(name=consumer, function=function)
    is_limited = stack is None and discover().is_limited_by_shell(target)

    def refresh() -> State:
        with new_inventory(terminal.warn), cache.in_use():
            with terminal.exit_codes(failed=terminal.WRONG_USE):  # here, so that `_watch` outlasts an error
                result = collect_status(target, stack=stack, stuck_after=stuck_after)
            terminal.show(
                lambda: {**result.document(), "limitedByShell": is_limited},
                *_lines(result, is_limited=is_limited),
                as_json=as_json,
                in_place=watch,
            )
        return result.state

    state = _watch(refresh) if watch else refresh()
    if state == "unhealthy":
        raise typer.Exit(terminal.FAILED)
    if state == "unknown":
        raise typer.Exit(terminal.WRONG_USE)


def _watch(refresh: Callable[[], State]) -> State:
    """Refresh until Ctrl-C, and return the last state. Only a failure of the first refresh ends the command."""
    state = refresh()
    with suppress(KeyboardInterrupt):
        while True:
            time.sleep(_WATCH_SECONDS)
            try:
                state = refresh()
            except typer.Exit:  # the error has been printed
                state = "unknown"
                terminal.warn(f"The last status is out of date. Trying again in {_WATCH_SECONDS} seconds.")
    return state


def _lines(result: Status, *, is_limited: bool = False) -> Iterator[str]:
    yield from wrapped(result.headline)
    yield from wrapped(f"account {result.account}, {result.region}, {result.at}")
    if is_limited:
        yield from wrapped(LIMITED_BY_SHELL)
    yield ""
    for component in result.components:
        yield from wrapped(str(component))
        for finding in component.findings:
            yield from wrapped(finding.what, indent=4)
            for line in finding.cause_lines:
                yield from wrapped(line, indent=6)
            yield from wrapped_command(finding.command or "", indent=6)
