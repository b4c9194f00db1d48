"""One boto3 session, and one client per service, made when they are first used.

A session costs more than all its clients together, so a process has one. Timeouts are short and retries few: the
library retries on top, within bounds that count on `CALL_SECONDS` (`claim_check.retry`).
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import socket
import ssl
import sys
import threading
import time
import weakref
import zlib
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, lru_cache, partialmethod
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast
from urllib.parse import urlsplit

import boto3
from botocore import xform_name
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.httpsession import get_cert_path
from botocore.utils import get_environ_proxies
from urllib3.util import wait_for_read

from claim_check.limits import SQS_LONG_POLL_SECONDS

if TYPE_CHECKING:
    from mypy_boto3_cloudformation import CloudFormationClient
    from mypy_boto3_dynamodb import DynamoDBClient
    from mypy_boto3_s3 import S3Client
    from mypy_boto3_sqs import SQSClient

USER_AGENT: Final = "claim-check-sqs"
CONNECT_SECONDS: Final = 3
READ_SECONDS: Final = 10
S3_READ_SECONDS: Final = 20
POLL_READ_SECONDS: Final = SQS_LONG_POLL_SECONDS + READ_SECONDS
SDK_ATTEMPTS: Final = 3
_NO_RETRIES: Any = {"mode": "standard", "total_max_attempts": 1}
CALL_SECONDS: Final = SDK_ATTEMPTS * (CONNECT_SECONDS + READ_SECONDS) + 1 + 2
"""Longest that a small call takes: every attempt times out, and the SDK waits up to 1 s and 2 s in between."""


def config_for(service: str, *, tls: bool = True) -> Config:
    """How clients are set up.

    Bodies sent to S3 carry a SHA-256 of ours that S3 verifies, so over TLS the signature does not hash them once more.
    Answers are verified against the claim, not twice.
    """
    common: dict[str, Any] = {
        "connect_timeout": CONNECT_SECONDS,
        "read_timeout": S3_READ_SECONDS if service == "s3" else READ_SECONDS,
        "retries": {"mode": "standard", "total_max_attempts": SDK_ATTEMPTS},
        "max_pool_connections": 64,
        "tcp_keepalive": True,
        "user_agent_extra": USER_AGENT,
    }
    if service == "sqs":
        # What we send is typed and checked before; SQS checks it, too. It is a quarter of the CPU of a batch.
        common["parameter_validation"] = False
    if service == "s3":
        common |= {
            "signature_version": "s3v4",
            "s3": {"payload_signing_enabled": not tls},
            "request_checksum_calculation": "when_required",
            "response_checksum_validation": "when_required",
        }
    return Config(**common)


class Clients:
    """A session and its clients. Safe to share between threads."""

    def __init__(self, session: boto3.Session | None = None) -> None:
        """Use a session.

        Args:
            session: One's own, for other credentials or another Region; made when first needed if there is none.
        """
        self._session = session
        self._clients: dict[str, Any] = {}
        self._lock = threading.RLock()

    @property
    def session(self) -> boto3.Session:
        """The session."""
        with self._lock:
            self._session = self._session or boto3.Session()
            return self._session

    @property
    def s3(self) -> S3Client:
        """Client of S3."""
        client: S3Client = self.client("s3")
        return client

    @property
    def s3_signing(self) -> S3Client:
        """Client of S3 for presigned URLs: they name the bucket's Region, since a redirect would lose the body."""
        client: S3Client = self.client("s3", signing=True)
        return client

    @property
    def sqs(self) -> SQSClient:
        """Client of SQS."""
        client: SQSClient = self.client("sqs")
        return client

    @property
    def sqs_polling(self) -> SQSClient:
        """Client of SQS for long polls: it waits longer, and leaves repeating to its caller."""
        client: SQSClient = self.client("sqs", polling=True)
        return client

    @property
    def dynamodb(self) -> DynamoDBClient:
        """Client of DynamoDB."""
        client: DynamoDBClient = self.client("dynamodb")
        return client

    @property
    def cloudformation(self) -> CloudFormationClient:
        """Client of CloudFormation."""
        client: CloudFormationClient = self.client("cloudformation")
        return client

    def client(self, service: str, **options: bool) -> Any:  # noqa: ANN401 - narrowed by the properties
        """Client of a service by boto3's name; ``options`` as those of `make_client`."""
        name = " ".join((service, *options))
        with self._lock:
            if name not in self._clients:
                self._clients[name] = make_client(self.session, service, **options)
            return self._clients[name]


