"""``claim-check status``: a line for each deployed component, worst first, and what to run next for each problem."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Annotated, Final

import typer

from claim_check.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops import terminal
from claim_check_ops.inventory import new_inventory
from claim_check_ops.options import parse_stuck_after
from claim_check_ops.status.collect import collect_status
from claim_check_ops.status.model import Status
from claim_check_ops.terminal import AsJson, counted, wrapped, wrapped_command

_WATCH_SECONDS: Final = 5
_NAMED: Final = 5
"""Components that the headline names."""


def status(
    context: typer.Context,
    *,
    consumer: Annotated[
        str | None, typer.Option("--consumer", "--component", help="Name of a component: Shop/orders. Default: all.")
    ] = None,
    function: Annotated[str | None, typer.Option(help="Lambda function of the consumer.")] = None,
    stuck_after: Annotated[
        float,
        typer.Option(
            parser=parse_stuck_after,
            metavar="SECONDS",
            help="Time after which a message is too old, and unfinished work is stuck: 600, 10m, 1h.",
        ),
    ] = DEFAULT_STUCK_SECONDS,
    watch: Annotated[bool, typer.Option("--watch", help="Refresh every 5 seconds until you press Ctrl-C.")] = False,
    as_json: AsJson = False,
) -> None:
    """Show whether everything is healthy: one line for each component, worst first, and what to run next.

    For messages that failed, it names the most frequent errors.

    Exits with 0 if everything is healthy. Exits with 1 if something needs attention: messages wait and none is
    completed, the oldest one is too old, invocations fail, a dead-letter queue has messages, work is stuck, a handler
    hangs, crashes or triggers itself, a message group is blocked, nothing polls a queue, the queue of a removed
    pipeline has messages, an outbox does not send, an endpoint of webhooks fails, a session of PostgreSQL blocks
    handlers, or an alarm is in ALARM. Exits with 2 if nothing is known to be wrong, but something could not be read, or
    if the command is used wrongly.
    """
    local = bool(context.find_root().params.get("local"))
    while True:
        with new_inventory():
            with terminal.exit_codes(failed=terminal.WRONG_USE):
                result = collect_status(consumer=consumer, function=function, stuck_after=stuck_after, local=local)
            terminal.show(result.document(), *_lines(result), as_json=as_json, in_place=watch)
        if not watch:
            break
        try:
            time.sleep(_WATCH_SECONDS)
        except KeyboardInterrupt:
            break
    if result.state == "unhealthy":
        raise typer.Exit(terminal.FAILED)
    if result.state == "unknown":
        raise typer.Exit(terminal.WRONG_USE)


def headline(result: Status) -> str:
    """The worst state, and the components that are in it."""
    worst = [component for component in result.components if component.state == result.state]
    count = f"{len(worst)} of {counted(len(result.components), 'component')}"
    if result.state == "healthy":
        return f"healthy: {count}"
    names = [f"{component.kind} {component.name}" for component in worst[:_NAMED]]
    if len(worst) > _NAMED:
        names.append(f"{len(worst) - _NAMED} more")
    return f"{result.state}: {', '.join(names)} ({count})"


def _lines(result: Status) -> Iterator[str]:
    """The result as text: the headline, where everything is, and each component with its findings."""
    yield from wrapped(headline(result))
    yield from wrapped(f"account {result.account}, {result.region}, {result.at}")
    yield ""
    for component in result.components:
        yield from wrapped(str(component))
        for finding in component.findings:
            yield from wrapped(finding.what, indent=4)
            for line in finding.cause_lines:
                yield from wrapped(line, indent=6)
            yield from wrapped_command(finding.command or "", indent=6)
