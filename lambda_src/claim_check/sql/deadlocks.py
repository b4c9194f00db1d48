"""Cancels a handler's statement that's stuck behind deadlocks, because PostgreSQL needs a second to end each one.

`claim_check.sharing.turns` shows such a handler, and says which messages may be canceled. `lock_waits` asks the server
whether a statement is stuck, or only slow. Tested in tests/guarantees/faults/test_giving_way.py.
"""

import math
import time
from collections.abc import Generator
from typing import Any, Final

from claim_check.sql.lock_waits import may_wait_for_lock, waits_for_deadlock
lazy from claim_check.sharing.turns import Turn
lazy from claim_check.sql.database import Connection, Database
lazy from claim_check.sql.interruptions import Interruptions
lazy from claim_check.sql.reset import Reset

_STUCK_SECONDS: Final = 0.5
"""How long the server must be silent before each check of whether a statement waits for a lock."""


class DeadlockWatch:
    """Watches the requests of one transaction.

    Attributes:
        turn: The message's place in the line for turns. Without one, as outside a consumer, nothing is canceled.
    """

    def __init__(self, connection: Connection, database: Database, interruptions: Interruptions, reset: Reset) -> None:
        self.turn: Turn | None = None
        self._connection = connection
        self._database = database
        self._interruptions = interruptions
        self._reset = reset

    def watching(self, request: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
        """Run one of psycopg's requests, and cancel it if it's stuck.

        While the server is silent, psycopg resumes the request ten times a second, with nothing ready. Some 3.2
        releases don't, and PostgreSQL then ends the deadlocks one by one.
        """
        heard_at = time.monotonic()
        try:
            awaited = next(request)
            while True:
                ready = yield awaited
                if ready:
                    heard_at = time.monotonic()
                elif self.turn is not None:
                    heard_at = self._cancel_if_stuck(self.turn, heard_at)
                awaited = request.send(ready)
        except StopIteration as end:
            return end.value
        finally:
            request.close()

    def _cancel_if_stuck(self, turn: Turn, heard_at: float) -> float:
        """Cancel the statement if it waits for a lock while other messages keep losing deadlocks.

        A message that's alone in its process cancels it only if the server shows it a deadlock. Return the time from
        which the server's silence now counts. After a cancellation, it no longer does.
        """
        if time.monotonic() - heard_at >= _STUCK_SECONDS and turn.must_give_way():
            if not self.may_wait_for_lock():
                return time.monotonic()
            self._interruptions.give_way()
            return math.inf
        if turn.may_check_for_deadlock(time.monotonic() - heard_at) and self._waits_for_deadlock():
            self._interruptions.give_way(is_confirmed=True)
            return math.inf
        return heard_at

    def may_wait_for_lock(self) -> bool:
        """Return whether the running statement is waiting for a lock, or True if the server can't be asked."""
        return may_wait_for_lock(self._connection, self._database, is_behind_proxy=self._reset.is_session_shared)

    def _waits_for_deadlock(self) -> bool:
        return waits_for_deadlock(self._connection, self._database, is_behind_proxy=self._reset.is_session_shared)