def make_client(session: boto3.Session, service: str, *, polling: bool = False, signing: bool = False) -> Any:  # noqa: ANN401 - boto3 makes client classes at run time
    """A client, set up for the endpoint that the session and the environment give it."""
    create: Any = session.client
    config = config_for(service)
    if polling:
        patient: Any = {"read_timeout": POLL_READ_SECONDS, "retries": _NO_RETRIES}
        config = config.merge(Config(**patient))
    client = create(service, config=config)
    if signing and (urlsplit(client.meta.endpoint_url).hostname or "").endswith(
        (".amazonaws.com", ".amazonaws.com.cn")
    ):
        # By default botocore signs for S3's global address, which redirects where a bucket is elsewhere.
        regional: Any = {"s3": {"addressing_style": "virtual"}}
        return create(service, config=config.merge(Config(**regional)))
    if service == "s3" and client.meta.endpoint_url.startswith("http://"):
        return create(service, config=config.merge(Config(s3={"payload_signing_enabled": True})))
    return client


@lru_cache(maxsize=1)
def shared() -> Clients:
    """The process's own clients."""
    return Clients()


# --- Calls without the client ----------------------------------------------------------------------------------------

_IDLE_SECONDS: Final = 20
"""An older connection may have been dropped without notice, for example while Lambda froze the process."""

_PAUSE_SECONDS: Final = 60
"""After a failure, only the client is used for so long: throttled requests must not be doubled."""

_INTERCEPTING: Final = ("aws_xray_sdk", "ddtrace", "moto", "newrelic", "opentelemetry.instrumentation.botocore")
"""Modules that trace or replace the calls of clients. As with a proxy, only the client is used then."""

_REFUSALS: Final = frozenset({"ConditionalCheckFailedException", "TransactionCanceledException"})
_JSON: Final = json.JSONEncoder(
    check_circular=False, separators=(",", ":"), default=lambda binary: base64.b64encode(binary).decode()
)


class _Signer(SigV4Auth):
    """Signs a request whose body is bytes, and whose headers are a `dict`: botocore's own types take much longer."""

    def payload(self, request: AWSRequest) -> str:
        return hashlib.sha256(cast("bytes", request.data)).hexdigest()

    def headers_to_sign(self, request: AWSRequest) -> Any:  # noqa: ANN401 - what the next method takes
        return {name.lower(): value for name, value in request.headers.items()}

    def canonical_headers(self, headers_to_sign: Any) -> str:  # noqa: ANN401 - see above
        return "\n".join([f"{name}:{value}" for name, value in sorted(headers_to_sign.items())])


@cache
def _tls_context(bundle: str | None) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=bundle or get_cert_path(verify=True))


def _chunks(response: BinaryIO) -> Iterator[bytes]:
    while size := int(response.readline().partition(b";")[0], 16):
        yield response.read(size + 2)[:size]
    while response.readline().strip():  # trailers
        pass


def _close(idle: deque[tuple[float, socket.socket]]) -> None:
    for _, connection in list(idle):
        connection.close()


