"""A proxy in front of S3 that records every read of a payload."""

import http.client
import threading
import time
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Final, Self
from urllib.parse import urlsplit

from claim_check.spec.object_keys import PAYLOAD_PREFIX

_HOST: Final = "127.0.0.1"
_CHUNK_BYTES: Final = 256 * 1024
_HOP_BY_HOP: Final = frozenset({"connection", "keep-alive", "transfer-encoding"})


@dataclass(frozen=True, slots=True)
class Read:
    """One GET request for a payload.

    Attributes:
        at: When the request arrived, in seconds on the monotonic clock.
        size: The size of the response body, in bytes.
    """

    at: float
    size: int


def peak(reads: list[Read], seconds: float) -> tuple[int, int]:
    """Return the highest number of reads, and of bytes, in any window of ``seconds``. ``reads`` must be sorted."""
    most_reads = most_bytes = first = total = 0
    for place, read in enumerate(reads):
        total += read.size
        while reads[first].at <= read.at - seconds:
            total -= reads[first].size
            first += 1
        most_reads, most_bytes = max(most_reads, place - first + 1), max(most_bytes, total)
    return most_reads, most_bytes


class CountingProxy:
    """An HTTP proxy that records payload reads. Use it as a context manager, which serves requests on loopback.

    Attributes:
        reads: The GET requests for payloads that it has forwarded.
    """

    def __init__(self, endpoint_url: str) -> None:
        """Bind a free port. Requests are forwarded to ``endpoint_url`` once the context is entered."""
        target = urlsplit(endpoint_url)
        self.reads: list[Read] = []

        class Handler(_Handler):
            host, port, reads = target.hostname or "", target.port or 80, self.reads

        self._server = ThreadingHTTPServer((_HOST, 0), Handler)
        self._server.daemon_threads = True
        self._thread = threading.Thread(target=self._server.serve_forever, name="counting-proxy", daemon=True)

    @property
    def url(self) -> str:
        """The proxy's endpoint URL."""
        return f"http://{_HOST}:{self._server.server_address[1]}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


class _Handler(BaseHTTPRequestHandler):
    host: str
    port: int
    reads: list[Read]
    protocol_version = "HTTP/1.1"

    def _pass_on(self) -> None:
        at = time.monotonic()
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        connection = http.client.HTTPConnection(self.host, self.port, timeout=120)
        try:
            connection.request(self.command, self.path, body=body or None, headers=dict(self.headers.items()))
            size = self._answer(connection.getresponse())
        except OSError:
            self.close_connection = True
            return
        finally:
            connection.close()
        if self.command == "GET" and f"/{PAYLOAD_PREFIX}" in self.path:
            self.reads.append(Read(at, size))

    do_GET = do_PUT = do_HEAD = do_POST = do_DELETE = _pass_on  # noqa: N815 - http.server requires these names

    def _answer(self, answer: http.client.HTTPResponse) -> int:
        """Stream the response back to the client, and return the size of its body in bytes."""
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in _HOP_BY_HOP:
                self.send_header(name, value)
        known = answer.getheader("Content-Length") is not None or answer.status == HTTPStatus.NO_CONTENT
        if not known:
            self.close_connection = True
            self.send_header("Connection", "close")
        self.end_headers()
        size = 0
        while self.command != "HEAD" and (piece := answer.read(_CHUNK_BYTES)):
            self.wfile.write(piece)
            size += len(piece)
        return size

    def log_message(self, format: str, *arguments: object) -> None:  # noqa: A002 - the base class names it
        """Log nothing, because request paths contain object keys."""
