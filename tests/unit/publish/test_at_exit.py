"""A program can publish after its main thread has ended, when Python's thread pools accept no more work."""

import subprocess
import sys
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from claim_check.payloads.thread_pool import ThreadPool
from tests.support.publisher_shell import VARIABLES, publisher_shell

pytestmark = pytest.mark.slow

PROGRAM = """
import atexit, threading
from claim_check import Event, Producer
from claim_check.payloads.writer import PayloadWriter
from claim_check.settings import ProducerSettings
from claim_check.testing import InMemoryObjects
from claim_check.testing.world import Simulation

world = Simulation()
objects = InMemoryObjects(world.clock)
writer = PayloadWriter(objects, bucket="bucket", before_send_seconds=60, multipart_threshold=99, part_bytes=5 * 2**20)
settings = ProducerSettings(bucket="bucket", queue_url=world.queue_url, before_send_seconds=60)
producer = Producer(settings, writer, world.queues)

def publish():
    events = [Event("Filed", tenant_id="t", payload=b"x" * size) for size in [*range(10), 6_000_000]]
    print([result.content_length for result in producer.publish_batch(events)])
"""


@pytest.mark.parametrize(
    "ending",
    [
        "atexit.register(publish)",
        "threading.Thread(target=lambda: (threading.main_thread().join(), publish())).start()",
    ],
    ids=["atexit", "thread"],
)
def test_a_batch_and_an_upload_in_parts_are_published(ending):
    done = subprocess.run([sys.executable, "-c", PROGRAM + ending], capture_output=True, text=True, check=True)
    assert (done.stdout.strip(), done.stderr) == (str([*range(10), 6_000_000]), "")


def test_the_producer_can_be_used_for_the_first_time_at_exit(monkeypatch, tmp_path):
    program = f"""
import atexit, claim_check

@atexit.register
def publish():
    event = claim_check.Event.json(1, event_type="Filed", tenant_id="t")
    claim_check.Producer.from_environment({VARIABLES}).publish_batch([event] * 11)
"""
    with publisher_shell(monkeypatch, tmp_path) as aws:
        subprocess.run([sys.executable, "-c", program], check=True)
    assert [request.body.count(b"MessageBody") for request in aws.requests] == [10, 1]


def test_a_call_that_is_already_queued_does_not_also_run_on_the_callers_thread(monkeypatch):
    call = Mock()
    no_thread = RuntimeError("can't create new thread at interpreter shutdown")
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=no_thread))
    with ThreadPool(1) as pool, pytest.raises(RuntimeError, match="new thread"):
        pool.submit(call)
    call.assert_not_called()


def test_a_root_log_handler_can_publish_a_batch(monkeypatch, tmp_path):
    program = f"""
import logging, claim_check

producer = claim_check.Producer.from_environment({VARIABLES})

class Publishing(logging.Handler):
    def emit(self, record):
        if not record.name.startswith(("botocore", "urllib3")):
            event = claim_check.Event("Logged", tenant_id="t", payload=record.getMessage().encode())
            producer.publish_batch([event] * 2)

logging.basicConfig(level="DEBUG", handlers=[Publishing()])
logging.info("started")
"""
    with publisher_shell(monkeypatch, tmp_path) as aws:
        subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
    assert [request.service for request in aws.requests] == ["s3", "s3", "sqs"]


@pytest.mark.parametrize("patched, is_own_thread", [({"queue"}, True), ({"queue", "threading"}, False)])
def test_calls_run_on_the_callers_thread_after_importing_grequests(monkeypatch, patched, is_own_thread):
    monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched=patched.__contains__))
    with ThreadPool(2) as pool:
        assert (pool.submit(threading.get_ident).result() == threading.get_ident()) == is_own_thread