class DirectClient:
    """A client of DynamoDB or SQS whose most frequent calls need a fraction of the CPU time of boto3.

    Credentials, endpoint and signature come from botocore. A call that is neither accepted nor refused by its
    condition is repeated through the client, with its retries and errors; each of these calls is safe to repeat.
    Binary values in answers stay encoded.
    See docs/explanation/decisions.md#frequent-calls-bypass-the-clients-of-boto3.
    """

    def __init__(self, clients: Clients, service: str, **options: bool) -> None:
        self._client = clients.client(service, **options)
        self._service = service
        self._credentials = clients.session.get_credentials()
        self._url = urlsplit(self._client.meta.endpoint_url)
        self._idle: deque[tuple[float, socket.socket]] = deque()
        weakref.finalize(self, _close, self._idle)
        bundle = os.environ.get("AWS_CA_BUNDLE") or os.environ.get("REQUESTS_CA_BUNDLE")
        self._tls = _tls_context(bundle) if self._url.scheme == "https" else None
        self._paused_until = float("inf") if get_environ_proxies(self._url.geturl()) else 0.0

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - an operation
        """Everything else is the client's."""
        return getattr(self._client, name)

    def _call(self, operation: str, **request: object) -> Any:  # noqa: ANN401 - the answer
        if time.monotonic() >= self._paused_until and sys.modules.keys().isdisjoint(_INTERCEPTING):
            with suppress(OSError, LookupError, TypeError, ValueError):
                status, answer = self._post(self._signed(operation, request))
                if status == HTTPStatus.OK:
                    return {name: value for name, value in answer.items() if value is not None}
                if (code := answer.get("__type", "").rpartition("#")[2]) in _REFUSALS:
                    error = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
                    raise ClientError(answer | error, operation)
            self._paused_until = time.monotonic() + _PAUSE_SECONDS
        return getattr(self._client, xform_name(operation))(**request)

    put_item = partialmethod(_call, "PutItem")
    update_item = partialmethod(_call, "UpdateItem")
    transact_write_items = partialmethod(_call, "TransactWriteItems")
    batch_get_item = partialmethod(_call, "BatchGetItem")
    receive_message = partialmethod(_call, "ReceiveMessage")
    delete_message_batch = partialmethod(_call, "DeleteMessageBatch")
    change_message_visibility_batch = partialmethod(_call, "ChangeMessageVisibilityBatch")

    def _signed(self, operation: str, parameters: object) -> AWSRequest:
        meta = self._client.meta
        request = AWSRequest("POST", meta.endpoint_url, data=_JSON.encode(parameters).encode())
        request.headers = {  # type: ignore[assignment]  # see `_Signer`
            "X-Amz-Target": f"{meta.service_model.metadata['targetPrefix']}.{operation}",
            "Content-Type": "application/x-amz-json-1.0",
            "Host": self._url.netloc,
        }
        if self._service == "sqs":
            request.headers["x-amzn-query-mode"] = "true"
        credentials: Any = self._credentials and self._credentials.get_frozen_credentials()
        _Signer(credentials, self._service, meta.region_name).add_auth(request)
        return request

    def _post(self, request: AWSRequest) -> tuple[int, Any]:
        """One request of HTTP/1.1. `http.client` needs much more CPU time."""
        content = cast("bytes", request.data)
        sent = [*request.headers.items(), ("User-Agent", USER_AGENT), ("Content-Length", len(content))]
        head = "".join(f"{name}: {value}\r\n" for name, value in sent)
        connection = self._connection()
        try:
            connection.sendall(f"POST {self._url.path or '/'} HTTP/1.1\r\n{head}\r\n".encode() + content)
            with connection.makefile("rb") as response:
                status, *lines = iter(lambda: response.readline().strip().lower(), b"")
                headers = {name: value for name, _, value in (line.partition(b":") for line in lines)}
                length = headers.get(b"content-length")
                body = response.read(int(length)) if length else b"".join(_chunks(response))
            answer = int(status.split()[1]), dict(json.loads(body))
        except BaseException:
            connection.close()
            raise
        self._idle.append((0 if b"close" in headers.get(b"connection", b"") else time.time(), connection))
        if b"x-amz-crc32" in headers and int(headers[b"x-amz-crc32"]) != zlib.crc32(body):
            raise ValueError("the answer is damaged")
        return answer

    def _connection(self) -> socket.socket:
        with suppress(IndexError):
            while True:
                used_at, connection = self._idle.pop()
                # An idle connection is readable only if the server has closed it.
                if time.time() - used_at < _IDLE_SECONDS and not wait_for_read(connection, timeout=0):
                    return connection
                connection.close()
        host, port = self._url.hostname, self._url.port or (443 if self._tls else 80)
        connection = socket.create_connection((host, port), CONNECT_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.settimeout(self._client.meta.config.read_timeout)
        return self._tls.wrap_socket(connection, server_hostname=host) if self._tls else connection
