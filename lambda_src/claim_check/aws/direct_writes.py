"""Sends the writes of a consumer to DynamoDB with a fraction of the CPU time that a client of boto3 needs.

Credentials, endpoint and signature come from botocore. A write that is neither accepted nor refused by its condition is
repeated through the client, with its retries and errors; every write of an inbox is safe to repeat.
See docs/explanation/decisions.md#the-inbox-writes-without-the-client-of-boto3.
"""

from __future__ import annotations

import base64
import json
import os
import socket
import ssl
import sys
import time
import zlib
from collections import deque
from contextlib import suppress
from functools import partialmethod
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import urlsplit

from botocore import xform_name
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.exceptions import ClientError
from botocore.httpsession import get_cert_path
from botocore.utils import get_environ_proxies
from urllib3.util import wait_for_read

from claim_check.aws.session import CONNECT_SECONDS, READ_SECONDS, USER_AGENT

if TYPE_CHECKING:
    from claim_check.aws.session import Clients

_IDLE_SECONDS: Final = 20
"""An older connection may have been dropped without notice, for example while Lambda froze the process."""

_PAUSE_SECONDS: Final = 60
"""After a failure, only the client is used for so long: throttled requests must not be doubled."""

_INTERCEPTING: Final = ("aws_xray_sdk", "ddtrace", "moto", "newrelic", "opentelemetry.instrumentation.botocore")
"""Modules that trace or replace the calls of clients. As with a proxy, only the client is used then."""

_REFUSALS: Final = frozenset({"ConditionalCheckFailedException", "TransactionCanceledException"})
_JSON: Final = json.JSONEncoder(separators=(",", ":"), default=lambda binary: base64.b64encode(binary).decode())


class DirectWrites:
    """A client of DynamoDB. Binary attributes in its answers to writes stay encoded; inbox rows have none."""

    def __init__(self, clients: Clients) -> None:
        self._client: Any = clients.dynamodb
        self._credentials = clients.session.get_credentials()
        self._url = urlsplit(self._client.meta.endpoint_url)
        self._idle: deque[tuple[float, socket.socket]] = deque()
        self._tls = None
        if self._url.scheme == "https":
            bundle = os.environ.get("AWS_CA_BUNDLE") or os.environ.get("REQUESTS_CA_BUNDLE")
            self._tls = ssl.create_default_context(cafile=bundle or get_cert_path(verify=True))
        self._paused_until = float("inf") if get_environ_proxies(self._url.geturl()) else 0.0

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - an operation
        """Everything else is the client's."""
        return getattr(self._client, name)

    def _write(self, operation: str, **request: object) -> Any:  # noqa: ANN401 - the answer
        if time.monotonic() >= self._paused_until and sys.modules.keys().isdisjoint(_INTERCEPTING):
            with suppress(OSError, LookupError, TypeError, ValueError):
                status, answer = self._post(self._signed(operation, request))
                if status == HTTPStatus.OK:
                    return answer
                if (code := answer.get("__type", "").rpartition("#")[2]) in _REFUSALS:
                    error = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
                    raise ClientError(answer | error, operation)
            self._paused_until = time.monotonic() + _PAUSE_SECONDS
        return getattr(self._client, xform_name(operation))(**request)

    put_item = partialmethod(_write, "PutItem")
    update_item = partialmethod(_write, "UpdateItem")
    transact_write_items = partialmethod(_write, "TransactWriteItems")

    def _signed(self, operation: str, parameters: object) -> AWSRequest:
        headers = {
            "X-Amz-Target": f"DynamoDB_20120810.{operation}",
            "Content-Type": "application/x-amz-json-1.0",
            "Host": self._url.netloc,
        }
        request = AWSRequest("POST", self._url.geturl(), headers, _JSON.encode(parameters).encode())
        credentials: Any = self._credentials and self._credentials.get_frozen_credentials()
        SigV4Auth(credentials, "dynamodb", self._client.meta.region_name).add_auth(request)
        return request

    def _post(self, request: AWSRequest) -> tuple[int, Any]:
        """One request of HTTP/1.1, whose answer must have a length. `http.client` needs much more CPU time."""
        content = cast("bytes", request.data)
        sent = [*request.headers.items(), ("User-Agent", USER_AGENT), ("Content-Length", len(content))]
        head = "".join(f"{name}: {value}\r\n" for name, value in sent)
        connection = self._connection()
        try:
            connection.sendall(f"POST {self._url.path or '/'} HTTP/1.1\r\n{head}\r\n".encode() + content)
            with connection.makefile("rb") as response:
                status, *lines = iter(lambda: response.readline().strip().lower(), b"")
                headers = {name: value for name, _, value in (line.partition(b":") for line in lines)}
                body = response.read(int(headers[b"content-length"]))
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
                if time.time() - used_at < _IDLE_SECONDS and not wait_for_read(
                    connection, timeout=0
                ):  # or it was closed
                    return connection
                connection.close()
        host, port = self._url.hostname, self._url.port or (443 if self._tls else 80)
        connection = socket.create_connection((host, port), CONNECT_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.settimeout(READ_SECONDS)
        return self._tls.wrap_socket(connection, server_hostname=host) if self._tls else connection

    def __del__(self) -> None:
        """Close the connections."""
        for _, connection in vars(self).get("_idle", ()):
            connection.close()
