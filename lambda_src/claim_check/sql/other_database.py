"""Refuses to stage an event in a database other than the outbox's, where the relay would never find it.

Addresses can't settle this, because proxies, tunnels, and DNS give one database several of them. If the application's
address differs from the outbox's, both servers are asked who they are, once in each process.

An application that stages on its own connection may be unable to use the outbox's URL, so staging continues unchecked
if the outbox's database doesn't respond in time.
"""

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeGuard
lazy import asyncio

from claim_check.errors import InvalidEvent
from claim_check.sql.database import Address, Database, OwnDatabase
lazy from claim_check.sql.application import JoinedAsync, Rows

IDENTITY: Final = "SELECT current_database()::text, (1000000 * extract(epoch FROM pg_postmaster_start_time()))::bigint"
"""A server's start time needs no privileges, and also tells it from its clones, which share its system identifier."""

_TIMEOUTS: Final = """
SELECT extract(epoch FROM current_setting(name, true)::interval)::float8
FROM (VALUES ('idle_in_transaction_session_timeout'), ('transaction_timeout')) AS timeouts (name)
"""
"""The limits that would end the application's transaction while it waits. One that's off is 0 or NULL."""

_WAIT_SECONDS: Final = 1.0
"""Well below Lambda's default timeout of 3 seconds, because the application's first request waits this long."""

_WAIT_AS_SHARE_OF_TIMEOUT: Final = 0.25


class _Identity(NamedTuple):
    name: str
    server_started: int


_unrelayed: Final[dict[tuple[Database, Address], str | None]] = {}
"""For each outbox's database and application's address that have been compared, how they differ, or None."""


def check_database(database: Database, address: Address, execute: Callable[[str, Mapping[str, Any]], Rows]) -> None:
    """Raise `InvalidEvent` if the connection to ``address``, on which ``execute`` runs, isn't to ``database``."""
    if _must_compare(database, address):
        if own := _identity_to_compare(database, address, execute(_TIMEOUTS, {})):
            _compare(database, own, address, execute(IDENTITY, {}))
        _refuse_if_other(database, address)


async def check_database_async(database: Database, tx: JoinedAsync) -> None:
    """Raise `InvalidEvent` if an asynchronous transaction isn't in ``database``."""
    address = tx.address
    if _must_compare(database, address):
        if own := await asyncio.to_thread(_identity_to_compare, database, address, await tx.execute(_TIMEOUTS, {})):
            _compare(database, own, address, await tx.execute(IDENTITY, {}))
        _refuse_if_other(database, address)


def _must_compare(database: Database, address: Address) -> TypeGuard[OwnDatabase]:
    """Return whether the servers must be asked. After a difference they're asked again, in case it was a failover."""
    if not isinstance(database, OwnDatabase) or database.address is None:
        return False
    if database.dsql:  # it has no single server to identify
        return False
    if address == database.address or _is_for_tests(address.name, of=database.address.name):
        return False
    return (database, address) not in _unrelayed or _unrelayed[database, address] is not None


def _identity_to_compare(database: OwnDatabase, address: Address, timeouts: Rows) -> _Identity | None:
    """Identify the outbox's database. Return None if it doesn't respond, or if ``address`` is its test database."""
    answers: list[_Identity] = []

    def ask() -> None:
        with suppress(Exception):  # staging doesn't depend on this connection
            answers.append(_Identity(*database.ask_without_pool(IDENTITY.encode())[0]))

    thread = threading.Thread(target=ask, name="outbox database", daemon=True)  # fetching a secret can take minutes
    thread.start()
    thread.join(min([_WAIT_SECONDS, *(_WAIT_AS_SHARE_OF_TIMEOUT * seconds for (seconds,) in timeouts if seconds)]))
    return answers[0] if answers and not _is_for_tests(address.name, of=answers[0].name) else None


def _is_for_tests(name: str, *, of: str) -> bool:
    """Return whether ``name`` looks like a test framework's copy of a database, such as ``test_shop`` for ``shop``."""
    return bool(of) and name.startswith((f"test_{of}", f"{of}_test"))


def _compare(database: OwnDatabase, own: _Identity, address: Address, rows: Rows) -> None:
    found = _Identity(*rows[0])
    problem = f"is in the database {_describe(found, address)}, but the relay reads {_describe(own, database.address)}"
    _unrelayed[database, address] = None if found == own else problem


def _describe(identity: _Identity, address: Address | None) -> str:
    return f"{identity.name} on {address.host}:{address.port}" if address and address.host else identity.name


def _refuse_if_other(database: Database, address: Address) -> None:
    if problem := _unrelayed.setdefault((database, address), None):
        raise InvalidEvent(
            "tx",
            f"{problem}, so the event would never be sent",
            limit="a transaction in the outbox's database",
            fix="pass a connection to the outbox's database, or create an outbox for each database. In a test, use "
            "InMemoryOutbox(database=url)",
        )
