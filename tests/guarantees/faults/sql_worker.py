"""A worker process that writes to PostgreSQL; the test beside it kills it."""

import os
import signal
from collections.abc import Mapping
from itertools import count
from typing import Any, Final

import psycopg

from claim_check.aws import wiring
from claim_check.handler.message import Message
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.sql import Transaction

ACCOUNTS: Final = 20
VISIBILITY_SECONDS: Final = 3


def handle(message: Message, tx: Transaction) -> None:
    """Three statements that come twice if the message does; handlers lock the accounts in any order."""
    number = int(message.message_id)
    message.read()
    if number % 5 == 0:
        tx.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
    tx.connection.execute("INSERT INTO effect VALUES (%s)", [number])
    for account in (number % ACCOUNTS, number // ACCOUNTS % ACCOUNTS):
        tx.connection.execute("UPDATE account SET balance = balance + 1 WHERE id = %s", [account])


def work(environment: Mapping[str, str], settings: ConsumerSettings, dies_at: int | None) -> None:
    """Work until killed: by this process itself before statement number ``dies_at``, if there is one."""
    os.environ.update(environment)
    statements, real = count(), psycopg.Connection.wait

    def wait(*arguments: Any, **options: Any) -> object:
        if next(statements) == dies_at:
            os.kill(os.getpid(), signal.SIGKILL)
        return real(*arguments, **options)

    psycopg.Connection.wait = wait  # type: ignore[method-assign,assignment]  # this process has no other purpose
    wiring.worker(settings, handler=handle, visibility_seconds=VISIBILITY_SECONDS, runtime=Runtime()).run()
