"""Opens the dead-letter queue for a ``dlq`` command, and says what the command's read of it has missed."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import typer

from claim_check_ops.cli.dlq.options import QueueOptions
from claim_check_ops.cli.observer import TerminalObserver
from claim_check_ops.discovery.catalog import Target
from claim_check_ops.operations.dlq import views
from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Sample, find_dlq
from claim_check_ops.operations.dlq.selecting import NoSuchMessage
from claim_check_ops.shell import terminal
from claim_check_ops.shell.account_label import name_account
from claim_check_ops.shell.signals import exit_on_sigterm


@contextmanager
def holding_messages() -> Iterator[None]:
    """Wrap a read of dead letters, which ends with a report if it's interrupted, or finds no message with an ID."""
    with exit_on_sigterm():
        try:
            yield
        except NoSuchMessage as error:
            terminal.warn(str(error))
            raise typer.Exit(terminal.FAILED) from None
        except KeyboardInterrupt:
            terminal.warn("Interrupted. The messages that this command was holding are visible again.")
            raise typer.Exit(terminal.INTERRUPTED) from None


@contextmanager
def opened(target: Target, queue: QueueOptions, *, required: bool = True) -> Iterator[DeadLetterQueue]:
    with exit_on_sigterm():
        dlq = find_dlq(target, queue.dlq_url, queue.archive_bucket, archive=queue.archive, required=required)
        name_account(dlq.url)
    with holding_messages():
        yield replace(dlq, source_queue=queue.source_queue, observer=TerminalObserver())


def exit_if_incomplete(sample: Sample, *, failed: bool = False) -> None:
    """Exit with 1 if the command failed, or couldn't end the visibility timeout of some messages that it received."""
    if failed or sample.hidden:
        raise typer.Exit(terminal.FAILED)


def warn_of_unseen(sample: Sample, *, as_json: bool) -> None:
    """Say on standard error that SQS withheld some messages, if JSON takes the place of the summary."""
    if as_json and sample.complete and sample.unseen:
        terminal.warn(views.summary(sample))
