"""`DirectWrites` sends what botocore sends, and leaves every failure to botocore."""

from __future__ import annotations

import json
import socket
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, cast

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from benchmarks.figures import peers
from benchmarks.pipeline import inline_record
from claim_check import lambda_handler
from claim_check.aws.dynamodb import DirectWrites, to_dynamodb
from claim_check.aws.session import USER_AGENT, Clients, shared
from tests.https_server import https_server

ITEM = to_dynamodb({"pk": "ä😀", "n": 1, "b": b"\0\xff", "bs": {b"1"}, "m": {"l": [None, True]}})
PUT = {"TableName": "inbox", "Item": ITEM}


class Server(ThreadingHTTPServer):
    """Records requests, and gives the prepared answers; then it accepts everything."""

    answers: list[tuple[int, bytes, str | None]]
    requests: list[tuple[Any, bytes]]
    connection: socket.socket

    def senders(self) -> list[str]:
        """Who sent each request."""
        return ["direct" if headers["User-Agent"] == USER_AGENT else "client" for headers, _ in self.requests]


class Answers(BaseHTTPRequestHandler):
    """Status 0 closes the connection."""

    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: Server

    def do_POST(self) -> None:
        """Answer."""
        self.server.requests.append((self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
        status, body, crc = self.server.answers.pop(0) if self.server.answers else (200, b"{}", None)
        self.close_connection, self.server.connection = not status, self.connection
        if status:
            head = f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\n" + (
                f"x-amz-crc32: {crc}\r\n" if crc else ""
            )
            self.wfile.write(f"{head}\r\n".encode() + body)


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    with Server(("127.0.0.1", 0), Answers) as made:
        made.answers, made.requests = [], []
        for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"):
            monkeypatch.setenv(f"AWS_{name}", "test")
        monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
        monkeypatch.setenv("no_proxy", "127.0.0.1,localhost")
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{made.server_port}")
        threading.Thread(target=made.serve_forever, args=[0.01], daemon=True).start()
        shared.cache_clear()
        yield made
        shared.cache_clear()
        made.shutdown()


@pytest.mark.parametrize(
    "operation, parameters",
    [
        ("put_item", PUT),
        ("update_item", {"TableName": "inbox", "Key": ITEM, "ReturnValues": "ALL_OLD"}),
        ("transact_write_items", {"TransactItems": [{"Put": PUT}], "ClientRequestToken": "1"}),
    ],
)
def test_a_request_is_that_of_botocore(server: Server, operation: str, parameters: dict[str, Any]) -> None:
    for client in (DirectWrites(shared()), shared().dynamodb):
        getattr(client, operation)(**parameters)
    assert server.senders() == ["direct", "client"]
    (headers, body), (expected, their_body) = server.requests
    assert json.loads(body) == json.loads(their_body)
    names = ["Content-Type", "Host", "X-Amz-Security-Token", "X-Amz-Target"]
    assert [headers.get_all(name) for name in names] == [expected.get_all(name) for name in names]
    signer = SigV4Auth(Credentials("test", "test"), "dynamodb", "eu-west-1")
    for sent, content in server.requests:  # as DynamoDB checks what arrives
        request = AWSRequest("POST", "/", {name: sent[name] for name in [*names, "X-Amz-Date"]}, content)
        request.context["timestamp"] = sent["X-Amz-Date"]
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        assert sent["Authorization"].endswith(signature)


@pytest.mark.parametrize(
    "code, name, value",
    [
        ("ConditionalCheckFailedException", "Item", {"pk": {"S": "1"}}),
        ("TransactionCanceledException", "CancellationReasons", [{"Code": "ConditionalCheckFailed"}]),
    ],
)
def test_a_refusal_is_that_of_botocore(server: Server, code: str, name: str, value: object) -> None:
    server.answers = [(400, json.dumps({"__type": f"com.amazonaws.dynamodb#{code}", name: value}).encode(), None)] * 2
    clients: list[Any] = [DirectWrites(shared()), shared().dynamodb]
    for client in clients:
        with pytest.raises(ClientError, match=code) as refused:
            client.put_item(**PUT)
        assert dict(refused.value.response)[name] == value
    assert server.senders() == ["direct", "client"]


@pytest.mark.parametrize(
    "answer",
    [
        (0, b"", None),
        (400, b'{"__type":"ThrottlingException"}', None),
        (503, b"<p>", None),
        (200, b"{", None),
        (200, b"{}", "1"),
    ],
)
def test_after_a_failure_the_client_is_used(server: Server, answer: tuple[int, bytes, str | None]) -> None:
    server.answers, direct = [answer], DirectWrites(shared())
    direct.put_item(**PUT)
    direct.put_item(**PUT)
    assert server.senders() == ["direct", "client", "client"]


@pytest.mark.parametrize(
    "setting, module, sender", [("true", "-", "direct"), ("false", "-", "client"), ("true", "ddtrace", "client")]
)
def test_a_consumer_writes_directly_unless_it_is_switched_off_or_traced(
    server: Server, monkeypatch: pytest.MonkeyPatch, setting: str, module: str, sender: str
) -> None:
    for name, value in (peers.SETTINGS | {"CLAIM_CHECK_DIRECT_WRITES": setting}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setitem(sys.modules, module, sys)
    lambda_handler(lambda *_: None)({"Records": [inline_record("1", 10)]}, peers._CONTEXT)
    assert server.senders() == [sender] * 2


@pytest.mark.usefixtures("server")
def test_the_certificate_of_the_endpoint_is_verified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with https_server(tmp_path) as (secure, certificate):
        monkeypatch.setenv("AWS_ENDPOINT_URL", secure.url(""))
        with pytest.raises(OSError, match="CERTIFICATE_VERIFY_FAILED"):
            DirectWrites(Clients())._connection()
        monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
        secure.RequestHandlerClass, answering = Answers, cast("Server", secure)
        answering.answers, direct = [], DirectWrites(Clients())
        assert [direct.put_item(**PUT), direct.put_item(**PUT)] == [{}, {}]
        assert Server.senders(answering) == ["direct"] * 2
        del direct


def test_a_connection_is_used_again_until_the_server_closes_it(server: Server) -> None:
    direct = DirectWrites(shared())
    direct.put_item(**PUT)
    first = server.connection
    direct.put_item(**PUT)
    assert server.connection is first
    first.shutdown(socket.SHUT_RDWR)
    direct.put_item(**PUT)
    assert server.senders() == ["direct"] * 3
