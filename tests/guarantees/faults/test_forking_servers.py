"""Forked processes publish and stage while AWS rejects some requests. The queue has exactly what they reported."""

import http.client
import json
import random
import signal
import socket
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from claim_check.aws.session import Clients
from claim_check.outbox import wiring
from claim_check.settings import RelaySettings
from claim_check_ops.local.server import signal_group
from tests.support.effort import effort
from tests.support.scripted_aws import scripted_aws
from tests.support.tables import create_table
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

APP = Path(__file__).with_name("forking_app.py")
CALLS = effort(1600, sample=60)
WARM_UP = {f"{way}-s3-accepted-parent" for way in ("entry", "call", "stage")}
PATIENCE_SECONDS = effort(1200, sample=300)


def planned_calls(*, on_dynamodb):
    """The IDs of the events of each call: how it is sent, where its payload goes, and who rejects it."""
    draw = random.Random(1)

    def name(way, number):
        place = draw.choice(["inline", "s3"])
        refusers = ["S3"] if place == "s3" else []
        if way != "stage":
            refusers.append("Sqs")
        elif on_dynamodb:
            refusers.append("DynamoDb")
        fate = f"refusedBy{draw.choice(refusers)}" if refusers and draw.random() < 0.3 else "accepted"
        return f"{way}-{place}-{fate}-{number}"

    ways = ["entry", "call", "stage", "batch"] * (CALLS // 4)
    return [
        [name(way, f"{call}.{index}") for index in range(4 if way == "batch" else 1)] for call, way in enumerate(ways)
    ]


def forward(endpoint, request, body):
    headers = {name: value for name, value in request.headers.items() if name not in {"Expect", "Content-Length"}}
    with closing(http.client.HTTPConnection(urlsplit(endpoint).netloc, timeout=PATIENCE_SECONDS)) as connection:
        connection.request(request.method, request.path, body, headers)
        response = connection.getresponse()
        kept = {name: value for name, value in response.getheaders() if name.lower() in {"etag", "content-type"}}
        return response.status, kept, response.read()


def refuse_or_forward(endpoint, request):
    """SQS rejects either the whole call or single entries, as the ID says."""
    if request.method == "PUT" and b"refusedByS3" in request.body:
        return 400, {}, b"<Error><Code>KMS.DisabledException</Code></Error>"
    if request.service == "dynamodb" and b"refusedByDynamoDb" in request.body:
        return 400, {}, b'{"__type": "AccessDeniedException"}'
    if request.service != "sqs" or b"refusedBySqs" not in request.body:
        return forward(endpoint, request, request.body)
    if b"call-" in request.body:
        return 400, {}, b'{"__type": "com.amazonaws.sqs#KmsDisabled"}'
    call = json.loads(request.body)
    refused = [entry for entry in call["Entries"] if "refusedBySqs" in entry["MessageBody"]]
    answer = {}
    if accepted := [entry for entry in call["Entries"] if entry not in refused]:
        answer = json.loads(forward(endpoint, request, json.dumps(call | {"Entries": accepted}).encode())[2])
    answer["Failed"] = [{"Id": entry["Id"], "Code": "KmsDisabled", "SenderFault": True} for entry in refused]
    return 200, {}, json.dumps(answer).encode()


@contextmanager
def running(command, **options):
    """No child outlives the block, not even one that hangs."""
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            signal_group(process.pid, signal.SIGKILL)


def in_gunicorn(calls, folder, **options):
    """Workers are replaced after a few requests, so the busy parent forks throughout."""

    def post(names):
        with closing(http.client.HTTPConnection(*address, timeout=PATIENCE_SECONDS)) as connection:
            connection.request("POST", f"/?{','.join(names)}")
            return json.load(connection.getresponse())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=4", "--max-requests=10", "--timeout=300"]
        command += [f"--bind=fd://{listener.fileno()}", f"--pythonpath={APP.parent}", f"{APP.stem}:application"]
        with ThreadPoolExecutor(8) as callers, running(command, cwd=folder, pass_fds=[listener.fileno()], **options):
            listener.close()  # if gunicorn does not start, connections are refused
            return list(callers.map(post, calls))


def in_process_pool(calls, folder, **options):
    """Events, results and errors travel between the processes."""
    file = folder / "calls.json"
    file.write_text(json.dumps(calls))
    with running([sys.executable, APP, file], **options) as process:
        assert process.wait(PATIENCE_SECONDS) == 0
    return json.loads(file.read_text())


def drain(sqs, url):
    found = []
    while messages := sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=3600).get("Messages"):
        found += [json.loads(message["Body"])["messageId"] for message in messages]
    return found


@pytest.mark.parametrize("run", [in_gunicorn, in_process_pool])
def test_the_queue_has_exactly_what_was_reported_as_published(run, store_url, embedded_aws, tmp_path, monkeypatch):
    clients = Clients(embedded_aws.session)
    name = f"forks-{uuid.uuid4()}"
    clients.s3.create_bucket(Bucket=name)
    queue_url = clients.sqs.create_queue(QueueName=name)["QueueUrl"]
    producer = {"bucket": name, "queue_url": queue_url, "before_send_seconds": 3600}
    settings = {f"CLAIM_CHECK_{key.upper()}": str(value) for key, value in producer.items()} | {
        "CLAIM_CHECK_OUTBOX_NAME": "outbox",
        "CLAIM_CHECK_OUTBOX_TABLE": store_url or create_table(clients),
        "CLAIM_CHECK_OUTBOX_DESTINATIONS": json.dumps({"events": {"producer": producer}}),
        "CLAIM_CHECK_OUTBOX_TTL_SECONDS": "3600",
    }
    calls = planned_calls(on_dynamodb=store_url is None)

    with scripted_aws(monkeypatch) as front, (tmp_path / "output").open("w") as output:
        front.respond = partial(refuse_or_forward, embedded_aws.endpoint_url)
        endpoints = dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"), f"http://127.0.0.1:{front.server_port}")
        folders = dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(tmp_path))  # for gunicorn's own files
        answers = run(
            calls, tmp_path, env=embedded_aws.process_environment() | settings | endpoints | folders, stdout=output
        )
    relay = wiring.relay(RelaySettings.from_environment(settings), clients=clients)
    wait_until(lambda: not relay.run(remaining_seconds=300).pending, what="the outbox to be sent")

    reported = {name for answer in answers for name in answer["published"]}
    planned = {name for names in calls for name in names}
    assert set(drain(clients.sqs, queue_url)) == reported | WARM_UP
    assert reported == {name for name in planned if "accepted" in name}
    assert len(planned - reported) > len(planned) / 10
    assert len({answer["process"] for answer in answers}) > 4
