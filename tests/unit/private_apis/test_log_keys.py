"""The keys that a handler appends to a Powertools logger stay with its own message."""

import json
import subprocess
import sys
import threading
import uuid

import pytest
from aws_lambda_powertools import Logger

from tests.support.harness import Fakes

IDS = [f"order-{number}" for number in range(5)]


def new_service():
    return f"service-{uuid.uuid4()}"


def lines_of(capsys):
    return list(map(json.loads, capsys.readouterr().out.splitlines()))


def deliver_together(handler, *, concurrency=5):
    world = Fakes()
    for identity in IDS:
        world.send(world.envelope(identity=identity))
    world.deliver(world.consumer(handler, concurrency=concurrency))


def append_and_log(logger, identity, wait):
    logger.append_keys(order=identity)
    wait()
    logger.info(identity)


def correlate_and_log(logger, identity, wait):
    logger.set_correlation_id(identity)
    wait()
    logger.info(identity, order=logger.get_correlation_id())


def log_in_a_block(logger, identity, wait):
    with logger.append_context_keys(order=identity):
        wait()
        logger.info(identity)


@pytest.mark.parametrize("log", [append_and_log, correlate_and_log, log_in_a_block])
def test_appended_log_keys_do_not_leak_between_concurrent_messages(capsys, log):
    logger = Logger(service=new_service())
    logger.append_keys(stage="test")
    together = threading.Barrier(5, timeout=30)
    deliver_together(lambda message, _: log(logger, message.idempotency_key, together.wait))
    logger.info("afterwards")
    *lines, last = lines_of(capsys)
    assert sorted((line["message"], line["order"], line["stage"]) for line in lines) == [(i, i, "test") for i in IDS]
    assert (last["stage"], last.keys() & {"order", "correlation_id"}) == ("test", set())


@pytest.mark.parametrize("method", ["append_keys", "thread_safe_append_keys"])
def test_a_logger_created_in_the_handler_has_no_keys_from_the_previous_message(capsys, method):
    service = new_service()

    def handle(message, _tx):
        logger = Logger(service=service)
        logger.info("begins")
        getattr(logger, method)(order=message.idempotency_key)

    deliver_together(handle, concurrency=1)
    assert [(line["service"], line.get("order")) for line in lines_of(capsys)] == [(service, None)] * 5


FIRST_IMPORT = """
from claim_check.testing import run

def handle(message):
    from aws_lambda_powertools import Logger

    logger = Logger(service="shop")
    logger.info("begins")
    logger.append_keys(order=message.message_id)

run(handle)
run(handle)
"""


def test_a_handler_that_is_the_first_to_import_powertools_leaves_no_keys():
    lines = subprocess.check_output([sys.executable, "-c", FIRST_IMPORT], text=True).splitlines()
    assert [json.loads(line).get("order") for line in lines] == [None, None]
