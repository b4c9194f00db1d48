"""Objects created before a fork work in the child, and share no connection, lock, thread, or metric with the parent."""

import io
import json
import os
import threading
import uuid
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import boto3
import pytest
from botocore.credentials import RefreshableCredentials

from claim_check import Event, Producer
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.aws.session import Clients, shared
from claim_check.metrics import Metric
from claim_check.private_apis.botocore_fixes import refresh_per_process
from claim_check.runtime import Deadline, Runtime
from claim_check.sharing.permits import Permits
from claim_check.telemetry.gathered_metrics import GatheredMetrics, emitted_at_end
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.forks import FORKS_WITH_THREADS, PATIENCE_SECONDS, in_child
from tests.support.harness import Fakes, settings
from tests.support.scripted_aws import scripted_aws

pytestmark = [FORKS_WITH_THREADS, pytest.mark.partly_slow(keep_every=7)]

ACCEPTED = b'{"Successful": [{"Id": "0", "MessageId": "m"}]}'


@pytest.fixture
def aws(monkeypatch):
    """``connections`` has the server's thread for each request: one for each connection."""

    def respond(request):
        server.connections.append(threading.current_thread())
        return 200, {}, b"" if request.service == "s3" else ACCEPTED

    with scripted_aws(monkeypatch) as server:
        server.connections = []
        server.respond = respond
        yield server


@contextmanager
def held_by_another_thread(lock):
    """``lock`` is any context manager."""
    held = threading.Event()
    release = threading.Event()

    def hold():
        with lock:
            held.set()
            release.wait()

    thread = threading.Thread(target=hold)
    thread.start()
    try:
        assert held.wait(PATIENCE_SECONDS)
        yield
    finally:
        release.set()
        thread.join()


def publishing(**variables):
    least = {"BUCKET": "bucket", "QUEUE_URL": "https://sqs/1/queue", "BEFORE_SEND_SECONDS": "1"} | variables
    producer = Producer.from_environment({f"CLAIM_CHECK_{name}": value for name, value in least.items()})
    return lambda: producer.publish(Event.json(1, event_type="Noted", tenant_id="acme")).sqs_message_id


def putting(client):
    return lambda: client.put_item(TableName="inbox", Item={})


def through_a_proxy(monkeypatch):
    monkeypatch.setenv("http_proxy", os.environ["AWS_ENDPOINT_URL"])
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    return putting(shared().dynamodb)


def without_the_internals_of_botocore(_):
    client = shared().dynamodb
    http_session = client._endpoint.http_session

    class Renamed:
        send = http_session.send
        close = http_session.close

    client._endpoint.http_session = Renamed()
    return putting(client)


CALLS = {
    "send": lambda _: publishing(),
    "write": lambda _: putting(shared().dynamodb),
    "S3": lambda _: lambda: bool(shared().s3.put_object(Bucket="bucket", Key="key", Body=b"1")),
    "own session": lambda _: putting(Clients(boto3.Session(region_name="eu-west-1")).dynamodb),
    "proxy": through_a_proxy,
    "changed botocore": without_the_internals_of_botocore,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", CALLS)
def test_each_process_opens_and_reuses_its_own_connection(aws, monkeypatch, kind):
    call = CALLS[kind](monkeypatch)
    call()
    in_child(lambda: [call(), in_child(call), call()])
    call()
    parent, child, grandchild, child_again, parent_again = aws.connections
    assert len({parent, child, grandchild}) == 3
    assert (child_again, parent_again) == (child, parent)


def test_a_client_keeps_its_event_hooks_after_a_fork(aws):
    client = shared().dynamodb
    client.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("X-Team", "billing"))
    in_child(putting(client))
    assert aws.requests[0].headers["X-Team"] == "billing"


def pools_of(clients):
    return clients.sqs._endpoint.http_session._manager.pools


LOCKS = {
    "of the clients": lambda clients: clients._lock.get(),
    "of botocore's pools": lambda clients: pools_of(clients).lock,
    "of a pool": lambda clients: next(iter(pools_of(clients)._container.values())).pool.mutex,
}


