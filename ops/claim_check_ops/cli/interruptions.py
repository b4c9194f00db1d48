"""What each command says after Ctrl-C: what it may have left undone, and how to finish.

`ADVICE` has the commands that change something, except those that report an interruption themselves, such as ``dlq``.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from claim_check_ops.shell import terminal
from claim_check_ops.shell.suggestions import running_command

_REPEAT: Final = "To finish, run the same command again."

ADVICE: Final = {
    "catch-up": f"Some files may not have been enqueued. {_REPEAT}",
    "db migrate": f"The tables may not be up to date. {_REPEAT}",
    "erase": f"Some of the data may not have been deleted. {_REPEAT}",
    "inbox rerun": f"Some events may not have been sent. {_REPEAT}",
    "inbox skip": f"The event may not have been skipped. {_REPEAT}",
    "ingest reconcile": "Some differences may not have been queued. To resume, run it again without --restart.",
    "init": "The project may be incomplete. Empty its folder, and run the same command again.",
    "local deploy": f"Your changes may not have been deployed. {_REPEAT}",
    "outbox discard": f"Some messages may already have been discarded. {_REPEAT}",
    "outbox retry": f"Some messages may not have been retried. {_REPEAT}",
    "verify": "The stack wasn't verified. Test data may remain, including messages in its dead-letter queues.",
    "webhooks add": f"The endpoint may already be receiving events. {_REPEAT}",
    "webhooks remove": f"The endpoint may still be receiving events. {_REPEAT}",
}


def interruption_text(command: str) -> str:
    if running_command().options.get("--dry-run"):
        return "Interrupted. The preview is incomplete, and nothing was changed."
    return f"Interrupted. {ADVICE.get(command, '')}".strip()


@contextmanager
def reporting_interruption(command: str) -> Iterator[None]:
    """Print `interruption_text` if the block is interrupted. Typer would exit without a word."""
    try:
        yield
    except KeyboardInterrupt:
        terminal.warn(interruption_text(command))
        raise
