"""Suspends a connection's ``tcp_user_timeout`` while a handler sends more data than the server may read in time.

That timeout detects a host that has vanished in a failover. However, Linux also applies it to a healthy server whose
receive buffer stays full, as it does during a ``COPY`` into a table with a slow trigger. Keepalives still apply.
"""

import socket
from contextlib import suppress
from typing import Final

import psycopg

from claim_check.sql.database import Connection

_TCP_USER_TIMEOUT: Final[int | None] = getattr(socket, "TCP_USER_TIMEOUT", None)


class TcpTimeout:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._suspended_milliseconds: int | None = None

    def suspend(self) -> None:
        if self._suspended_milliseconds is None:
            self._suspended_milliseconds = self._replace(0)

    def restore(self) -> None:
        if self._suspended_milliseconds:
            self._replace(self._suspended_milliseconds)

    def _replace(self, milliseconds: int) -> int:
        """Set the timeout, and return its previous value. A Unix socket or a closed connection has none."""
        previous = 0
        if _TCP_USER_TIMEOUT is not None:
            with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(self._connection.fileno())) as copy:
                previous = copy.getsockopt(socket.IPPROTO_TCP, _TCP_USER_TIMEOUT)
                copy.setsockopt(socket.IPPROTO_TCP, _TCP_USER_TIMEOUT, milliseconds)
        return previous
