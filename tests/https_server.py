"""A real HTTPS server that misbehaves."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager
from pathlib import Path

from demo import https_server as accepting
from demo.https_server import Accepting, HttpsServer


class Misbehaving(Accepting):
    """Behaves as the path of a request says."""

    def answer(self, kind: str) -> None:
        """Misbehave."""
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
        else:
            self.send_response(int(kind))
            self.send_header("Retry-After", "2")
            self.send_header("Location", f"https://localhost:{self.connection.getsockname()[1]}/204")
            self.end_headers()
            self.wfile.write(b"x" * 100_000)


def https_server(folder: Path) -> AbstractContextManager[tuple[HttpsServer, Path]]:
    """The server, and the certificate that clients must trust."""
    return accepting.https_server(folder, Misbehaving)
