"""A real HTTPS server that misbehaves."""

import time
from contextlib import AbstractContextManager
from pathlib import Path

from demo import https_server as accepting
from demo.https_server import Accepting, HttpsServer


class Misbehaving(Accepting):
    """Misbehaves in the way that the request's path specifies."""

    def answer(self, kind: str) -> None:
        if kind == "early":
            self.send_error(413)
            return
        self.receive()
        if kind == "reset":
            self.connection.close()
        elif kind == "slow":
            time.sleep(15)
        elif kind == "drip":
            for _ in range(100):
                self.wfile.write(b"H")
                time.sleep(0.05)
        elif kind == "endless":
            while True:  # until the client has closed the connection
                self.wfile.write(b"HTTP/1.1 102 Processing\r\n\r\n")
        elif kind.startswith("malformed"):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\nno header\r\n\r\n")
        else:
            *interim, final = kind.split("-")
            for status in interim:
                self.wfile.write(f"HTTP/1.1 {status} Interim\r\nRetry-After: 99\r\n\r\n".encode())
            self.send_response(int(final))
            self.send_header("Retry-After", "2")
            self.send_header("Location", f"https://localhost:{self.connection.getsockname()[1]}/204")
            self.end_headers()
            self.wfile.write(b"x" * 100_000)


def https_server(folder: Path) -> AbstractContextManager[tuple[HttpsServer, Path]]:
    """The server, and the certificate that clients must trust."""
    return accepting.https_server(folder, Misbehaving)