@pytest.mark.usefixtures("aws")
@pytest.mark.parametrize("lock", LOCKS)
def test_a_lock_that_is_held_at_the_fork_does_not_block_the_child(lock):
    def publish_with_a_new_producer():
        return publishing()()

    publish_with_a_new_producer()
    with held_by_another_thread(LOCKS[lock](shared())):
        assert in_child(publish_with_a_new_producer) == "m"


def test_the_child_refreshes_credentials_that_the_parent_was_refreshing(aws, monkeypatch):
    def refresh():
        expiry = datetime.now(UTC) + timedelta(hours=1)
        return {"access_key": "renewed", "secret_key": "test", "token": "test", "expiry_time": expiry.isoformat()}

    expired = RefreshableCredentials("test", "test", "test", datetime.now(UTC), refresh, "test")
    monkeypatch.setattr(shared()._own_core(), "get_credentials", lambda: expired)
    publish = publishing()
    with held_by_another_thread(expired._refresh_lock):
        in_child(publish)
    assert "renewed" in aws.requests[0].headers["Authorization"]


def test_the_child_can_take_the_lock_of_credentials_whatever_botocore_calls_it():
    credentials = SimpleNamespace(_renamed_lock=threading.Lock())
    refresh_per_process(credentials)
    with held_by_another_thread(credentials._renamed_lock):
        assert in_child(lambda: credentials._renamed_lock.acquire(blocking=False))


def test_a_consumer_that_ran_in_the_parent_still_works_in_the_child():
    world = Fakes()
    consumer = world.consumer(lambda *_: None)

    def handle_one():
        sent = world.send()
        world.deliver(consumer)
        return world.row(sent).state

    assert [handle_one(), in_child(handle_one)] == ["COMPLETED", "COMPLETED"]


def test_memory_reserved_by_the_parent_is_available_in_the_child():
    permits = Permits(settings(payload_access="memory", memory_budget_bytes=10))

    def is_granted():
        with permits.hold(10, Deadline(Runtime(), 0.01)) as permit:
            return permit is not None

    with permits.hold(10, Deadline(Runtime(), 3600)):
        assert [is_granted(), in_child(is_granted)] == [False, True]


def test_a_metric_is_emitted_only_by_the_process_that_counted_it(capfd):
    telemetry = PowertoolsTelemetry(service="forks")

    def count_and_flush(value):
        telemetry.count(Metric.PUBLISHED, value)
        telemetry.flush()

    telemetry.count(Metric.PUBLISHED, 1)
    with held_by_another_thread(telemetry._lock.get()):
        in_child(lambda: count_and_flush(10))
    count_and_flush(100)
    assert [json.loads(line)["Published"] for line in capfd.readouterr().out.splitlines()] == [[10], [101]]


def test_a_process_forked_from_a_handler_flushes_its_own_metrics():
    recorded = RecordedTelemetry()
    telemetry = GatheredMetrics(recorded)

    def publish():
        telemetry.count(Metric.PUBLISHED)
        telemetry.flush()
        return recorded.flushed

    with emitted_at_end():
        assert in_child(publish) == [{Metric.PUBLISHED: 1}]


def test_a_fork_waits_until_a_log_line_is_fully_written(monkeypatch):
    """Otherwise the child inherits the lock inside the stream that the line is written to."""
    writing = threading.Event()
    forked = threading.Event()
    stream_lock = threading.Lock()

    class Stream(io.StringIO):
        def write(self, line):
            with stream_lock:
                if "parent" in line:
                    writing.set()
                    forked.wait(0.3)

    monkeypatch.setattr("sys.stdout", Stream())
    telemetry = PowertoolsTelemetry(service=f"forks-{uuid.uuid4()}")  # Powertools keeps a service's first stream
    thread = threading.Thread(target=telemetry.log, args=["error", "parent"])
    thread.start()
    assert writing.wait(PATIENCE_SECONDS)
    try:
        assert in_child(stream_lock.locked) is False
    finally:
        forked.set()
        thread.join()
