"""A proxy for a local PostgreSQL server that adds network latency and counts round trips."""

import select
import socket
import socketserver
import threading
import time
from typing import Final, Self

from psycopg.conninfo import conninfo_to_dict

DATABASE_SECONDS: Final = 0.0005
"""The latency of a round trip within an Availability Zone."""

_PIECE_BYTES: Final = 65_536
_HOST: Final = "127.0.0.1"


class _Connection(socketserver.BaseRequestHandler):
    """Forwards one connection's bytes in both directions."""

    server: _Server

    def handle(self) -> None:
        """Forward until either side closes the connection."""
        client = self.request
        asked = False
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with socket.socket(socket.AF_UNIX) as database:
            database.connect(self.server.socket_path)
            while True:
                for side in select.select([client, database], [], [])[0]:
                    piece = side.recv(_PIECE_BYTES)
                    if not piece:
                        return
                    if side is client and not asked:
                        self.server.round_trips += 1
                        time.sleep(self.server.seconds)
                    asked = side is client
                    (database if asked else client).sendall(piece)


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 64
    socket_path = ""
    seconds = 0.0
    round_trips = 0


class FarDatabase:
    """A context manager that proxies a local PostgreSQL server, to add network latency and count round trips.

    The proxy runs on threads in this process, so the process should do nothing else during a measurement.
    """

    def __init__(self, url: str, *, seconds: float = 0.0) -> None:
        """Bind a free port.

        Args:
            url: The PostgreSQL server's URL, which must name a Unix socket.
            seconds: The latency to add to each round trip.
        """
        parts = conninfo_to_dict(url)
        self._server = _Server((_HOST, 0), _Connection)
        self._server.socket_path = f"{parts['host']}/.s.PGSQL.{parts.get('port', 5432)}"
        self._server.seconds = seconds
        self.url: Final = f"postgresql://{parts['user']}@{_HOST}:{self._server.server_address[1]}/{parts['dbname']}"

    @property
    def round_trips(self) -> int:
        """The number of times that a client has sent a request and waited for the response."""
        return self._server.round_trips

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
