"""Unfinished loads pass between this version and the code of earlier releases, which is taken from git."""

from __future__ import annotations

import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import product
from unittest.mock import patch

import pytest
from typer.testing import CliRunner

from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings
from claim_check.testing.faults import Crash
from claim_check_ops.cli import app
from demo.waiting import wait_until
from tests.releases.released_code import CONSUME, PROJECT
from tests.support.effort import EVERYTHING
from tests.support.loads import check_loaded, file_of, load, load_as_in_0_3, loading_pipeline, unfinished_row
from tests.support.stored_data import SECONDS, Rejected

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ROWS = 12
INTERRUPTED_AT = 9
ERRORS = {"IN_PROGRESS": Crash, "FAILED": RuntimeError, "DEAD_LETTERED": Rejected}
"""What leaves a load in each state."""

REDRIVE = ["dlq", "redrive", "--go", "--settle=0s"]


@pytest.fixture
def pipeline(embedded_aws, store_url, monkeypatch):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    with loading_pipeline(embedded_aws, store_url, monkeypatch) as created:
        yield created


def consume(pipeline, handler):
    pipeline._deliver(pipeline.wired(wiring.consumer, ConsumerSettings, {}, handler=handler))


def interrupt(pipeline, error):
    """Load a part of the file an hour ago, so that its lease has ended."""

    def before_row(number):
        if number == INTERRUPTED_AT:
            raise error

    pipeline.ahead = -3600
    pipeline.publish(file_of(ROWS))
    with suppress(Crash):
        consume(pipeline, partial(load, before_row=before_row, size=1))
    pipeline.ahead = 0


def redrive_and_consume(pipeline):
    """The command waits for its canary, so a consumer runs beside it."""
    redriven = threading.Event()

    def consume_once():
        is_last = redriven.is_set()
        consume(pipeline, load)
        return is_last

    # The variables outlive the thread: creating a client fails if one is removed at the same moment.
    with patch.dict(os.environ, pipeline.variables(handler="orders:handle")), ThreadPoolExecutor(1) as pool:
        consumer = pool.submit(wait_until, consume_once, what="the redrive", timeout=SECONDS, interval=0.1)
        try:
            result = CliRunner().invoke(app, REDRIVE)
        finally:
            redriven.set()
    consumer.result()
    assert result.exit_code == 0, result.output


def combinations():
    """All of store, release and state; or half of them, in which any two values still meet."""
    for case in product(enumerate(["dynamodb", "postgres"]), enumerate(["0.2", "0.3"]), enumerate(ERRORS)):
        places, values = zip(*case, strict=True)
        if EVERYTHING or sum(places) % 2 == 0:
            yield values


@pytest.mark.parametrize("store_url, release, state", list(combinations()), indirect=["store_url"])
def test_an_earlier_release_rejects_an_unfinished_load_and_this_version_finishes_it(pipeline, releases, release, state):
    released = partial(releases.run, release, pipeline.variables(handler="orders:handle"))
    sqs = pipeline.aws.sqs
    interrupt(pipeline, ERRORS[state])
    before = unfinished_row(pipeline)
    assert (before.state, before.position.items) == (state, INTERRUPTED_AT - 1)
    if state == "DEAD_LETTERED":
        (copy,) = pipeline.receive(pipeline.dlq_url)
        sqs.send_message(QueueUrl=pipeline.queue_url, MessageBody=copy["Body"])
        sqs.delete_message(QueueUrl=pipeline.dlq_url, ReceiptHandle=copy["ReceiptHandle"])
        pipeline.in_flight += pipeline.receive(pipeline.queue_url)

    message = pipeline.in_flight.pop()
    printed = released(CONSUME, json.dumps({"Records": [pipeline._record(message)]}))
    assert "handled" not in printed
    assert '"Conflict"' in printed
    assert json.loads(printed.splitlines()[-1]) == {"batchItemFailures": []}
    sqs.delete_message(QueueUrl=pipeline.queue_url, ReceiptHandle=message["ReceiptHandle"])
    assert unfinished_row(pipeline) == before
    check_loaded(pipeline, before.position.items, finished=False)

    redrive_and_consume(pipeline)
    check_loaded(pipeline, ROWS)
    assert pipeline.in_flight + pipeline.receive(pipeline.dlq_url) == []


PAUSE = f"""
import json, os, sys
from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings
sys.path.append({str(PROJECT)!r})
from tests.support.loads import load_as_in_0_3

def handle(message, tx):
    def stop(number):
        message._deadline.stopping = number == {INTERRUPTED_AT}
    load_as_in_0_3(message, tx, stop)

consumer = wiring.consumer(ConsumerSettings.from_environment(os.environ), handler=handle)
consumer.handle_lambda(json.loads(sys.argv[1]), remaining_seconds=60)
"""


@pytest.mark.filterwarnings("ignore:Transaction.resumable is deprecated")
def test_a_load_that_release_0_3_has_paused_is_finished(pipeline, releases):
    pipeline.publish(file_of(ROWS))
    (message,) = pipeline.receive(pipeline.queue_url)
    event = json.dumps({"Records": [pipeline._record(message)]})
    releases.run("0.3", pipeline.variables(handler="orders:handle"), PAUSE, event)
    assert (unfinished_row(pipeline).last_code, unfinished_row(pipeline).position.items) == ("Paused", INTERRUPTED_AT)
    check_loaded(pipeline, INTERRUPTED_AT, finished=False)
    assert pipeline.aws.hidden_until(pipeline.queue_url)[message["MessageId"]] > time.time() + SECONDS / 2
    pipeline.in_flight.append(message)
    consume(pipeline, load_as_in_0_3)
    check_loaded(pipeline, ROWS)
