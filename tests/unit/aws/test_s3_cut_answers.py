"""A connection that closes during a response's headers counts as an outage, not as the handler's failure."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import boto3
import pytest

from claim_check.aws.s3 import S3ObjectStore
from claim_check.errors import Unavailable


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
