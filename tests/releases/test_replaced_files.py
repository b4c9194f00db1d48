"""``dlq replace`` on the emulator with both stores, for a consumer of this version and for one of release 0.3."""

import json
import os
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings
from claim_check_ops.cli import app
from tests.releases.released_code import CONSUME
from tests.support.loads import check_loaded, file_of, load, loading_pipeline
from tests.support.stored_data import Rejected

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ROWS = 12
BROKEN = replace(file_of(ROWS), payload=file_of(ROWS).payload.replace(b"\n8,", b"\n-8,"))


@pytest.fixture
def pipeline(embedded_aws, store_url, monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "corrected.csv").write_bytes(file_of(ROWS).payload)
    with loading_pipeline(embedded_aws, store_url, monkeypatch) as created:
        yield created


def dlq(pipeline, *arguments):
    result = CliRunner().invoke(app, ["dlq", *arguments, "--json"], env=pipeline.variables(handler="orders:handle"))
    return json.loads(result.stdout)


def replace_file(pipeline):
    assert dlq(pipeline, "replace", "file", "corrected.csv", "--go", "--settle=0s")["outcome"] == "waiting"


def consume(pipeline):
    def reject_negative(number):
        if number < 0:
            raise Rejected

    def handle(message, tx):
        load(message, tx, reject_negative)

    pipeline._deliver(pipeline.wired(wiring.consumer, ConsumerSettings, {}, handler=handle))


def test_a_load_resumes_with_the_replacement_file_and_ignores_the_old_message(pipeline):
    pipeline.publish(BROKEN)
    consume(pipeline)
    check_loaded(pipeline, 7, finished=False)
    replace_file(pipeline)
    consume(pipeline)
    pipeline.publish(BROKEN)
    consume(pipeline)
    check_loaded(pipeline, ROWS)
    assert pipeline.in_flight + pipeline.receive(pipeline.dlq_url) == []


@pytest.mark.parametrize("store_url", ["dynamodb"], indirect=True)
def test_release_0_3_processes_a_replacement_file_and_dead_letters_the_original_file(pipeline, releases):
    def consume_as_released():
        records = [pipeline._record(message) for message in pipeline.receive(pipeline.queue_url)]
        return releases.run(
            "0.3", pipeline.variables(handler="orders:handle"), CONSUME, json.dumps({"Records": records})
        )

    pipeline.publish(BROKEN)
    pipeline.consume(Rejected())
    replace_file(pipeline)
    pipeline.publish(BROKEN)
    printed = consume_as_released()
    assert printed.splitlines().count("handled") == 1
    assert '"Conflict"' in printed
    assert len(dlq(pipeline, "redrive", "--go")["completed"]) == 1
    assert pipeline.receive(pipeline.dlq_url) == []
