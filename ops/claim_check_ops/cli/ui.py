"""``claim-check ui``, the web console for operators."""

import time
from contextlib import suppress
from dataclasses import replace
from typing import Annotated

import typer
from botocore.exceptions import BotoCoreError

from claim_check_ops.shell import terminal
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import RunningCommand, running, running_command
lazy from claim_check.aws.session import shared
lazy from claim_check_ops.ui.server import serve


def ui(
    *,
    port: Annotated[
        int, typer.Option(min=0, max=65535, help="Port to listen on at 127.0.0.1, or 0 for any free port.")
    ] = 0,
    browser: Annotated[bool, typer.Option(help="Open the page in your browser.")] = True,
) -> None:
    """Open a console in your browser: see the status, search for events, and redrive messages. Press Ctrl-C to stop.

    The console uses your AWS credentials. It's served to this machine only, and its URL contains a secret.

    SQS can't page through a queue, so the console lists a snapshot of up to 1,000 dead letters until you choose "Read
    all". A consumer's page lists up to 25 unfinished messages in each state, and an outbox's page lists up to 1,000. A
    load's progress bar shows the number of committed items, because the total isn't known. The bar turns gray when the
    load is paused or overdue.

    A redrive preview reads the whole queue again, and the redrive acts only on the messages in that preview. On a FIFO
    queue, a preview covers the first ten messages of each group. For a longer group, preview and redrive again, or use
    `dlq redrive`. While a redrive is running, the console doesn't read that queue, and search results are marked as
    incomplete.

    Press / to search, hover over a time to see it in UTC, and expand "Command" to copy the equivalent CLI command.

    Exits with 0, or with 2 on a usage error.
    """
    with (
        exit_on_sigterm(),
        suppress(KeyboardInterrupt),
        running(_with_region_in_use(running_command())),
        serve(port=port, local=running_command().local, browser=browser) as address,
    ):
        terminal.echo(address)
        terminal.warn("Open this address. Press Ctrl-C to stop.")
        while True:
            time.sleep(1)  # not Event.wait(), which Ctrl-C can't interrupt on Windows


def _with_region_in_use(command: RunningCommand) -> RunningCommand:
    """Make suggested commands name the Region. They're pasted into another shell, which lacks this one's variables."""
    if command.local:
        return command
    try:
        return replace(command, region=shared()._default_region())  # noqa: SLF001 - not public API
    except BotoCoreError:  # each page reports what's wrong with the profile
        return command
