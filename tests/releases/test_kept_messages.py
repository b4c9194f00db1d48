"""Earlier releases work with rows whose messages are compressed, copied, or missing."""

from __future__ import annotations

import json
import os
import time
from dataclasses import replace
from functools import partial

import pytest
from typer.testing import CliRunner

from benchmarks.orders import order_event
from claim_check import PermanentError
from claim_check_ops.cli import app
from claim_check_ops.shell.terminal import iso
from tests.releases.released_code import CONSUME
from tests.support.stored_data import TENANT, Pipeline

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ORDER = replace(order_event(1000, 0), tenant_id=TENANT, message_id="order")
COMMAND = "from claim_check_ops.cli import app; app()"


@pytest.fixture
def pipeline(embedded_aws, monkeypatch):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    with Pipeline(embedded_aws, "kept") as created:
        yield created


def rerun(pipeline, *, code):
    line = ["inbox", "rerun", "--before", iso(time.time()), "--json"]
    result = CliRunner().invoke(app, line, env=pipeline.variables(handler="orders:handle"))
    assert result.exit_code == code, result.output
    return json.loads(result.stdout)


def test_release_0_2_recognizes_an_event_whose_message_is_compressed(pipeline, releases):
    released = partial(releases.run, "0.2", pipeline.variables(handler="orders:handle"))
    pipeline.ahead = -60
    pipeline.publish(ORDER)
    pipeline.consume()
    (item,) = pipeline.items("inbox")
    assert item["message"]["S"].startswith("z1")
    assert rerun(pipeline, code=0)["messages"] == 1

    shown = released(COMMAND, "inbox", "show", "order", "--tenant", TENANT, "--json")
    assert '"state": "COMPLETED"' in shown
    report = json.loads(released(COMMAND, "inbox", "rerun", "--before", iso(time.time()), "--go", "--json", code=1))
    assert report["notKept"] == [{"messageId": "order", "tenantId": TENANT}]
    assert pipeline.items("inbox") == [item]

    pipeline.publish(ORDER)
    event = {"Records": [pipeline._record(message) for message in pipeline.receive(pipeline.queue_url)]}
    printed = released(CONSUME, json.dumps(event))
    assert "handled" not in printed
    assert json.loads(printed.splitlines()[-1]) == {"batchItemFailures": []}
    assert pipeline.items("inbox")[0]["message"]["S"].startswith("{"), "it has renewed the row in its own format"
    assert rerun(pipeline, code=0)["messages"] == 1


def test_release_0_6_reads_and_completes_a_dead_lettered_row_holding_a_compressed_message(pipeline, releases):
    released = partial(releases.run, "0.6", pipeline.variables(handler="orders:handle"))
    pipeline.publish(ORDER)
    pipeline.consume(PermanentError("a bug"))
    assert pipeline.items("inbox")[0]["message"]["S"].startswith("c1")
    assert '"state": "DEAD_LETTERED"' in released(COMMAND, "inbox", "show", "order", "--json")

    pipeline.publish(ORDER)
    event = {"Records": [pipeline._record(message) for message in pipeline.receive(pipeline.queue_url)]}
    assert "handled" in released(CONSUME, json.dumps(event))
    assert not pipeline.items("inbox")[0]["message"]["S"].startswith("c1")


def test_keep_messages_false_stores_no_message_even_for_a_later_duplicate(pipeline):
    expiries = []
    for pipeline.ahead in (-600, -60):
        pipeline.publish(ORDER)
        pipeline.consume(keep_messages="false")
        (item,) = pipeline.items("inbox")
        assert "message" not in item
        expiries.append(int(item["ttl"]["N"]))
    assert expiries[0] < expiries[1], "the duplicate has renewed the row"
    (lost,) = rerun(pipeline, code=1)["notKept"]
    assert "keep_messages=False" in lost["reason"]
