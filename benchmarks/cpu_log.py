"""The handler for the consumers that `backlog` measures. It has no dependencies, so any environment can use it."""

import os
import time
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from claim_check import Message

VARIABLE: Final = "CLAIM_CHECK_BENCH_CPU_LOG"


def note_message() -> None:
    """Append this process's CPU time so far, in seconds, to the file that `VARIABLE` names."""
    os.write(_file(), b"%f\n" % time.process_time())


def handle(message: Message, _transaction: object) -> None:
    """Parse the payload as JSON, and log the CPU time used so far.

    The benchmark compares this library with fanferro, another SQS consumer library. fanferro parses every message
    before it calls a handler, so parsing here keeps the comparison fair.
    """
    message.json()
    note_message()


@cache
def _file() -> int:
    return os.open(os.environ[VARIABLE], os.O_WRONLY | os.O_APPEND)
