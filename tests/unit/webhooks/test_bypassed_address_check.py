"""A webhook is never sent to an unchecked address, even if urllib3 stops calling the method that checks it."""

import socket
import time

import pytest

from claim_check.errors import Unavailable
from claim_check.webhooks import https
from tests.support.demo_code import https_server


@pytest.fixture(autouse=True)
def _ignored_hook(monkeypatch):
    monkeypatch.delattr(https._Connection, "_new_conn")
    yield
    https._tls.cache_clear()


def assert_bypass_is_reported(port):
    with pytest.raises(Unavailable, match="bypassed the check for a public address"):
        https.post(f"https://localhost:{port}/", b"{}", {}, allow_private=False, now=time.time(), on_slow=lambda: None)


def test_no_connection_is_opened():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert_bypass_is_reported(listener.getsockname()[1])
        listener.settimeout(0)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_no_request_is_sent_if_urllib3_ignores_the_socket_options_too(monkeypatch, tmp_path):
    monkeypatch.setattr(https, "_INVALID_SOCKET_OPTIONS", [])
    with https_server(tmp_path) as (server, certificate):
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        https._tls.cache_clear()
        assert_bypass_is_reported(server.server_port)
        assert server.requests == []
