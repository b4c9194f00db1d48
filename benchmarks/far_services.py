"""A stand-in for S3, SQS, and DynamoDB that responds with realistic latency to any number of concurrent requests.

A real local server would compete for CPU with the code being measured, and the emulator handles one request at a time.
AWS does neither. This server uses almost no CPU: it returns the same object for every GET, delivers each message once,
and accepts every write. It runs in its own process, which exits when its parent does.
"""

import json
import socketserver
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from benchmarks.far_queue import FarQueue
from benchmarks.figure import BenchmarkError

S3_SECONDS: Final = 0.050
SQS_SECONDS: Final = 0.020
DYNAMODB_SECONDS: Final = 0.005
CONNECTION_BYTES_PER_SECOND: Final = 90e6
FULL_TABLE: Final = "accounts"
"""The table that has an item for every key. All other tables are empty."""

_BURST: Final = 2**20
_BINARY: Final = "binary/octet-stream"
_MULTIPART_RESULT: Final = b"<Result><UploadId>0</UploadId></Result>"
"""The response both to starting a multipart upload and to completing it."""

_QUEUE: Final = FarQueue()
_HOST: Final = "127.0.0.1"
_ROOT: Final = Path(__file__).resolve().parents[1]
_STOP_SECONDS: Final = 5.0
_ETAG: Final = 'ETag: "unchanging"'
"""S3 always sends one. Without it, the library can't tie ranges to one object, and reads over a single connection."""


class _Answers(socketserver.StreamRequestHandler):
    """Serves the HTTP requests on one connection."""

    content = b""
    metadata_headers = ""
    s3_seconds = S3_SECONDS
    sqs_seconds = DYNAMODB_SECONDS
    other_seconds = DYNAMODB_SECONDS
    disable_nagle_algorithm = True

    def handle(self) -> None:
        """Respond to requests until the client closes the connection."""
        while request := self.rfile.readline().split():
            headers = dict(self._headers())
            if headers.get("expect") == "100-continue":
                self.request.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
            if request[0] == b"PUT":
                self._answer_put(headers)
                continue
            body = b"".join(self._body(headers))
            service, _, action = headers.get("x-amz-target", "").partition(".")
            if request[0] == b"GET":
                self._answer_get(headers.get("range"))
            elif request[0] == b"HEAD":
                _wait(self.s3_seconds)
                self.request.sendall(_head(_BINARY, len(self.content)))
            elif b"?upload" in request[1]:
                self._answer(self.s3_seconds, "application/xml", _MULTIPART_RESULT)
            elif service == "AmazonSQS":
                _wait(self.sqs_seconds / 2)  # a call takes effect halfway, which matters to a long poll
                self._answer_json(self.sqs_seconds / 2, _QUEUE.answer(action, json.loads(body)))
            else:
                self._answer_json(self.other_seconds, _table_answer(action, body))

    def _headers(self) -> Iterator[tuple[str, str]]:
        while line := self.rfile.readline().decode("latin-1").strip():
            name, _, value = line.partition(":")
            yield name.lower(), value.strip()

    def _body(self, headers: Mapping[str, str]) -> Iterator[bytes]:
        if headers.get("transfer-encoding") != "chunked":
            length = int(headers.get("content-length", "0"))
            for start in range(0, length, _BURST):
                yield self.rfile.read(min(_BURST, length - start))
            return
        while length := int(self.rfile.readline() or b"0", 16):  # over TLS, boto3 uploads in chunks
            yield self.rfile.read(length)
            self.rfile.readline()
        self.rfile.readline()

    def _answer_put(self, headers: Mapping[str, str]) -> None:
        began = time.monotonic()
        received = 0
        for piece in self._body(headers):
            received += len(piece)
            if received > _BURST:
                _wait_for_transfer(began, received)
        self._answer(self.s3_seconds, "application/xml", b"")

    def _answer_get(self, byte_range: str | None) -> None:
        first, last = (byte_range or "bytes=0-").removeprefix("bytes=").split("-")
        part = memoryview(self.content)[int(first) : int(last) + 1 if last else None]
        content_range = byte_range and f"bytes {first}-{int(first) + len(part) - 1}/{len(self.content)}"
        self._answer(self.s3_seconds, _BINARY, part, content_range)

    def _answer_json(self, seconds: float, answer: object) -> None:
        self._answer(seconds, "application/x-amz-json-1.0", json.dumps(answer).encode())

    def _answer(
        self, seconds: float, content_type: str, body: bytes | memoryview, content_range: str | None = None
    ) -> None:
        _wait(seconds)
        self.request.sendall(_head(content_type, len(body), content_range) + body[:_BURST])
        began = time.monotonic()
        for start in range(_BURST, len(body), _BURST):
            _wait_for_transfer(began, start + _BURST)
            self.request.sendall(body[start : start + _BURST])


