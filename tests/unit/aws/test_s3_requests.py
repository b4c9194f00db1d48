"""What uploads look like on the wire: their timeouts, and their signatures with and without awscrt."""

import hashlib
import io
import socket
import ssl
from datetime import UTC, datetime
from urllib.parse import parse_qs, urlsplit

import pytest
from botocore import auth

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.errors import PublishError
from tests.support.https_server import https_server
from tests.support.scripted_aws import scripted_aws

CONTENT = b"content" * 10_000
OBJECT = {"bucket": "payloads", "key": "tenants/ä b+c", "content_type": "text/plain", "metadata": {"tenant": "t"}}
PAYLOAD = {"content_length": len(CONTENT), "sha256": hashlib.sha256(CONTENT).hexdigest()}
WITHOUT_CRT = {"s3v4": auth.S3SigV4Auth, "s3v4-query": auth.S3SigV4QueryAuth}


@pytest.fixture(params=["http", "https"])
def aws(request, monkeypatch, tmp_path):
    with scripted_aws(monkeypatch) as server:
        if request.param == "http":
            yield server
            return
        with https_server(tmp_path) as (secure, certificate):
            secure.RequestHandlerClass = server.RequestHandlerClass
            secure.requests = server.requests
            secure.respond = server.respond
            monkeypatch.setenv("AWS_ENDPOINT_URL", secure.url(""))
            monkeypatch.setenv("AWS_CA_BUNDLE", str(certificate))
            yield server


@pytest.fixture
def s3(aws):  # noqa: ARG001 - sets the endpoint
    client = Clients().s3
    yield client
    client.close()


def test_an_upload_may_stall_for_20_seconds_and_must_connect_in_3(s3, monkeypatch):
    timeouts = {"connect": [], "sendall": []}

    def record(kind, name):
        original = getattr(kind, name)

        def recording(connection, *arguments):
            if connection.gettimeout() is not None:  # the server has no timeout
                timeouts[name].append(connection.gettimeout())
            return original(connection, *arguments)

        monkeypatch.setattr(kind, name, recording)

    record(socket.socket, "connect")
    record(socket.socket, "sendall")
    record(ssl.SSLSocket, "sendall")
    for _ in ("a new connection", "the same again"):
        S3ObjectStore(s3).put_if_absent(body=io.BytesIO(CONTENT), **OBJECT, **PAYLOAD)
    assert set(timeouts["connect"]) == {3}
    assert set(timeouts["sendall"]) == {20}


def test_uploads_and_presigned_urls_are_the_same_with_and_without_awscrt(aws, s3, monkeypatch):
    """The CLI and the tests have awscrt, with which botocore signs; Lambda does not."""
    for module in ("botocore.auth", "botocore.crt.auth"):
        monkeypatch.setattr(f"{module}.get_current_datetime", lambda **_: datetime(2026, 1, 1, tzinfo=UTC))
    store = S3ObjectStore(s3)

    def upload_and_grant():
        store.put_if_absent(body=io.BytesIO(CONTENT), **OBJECT, **PAYLOAD)
        request = aws.requests[-1]
        headers = {name.lower(): value for name, value in request.headers.items() if name != "amz-sdk-invocation-id"}
        grant = store.sign_put(tags={"state": "new"}, expires_seconds=60, **OBJECT, **PAYLOAD)
        url = urlsplit(grant.url)
        return request.path, headers, request.body, url.path, parse_qs(url.query), grant.headers

    assert auth.AUTH_TYPE_MAPS["s3v4"].__module__ == "botocore.crt.auth"
    with_crt = upload_and_grant()
    monkeypatch.setattr(auth, "AUTH_TYPE_MAPS", auth.AUTH_TYPE_MAPS | WITHOUT_CRT)
    assert upload_and_grant() == with_crt


class Unreadable(io.BytesIO):
    """Fails as the library's readers do if a file changes."""

    def read(self, *_):
        raise PublishError("the file has changed")

    readinto = read


def test_an_error_reading_the_payload_reaches_the_caller(s3):
    """Without TLS, the signer reads the payload."""
    with pytest.raises(PublishError, match="the file has changed"):
        S3ObjectStore(s3).put_if_absent(body=Unreadable(CONTENT), **OBJECT, **PAYLOAD)
