"""A loopback server that stands in for all AWS services, and environment variables that point to it."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from claim_check.aws.session import shared


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    headers: Message
    body: bytes

    @property
    def region(self) -> str:
        """The Region that the request was signed for."""
        return self.headers["Authorization"].split("/")[2]

    @property
    def service(self) -> str:
        """The service that the request was signed for."""
        return self.headers["Authorization"].split("/")[3]


class ScriptedAws(ThreadingHTTPServer):
    """Records requests. ``respond`` returns the status, the headers and the body of each response."""

    respond: Callable[[Request], tuple[int, dict[str, str], bytes]]
    requests: list[Request]


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: ScriptedAws

    def handle(self) -> None:
        with suppress(ConnectionError):  # a client may hang up once it has read the headers
            super().handle()

    def _respond(self) -> None:
        request = Request(
            self.command, self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"] or 0))
        )
        self.server.requests.append(request)
        status, headers, body = self.server.respond(request)
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_DELETE = do_GET = do_HEAD = do_POST = do_PUT = _respond  # noqa: N815 - names of the standard library

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def scripted_aws(monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedAws]:
    """Start the server. The environment has credentials, and sets the Region only in ``AWS_REGION``."""
    with ScriptedAws(("127.0.0.1", 0), _Handler) as server:
        server.requests = []
        server.respond = lambda _: (200, {}, b"")
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        monkeypatch.setenv("AWS_REGION", "eu-west-1")
        monkeypatch.delenv("AWS_DEFAULT_REGION", raising=False)
        monkeypatch.setattr("claim_check.aws.session.SDK_ATTEMPTS", 1)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        shared.cache_clear()
        try:
            yield server
        finally:
            shared.cache_clear()
            server.shutdown()