def _table_answer(action: str, body: bytes) -> dict[str, Any]:
    if action == "GetItem" and (request := json.loads(body))["TableName"] == FULL_TABLE:
        return {"Item": request["Key"] | {"balance": {"N": "100"}, "owner": {"S": "Amara Okafor"}}}
    return {"Responses": {}} if action == "BatchGetItem" else {}


def _head(content_type: str, length: int, content_range: str | None = None) -> bytes:
    status = f"206 Partial Content\r\nContent-Range: {content_range}" if content_range else "200 OK"
    headers = f"Content-Type: {content_type}\r\nContent-Length: {length}\r\n{_ETAG}\r\n{_Answers.metadata_headers}"
    return f"HTTP/1.1 {status}\r\n{headers}\r\n".encode()


def _wait_for_transfer(began: float, size: int) -> None:
    time.sleep(max(0.0, began + size / CONNECTION_BYTES_PER_SECOND - time.monotonic()))


def _wait(seconds: float) -> None:
    if seconds:  # even a sleep of zero waits for a timer
        time.sleep(seconds)


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 256

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), ConnectionError | ssl.SSLError):  # a client may hang up at any point
            super().handle_error(request, client_address)


@contextmanager
def far_services(
    content: int | Path = 0,
    *,
    metadata: Mapping[str, str] | None = None,
    crc64: str | None = None,
    s3_seconds: float = S3_SECONDS,
    other_seconds: float = DYNAMODB_SECONDS,
    sqs_seconds: float | None = None,
    tls: tuple[Path, Path] | None = None,
) -> Iterator[str]:
    """Start a fake S3, SQS, and DynamoDB server in a new process, and yield its endpoint URL.

    Args:
        content: The S3 object to serve, as a number of zero bytes or the absolute path of a file.
        metadata: The object's user-defined metadata.
        crc64: The object's CRC-64/NVME, in base64.
        s3_seconds: The latency of S3.
        other_seconds: The latency of the other services.
        sqs_seconds: The latency of SQS. Defaults to ``other_seconds``.
        tls: A certificate and a key, to serve HTTPS.

    Raises:
        BenchmarkError: The server didn't start.
    """
    latencies = (s3_seconds, other_seconds, other_seconds if sqs_seconds is None else sqs_seconds)
    headers = "".join(f"x-amz-meta-{name}: {value}\r\n" for name, value in (metadata or {}).items())
    headers += f"x-amz-checksum-crc64nvme: {crc64}\r\n" if crc64 else ""
    process = subprocess.Popen(  # noqa: S603 - runs this project's code
        [sys.executable, "-m", "benchmarks.far_services", str(content), headers, *map(str, latencies), *(tls or ())],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=_ROOT,
        start_new_session=True,
    )
    with process:
        try:
            port = process.stdout.readline().decode().strip() if process.stdout else ""
            if not port:
                raise BenchmarkError("The stand-in for far services did not start; see above.")
            yield f"{'https' if tls else 'http'}://{_HOST}:{port}"
        finally:
            if process.stdin is not None:
                process.stdin.close()
            try:
                process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()


def serve(content: bytes, metadata_headers: str, latencies: Iterable[float], tls: Sequence[str]) -> None:
    """Run a fake S3, SQS, and DynamoDB server until standard input closes.

    The server prints its port number at startup, so that the parent process can connect.
    """
    _Answers.content = content
    _Answers.metadata_headers = metadata_headers
    _Answers.s3_seconds, _Answers.other_seconds, _Answers.sqs_seconds = latencies
    with _Server((_HOST, 0), _Answers) as server:
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*tls)
            server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        print(server.server_address[1], flush=True)
        sys.stdin.buffer.read()
        server.shutdown()


if __name__ == "__main__":
    serve(
        bytes(int(sys.argv[1])) if sys.argv[1].isdigit() else Path(sys.argv[1]).read_bytes(),
        sys.argv[2],
        map(float, sys.argv[3:6]),
        sys.argv[6:],
    )
