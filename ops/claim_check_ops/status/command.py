"""``claim-check status``: a line for each deployed component, worst first, and what to run next for each problem."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Annotated, Final

import typer

from claim_check.limits import DEFAULT_STUCK_SECONDS
from claim_check_ops import terminal
from claim_check_ops.status.collect import (
    look,
)
from claim_check_ops.status.model import Component
from claim_check_ops.terminal import AsJson, wrapped, wrapped_command

_WATCH_SECONDS: Final = 5
_NAMED: Final = 5
"""Components that the headline names."""


def status(
    context: typer.Context,
    *,
    consumer: Annotated[str | None, typer.Option(help="Name of a consumer. Default: everything.")] = None,
    function: Annotated[str | None, typer.Option(help="Lambda function of the consumer.")] = None,
    stuck_after: Annotated[
        float, typer.Option(help="Seconds after which a message is too old, and unfinished work is stuck.", min=1)
    ] = DEFAULT_STUCK_SECONDS,
    watch: Annotated[bool, typer.Option("--watch", help="Refresh every 5 seconds until you press Ctrl-C.")] = False,
    as_json: AsJson = False,
) -> None:
    """Show whether everything is healthy: one line for each component, worst first, and what to run next.

    Exits with 0 if everything is healthy. Exits with 1 if something needs attention: messages wait and none is
    completed, the oldest one is too old, invocations fail, a dead-letter queue has messages, work is stuck, a handler
    hangs, crashes or triggers itself, a message group is blocked, nothing polls a queue, the queue of a removed
    pipeline has messages, an outbox does not send, an endpoint of webhooks fails, a session of PostgreSQL blocks
    handlers, or an alarm is in ALARM. Exits with 2 if nothing is known to be wrong, but something could not be read, or
    if the command is used wrongly.
    """
    local = bool(context.find_root().params.get("local"))
    while True:
        with terminal.exit_codes(failed=terminal.WRONG_USE):
            place, found = look(consumer=consumer, function=function, stuck_after=stuck_after, local=local)
        document = {
            "healthy": found[0].state == "healthy",
            **place,
            "findings": [{"about": one.name, **asdict(each)} for one in found for each in one.findings],
            "components": [one.document() for one in found],
        }
        terminal.show(document, *lines(place, found), as_json=as_json, in_place=watch)
        if not watch:
            break
        try:
            time.sleep(_WATCH_SECONDS)
        except KeyboardInterrupt:
            break
    if found[0].state != "healthy":
        raise typer.Exit(terminal.FAILED if found[0].state == "unhealthy" else terminal.WRONG_USE)


def headline(found: Sequence[Component]) -> str:
    """What needs attention."""
    state = found[0].state
    worst = [f"{one.kind} {one.name}" for one in found if one.state == state]
    count = f"{len(worst)} of {len(found)} components"
    more = [f"{len(worst) - _NAMED} more"] if len(worst) > _NAMED else []
    names = ", ".join(worst[:_NAMED] + more)
    return f"{state}: {count}" if state == "healthy" else f"{state}: {names} ({count})"


def lines(place: Mapping[str, str], found: Sequence[Component]) -> Iterator[str]:
    """The result as text: the headline, where everything is, and each component with its findings."""
    yield from wrapped(headline(found))
    yield from wrapped("account {account}, {region}, {at}".format_map(place))
    yield ""
    for one in found:
        yield from wrapped(str(one))
        for finding in one.findings:
            yield from wrapped(finding.what, indent=4)
            yield from wrapped_command(finding.command or "", indent=6)
