"""Handlers that use real async clients and retry decorators. aioboto3 pins an older boto3, so it's installed apart."""

import json
import os
import subprocess
import sys
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.lambda_runtime import running_function
from tests.support.pages import ROOT
from tests.support.scripted_aws import scripted_aws
from tests.support.unlocked_packages import EXCLUDE_NEWER

FUNCTION = {
    "Runtime": "python3.15",
    "Handler": "tests.support.async_clients.entry_point",
    "MemorySize": 512,
    "Timeout": 120,
    "LoggingConfig": {"LogFormat": "JSON"},
}

RETRIED = """
import backoff, stamina, tenacity
from claim_check import Table
from claim_check.testing import run

for retry in (
    tenacity.retry(stop=tenacity.stop_after_attempt(2)),
    backoff.on_exception(backoff.constant, ConnectionError, interval=0, max_tries=2),
    stamina.retry(on=ConnectionError, attempts=2, wait_max=0),
):
    for is_async in (False, True):
        keys = ["second", "first"]

        def handle(_, tx):
            tx.put(Table("items", partition_key="id"), {"id": keys.pop()})
            if keys:
                raise ConnectionError

        async def handle_async(message, tx):
            handle(message, tx)

        result = run(retry(handle_async if is_async else handle), max_attempts=1)
        assert (keys, result.dead_lettered, result.writes) == ([], "HandlerFailed", []), result
"""

NESTED = """
import asyncio, sqlite3, sys
import nest_asyncio
from claim_check.testing import run

database = sqlite3.connect(":memory:")  # works only on this thread

async def query():
    async with asyncio.timeout(60):
        await asyncio.sleep(0)
    database.execute("SELECT 1")

async def nest(*_):
    asyncio.run(query())

async def use_a_thread(*_):
    await asyncio.to_thread(asyncio.run, asyncio.sleep(0))

async def apply(*_):
    task = asyncio.create_task(query())
    nest_asyncio.apply()
    await asyncio.gather(task, query())

if sys.argv[1] == "at import":
    nest_asyncio.apply()
for handler in (apply, apply, use_a_thread):
    assert run(handler, max_attempts=1).error is None
assert "nest_asyncio" in str(run(nest, max_attempts=1).error)
"""


@pytest.fixture(scope="module")
def search_path(tmp_path_factory):
    folder = tmp_path_factory.mktemp("packages")
    install = [sys.executable, "-m", "uv", "pip", "install", *EXCLUDE_NEWER, "--python", sys.executable]
    packages = ["aioboto3", "backoff", "httpx", "nest-asyncio", "stamina", "tenacity"]
    subprocess.run([*install, "--target", folder, *packages], check=True)
    return os.pathsep.join([str(folder), str(ROOT), *filter(None, sys.path)])


class Service(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.requests.append((self.client_address, json.loads(body)["TableName"] if "{" in body else body))
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_):
        pass


@pytest.mark.skipif(sys.platform != "linux", reason="awslambdaric runs only on Linux")
def test_clients_at_module_level_call_a_service_once_for_each_event(search_path, tmp_path):
    places = ["one message", "threads", "worker", "load", "test kit"] * 2
    batches = [[f"event-{batch}-{number}" for number in range(10)] for batch in range(len(places))]
    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as service:
        service.requests = []
        threading.Thread(target=service.serve_forever, args=[0.01], daemon=True).start()
        variables = {
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "PYTHONPATH": search_path,
            "SERVICE_URL": f"http://127.0.0.1:{service.server_port}",
        }
        with running_function(tmp_path, FUNCTION, variables, tmp_path) as function:
            for place, names in zip(places, batches, strict=True):
                invocation = function.invoke({"place": place, "names": names})
                assert invocation.response == 10, (place, invocation.lines)
        service.shutdown()
    assert Counter(name for _, name in service.requests) == {name: 2 for names in batches for name in names}
    assert len({connection for connection, _ in service.requests}) < 50, "connections outlive their messages"


def test_a_second_try_may_not_write_again(search_path):
    subprocess.run([sys.executable, "-c", RETRIED], env=os.environ | {"PYTHONPATH": search_path}, check=True)


@pytest.mark.parametrize("when", ["at import", "in the handler"])
def test_nest_asyncio_is_harmless_until_a_handler_nests_a_run(search_path, when):
    environment = os.environ | {"PYTHONPATH": search_path}
    subprocess.run([sys.executable, "-c", NESTED, when], env=environment, check=True, timeout=120)


# --- vcrpy ------------------------------------------------------------------------------------------------------------
# vcrpy replaces botocore's connections, which the library extends to add a timeout for sending.


PROGRAM = """
import vcr
from claim_check.aws.session import shared

for key in ("first", "first", "second", "second"):
    with vcr.use_cassette(f"{key}.yaml"):
        shared().s3.put_object(Bucket="payloads", Key=key, Body=b"content")
shared().s3.put_object(Bucket="payloads", Key="live", Body=b"content")
"""


def test_s3_calls_are_recorded_and_replayed_with_one_cassette_after_another(tmp_path, monkeypatch):
    install = [sys.executable, "-m", "uv", "pip", "install", *EXCLUDE_NEWER, "--python", sys.executable]
    subprocess.run([*install, "--target", tmp_path / "packages", "vcrpy>=10"], check=True)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "packages"), prepend=os.pathsep)
    with scripted_aws(monkeypatch) as aws:
        subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, check=True)
    assert [request.path for request in aws.requests] == ["/payloads/first", "/payloads/second", "/payloads/live"]
