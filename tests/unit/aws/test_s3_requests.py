"""What uploads look like on the wire: their timeouts, and their signatures with and without awscrt."""

import hashlib
import io
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime
from urllib.parse import parse_qs, urlsplit

import boto3
import pytest
from botocore import auth
from botocore.exceptions import CredentialRetrievalError, TokenRetrievalError

from claim_check import AccessDenied, PayloadStore
from claim_check.aws.bucket_encryption import BucketEncryption
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.errors import PublishError, Unavailable
from claim_check.payloads import wiring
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


# --- Truncated responses ----------------------------------------------------------------------------------------------
# A connection that closes during a response's headers counts as an outage, not as the handler's failure.


def answer_once(listener, answer):
    connection, _ = listener.accept()
    with connection, connection.makefile("rb") as request:
        while request.readline().strip():
            pass
        connection.sendall(answer)


@pytest.mark.parametrize(
    "method, headers",
    [("open", b"Content-Ty"), ("head", b"Content-Ty"), ("head", b"Content-Length: 5\r\nLast-Modified: Th")],
)
def test_a_response_truncated_in_its_headers_raises_unavailable(method, headers):
    """The standard library takes the end of the connection for the end of the headers."""
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(60)
        client = boto3.client(
            "s3",
            "us-east-1",
            endpoint_url=f"http://127.0.0.1:{listener.getsockname()[1]}",
            aws_access_key_id="test",
            aws_secret_access_key="test",
        )
        pool.submit(answer_once, listener, b"HTTP/1.1 200 OK\r\n" + headers)
        with closing(client), pytest.raises(Unavailable, match="cut off"):
            getattr(S3ObjectStore(client), method)(bucket="payloads", key="key")


# --- Credentials ------------------------------------------------------------------------------------------------------
# Expired credentials are an outage, in every request to S3. Wrong ones are not, but the error names them.


CALLS = {
    "open": lambda store: store.open(bucket="bucket", key="key"),
    "head": lambda store: store.head(bucket="bucket", key="key"),
    "list": lambda store: list(store.pages(bucket="bucket")),
    "versions": lambda store: store.versions(bucket="bucket", key="key", most=1),
    "tags": lambda store: store.tags(bucket="bucket", key="key", version_id=None),
    "write": lambda store: store.start_upload(bucket="bucket", key="key", content_type="text/csv", metadata={}),
}


def refusal(code):
    return 400, {}, f"<Error><Code>{code}</Code></Error>".encode()


@pytest.fixture
def http_aws(monkeypatch):
    with scripted_aws(monkeypatch) as server:
        yield server


@pytest.mark.parametrize("code", ["ExpiredToken", "TokenRefreshRequired", "RequestTimeTooSkewed"])
def test_expired_credentials_are_an_outage(http_aws, code):
    http_aws.respond = lambda _: refusal(code)
    for call in CALLS.values():
        with pytest.raises(Unavailable, match=rf"credentials.*{code}"):
            call(wiring.payload_objects())


@pytest.mark.usefixtures("http_aws")
@pytest.mark.parametrize("error", [CredentialRetrievalError, TokenRetrievalError])
def test_credentials_that_cannot_be_renewed_are_an_outage(error):
    def sign(**_):
        raise error(provider="container-role", error_msg="no response")

    shared().s3.meta.events.register("before-sign", sign)
    with pytest.raises(Unavailable, match="credentials"):
        CALLS["open"](wiring.payload_objects())


@pytest.mark.parametrize("call, error", [("open", AccessDenied), ("write", PublishError)])
def test_invalid_credentials_raise_an_error_that_says_to_check_them(http_aws, call, error):
    http_aws.respond = lambda _: refusal("InvalidToken")
    with pytest.raises(error, match="Fix: check the AWS credentials"):
        CALLS[call](wiring.payload_objects())


def test_an_upload_is_retried_after_an_expired_token(http_aws):
    answers = [refusal("ExpiredToken"), (200, {}, b"")]
    http_aws.respond = lambda _: answers.pop(0)
    assert PayloadStore("bucket").put(b"abc").content_length == 3
    assert [request.method for request in http_aws.requests] == ["PUT", "PUT"]


def test_an_expired_token_is_not_mistaken_for_a_bucket_without_encryption(http_aws):
    http_aws.respond = lambda _: refusal("ExpiredToken")
    with pytest.raises(shared().s3.exceptions.ClientError, match="ExpiredToken"):
        BucketEncryption(shared().s3).default_of("bucket")
