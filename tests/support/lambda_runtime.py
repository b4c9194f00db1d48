"""Runs an asset as Lambda does: under AWS's runtime interface client, which polls a Runtime API on loopback.

See https://docs.aws.amazon.com/lambda/latest/dg/runtimes-api.html.
"""

import importlib.util
import json
import queue
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.metadata import distribution
from pathlib import Path
from typing import Any

from tests.support.waiting import wait_until

FUNCTION = "consumer"

_IN_THE_RUNTIME = (
    *("awslambdaric", "simplejson", "snapshot-restore-py"),
    *("boto3", "botocore", "jmespath", "python-dateutil", "s3transfer", "tzdata", "urllib3"),
)
"""The packages that Lambda provides besides the standard library. They don't include awscrt."""


def new_entry_point(name: str) -> Any:
    """Import a private copy of `claim_check.handlers` into this process, and return one of its entry points."""
    spec = importlib.util.find_spec("claim_check.handlers")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return getattr(module, name)


@dataclass(frozen=True)
class Invocation:
    """A successful invocation, and the lines that the function has logged since the previous one."""

    trace_id: str
    response: Any
    lines: list[str]


class _RuntimeApi(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Requests)
        self.events: queue.SimpleQueue[tuple[dict[str, str], bytes] | None] = queue.SimpleQueue()
        self.posted: list[tuple[str, bytes]] = []


class _Requests(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: _RuntimeApi

    def do_GET(self) -> None:
        if invocation := self.server.events.get():
            self._respond(200, *invocation)
        else:
            self.close_connection = True

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self._respond(202, {}, b"")
        self.server.posted.append((self.path, body))

    def _respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class RunningFunction:
    def __init__(self, api: _RuntimeApi, process: subprocess.Popen[bytes], log: Path, arn: str, timeout: int) -> None:
        """``timeout`` is the function's timeout, in seconds."""
        self._api = api
        self._process = process
        self._log = log
        self._arn = arn
        self._timeout = timeout
        self._lines_read = 0

    def invoke(self, event: object) -> Invocation:
        """Invoke it with a new trace, and wait for its response."""
        request_id = str(uuid.uuid4())
        trace_id = f"Root=1-6789abcd-{uuid.uuid4().hex[:24]};Parent=0123456789abcdef;Sampled=0;Lineage=1:a87bd80c:0"
        headers = {
            "Content-Type": "application/json",
            "Lambda-Runtime-Aws-Request-Id": request_id,
            "Lambda-Runtime-Deadline-Ms": str(int((time.time() + self._timeout) * 1000)),
            "Lambda-Runtime-Invoked-Function-Arn": self._arn,
            "Lambda-Runtime-Trace-Id": trace_id,
        }
        self._api.events.put((headers, json.dumps(event).encode()))
        wait_until(
            lambda: self._api.posted or self._process.poll() is not None, what="a response", timeout=self._timeout
        )
        assert self._api.posted, self._log.read_text()
        path, body = self._api.posted.pop()
        assert path == f"/2018-06-01/runtime/invocation/{request_id}/response", body
        lines = self._log.read_text().splitlines()[self._lines_read :]
        self._lines_read += len(lines)
        return Invocation(trace_id, json.loads(body), lines)


@contextmanager
def running_function(
    asset: Path, properties: Mapping[str, Any], variables: Mapping[str, str], folder: Path
) -> Iterator[RunningFunction]:
    """Start a function with the ``properties`` of its template. ``variables`` also name the Region and the endpoint."""
    runtime = _runtime_folder(folder / "runtime")
    log = folder / "function.log"
    region = variables["AWS_REGION"]
    with _RuntimeApi() as api, log.open("w") as output:
        threading.Thread(target=api.serve_forever, args=[0.01], daemon=True).start()
        environment = {
            "AWS_DEFAULT_REGION": region,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_EXECUTION_ENV": f"AWS_Lambda_{properties['Runtime']}",
            "AWS_LAMBDA_FUNCTION_MEMORY_SIZE": str(properties["MemorySize"]),
            "AWS_LAMBDA_FUNCTION_NAME": FUNCTION,
            "AWS_LAMBDA_FUNCTION_VERSION": "$LATEST",
            "AWS_LAMBDA_INITIALIZATION_TYPE": "on-demand",
            "AWS_LAMBDA_LOG_FORMAT": properties["LoggingConfig"]["LogFormat"],
            "AWS_LAMBDA_LOG_GROUP_NAME": f"/aws/lambda/{FUNCTION}",
            "AWS_LAMBDA_LOG_LEVEL": properties["LoggingConfig"].get("ApplicationLogLevel", "INFO"),
            "AWS_LAMBDA_LOG_STREAM_NAME": "2026/01/01/[$LATEST]0",
            "AWS_LAMBDA_RUNTIME_API": f"127.0.0.1:{api.server_port}",
            "AWS_SESSION_TOKEN": "test",
            "HOME": str(folder),  # without the files of a user
            "LAMBDA_RUNTIME_DIR": str(runtime),
            "LAMBDA_TASK_ROOT": str(asset),
            "LANG": "en_US.UTF-8",
            "PYTHONPATH": str(runtime),
            "TZ": ":UTC",
            "_HANDLER": properties["Handler"],
            **variables,
        }
        # -S hides this environment's packages, and -B leaves the asset as it is: in Lambda it is read-only.
        command = [sys.executable, "-S", "-B", "-m", "awslambdaric", properties["Handler"]]
        with subprocess.Popen(command, cwd=asset, env=environment, stdout=output, stderr=output) as process:
            try:
                arn = f"arn:aws:lambda:{region}:123456789012:function:{FUNCTION}"
                yield RunningFunction(api, process, log, arn, properties["Timeout"])
            finally:
                process.kill()
                api.events.put(None)
                api.shutdown()


def _runtime_folder(folder: Path) -> Path:
    folder.mkdir()
    for package in _IN_THE_RUNTIME:
        installed = distribution(package)
        for name in {file.parts[0] for file in installed.files or ()} - {"..", "__pycache__"}:
            (folder / name).symlink_to(str(installed.locate_file(name)))
    return folder
