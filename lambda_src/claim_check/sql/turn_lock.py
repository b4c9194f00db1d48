"""The advisory lock that extends a turn to all of a consumer's processes. See `claim_check.sharing.turns`.

The lock is held by a transaction of its own, which also works behind a proxy. In the handler's transaction, it would
fix the snapshot too early for ``SET TRANSACTION`` and ``LOCK TABLE``.
"""

from __future__ import annotations

import math
import zlib
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

import psycopg

if TYPE_CHECKING:
    from claim_check.sharing.turns import Unlock
    from claim_check.sql.database import Database

_FIRST_KEY: Final = int.from_bytes(b"turn")
"""Sets these locks apart from the application's. The second key identifies the consumer."""

_MAX_SECONDS: Final = 86_400


def try_lock(database: Database, consumer: str, seconds: float) -> Unlock | None:
    """Take a consumer's lock for `claim_check.sharing.turns`, and return its release, or None if it's held elsewhere.

    The lock is held by a transaction of its own, which also works behind a proxy. In the handler's transaction, it
    would fix the snapshot too early for ``SET TRANSACTION`` and ``LOCK TABLE``. The server releases it after
    ``seconds``, so that a hung or frozen process can't keep it. If the database fails, the turn goes ahead without the
    lock.
    """
    statements = (
        "BEGIN ISOLATION LEVEL READ COMMITTED; "
        f"SET LOCAL idle_in_transaction_session_timeout = {math.ceil(1000 * min(seconds, _MAX_SECONDS))}; "
        f"SELECT pg_try_advisory_xact_lock({_FIRST_KEY}, {zlib.crc32(consumer.encode()) >> 1})"
    )
    try:
        with ExitStack() as held:
            cursor = held.enter_context(database.connection()).cursor()
            cursor.execute(statements.encode(), prepare=False)
            while cursor.nextset():
                pass
            is_taken = cursor.pgresult is not None and cursor.pgresult.get_value(0, 0) == b"t"
            if not is_taken:
                return None
            database.give_back(database.take())  # fails if the lock has taken the connection that the handler needs
            return held.pop_all().close
    except psycopg.Error:
        return lambda: None
