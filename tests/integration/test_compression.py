"""Compressed payloads on the emulator: producers, consumers, links, and the operator's commands."""

import gzip
import hashlib
import json
import os
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest
import urllib3

from claim_check import Event, Producer
from claim_check.aws import s3
from claim_check.outbox import wiring as outbox_wiring
from claim_check.payloads import PayloadStore
from claim_check.payloads.ranges import ReadAhead
from claim_check.reconciliation import wiring as reconciliation_wiring
from claim_check.runtime import Runtime
from claim_check.settings import OutboxSettings, ProducerSettings, ReconcilerSettings, WebhookSettings
from claim_check.spec.limits import MIB
from claim_check.testing import run_exported
from claim_check.webhooks import wiring as webhooks_wiring
from tests.support.compressed_pipeline import CONTENT, WITHOUT_WAITING, CompressedPipeline
from tests.support.deployed import command_environment, deploy, run_command
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.tables import create_table
from tests.support.waiting import wait_until


@pytest.fixture
def pipeline(embedded_aws):
    return CompressedPipeline(embedded_aws)


def broken(_message, _tx):
    raise RuntimeError


def dead_letter(pipeline):
    claim = pipeline.publish()
    pipeline.deliver(broken)
    (message,) = pipeline.aws.sqs.receive_message(QueueUrl=pipeline.dlq_url, VisibilityTimeout=0)["Messages"]
    return claim, message["MessageId"]


@pytest.mark.integration
def test_republishing_without_compression_is_a_duplicate(pipeline):
    claim = pipeline.publish()
    assert pipeline.publish(CLAIM_CHECK_COMPRESSION="") == claim
    assert claim.compression == "gzip"
    assert (pipeline.read_next(), pipeline.read_next()) == ([CONTENT], [])
    (size,) = pipeline.stored()
    assert size < len(CONTENT) / 5


@pytest.mark.integration
def test_a_large_file_is_written_in_parts_and_read_in_ranges(pipeline, tmp_path, monkeypatch):
    path = tmp_path / "large"
    path.write_bytes(os.urandom(9 * MIB).hex().encode())
    in_parts = {"CLAIM_CHECK_MULTIPART_THRESHOLD_BYTES": str(5 * MIB)}
    claim = pipeline.publish(path, **in_parts)
    assert pipeline.publish(path, **in_parts, CLAIM_CHECK_COMPRESSION="") == claim
    assert "-" in pipeline.aws.s3.head_object(Bucket=claim.bucket, Key=claim.key)["ETag"]
    monkeypatch.setattr(s3, "RANGES_FROM_BYTES", MIB)
    ranges = []
    client = pipeline.clients.s3
    client.meta.events.register(
        "provide-client-params.s3.GetObject", lambda params, **_: ranges.append(params.get("Range"))
    )
    store = PayloadStore(claim.bucket, objects=s3.S3ObjectStore(client, read_ahead=ReadAhead()))
    with store.open(claim) as stream:
        assert stream.read() == path.read_bytes()
    assert claim.compression == "gzip"
    assert any(ranges)


@pytest.mark.integration
def test_send_command_and_outbox_compress_payloads(pipeline, tmp_path):
    (tmp_path / "rows.json").write_bytes(CONTENT)
    pipeline.command("send", str(tmp_path / "rows.json"), "--tenant", "acme", "--type", "Placed")
    producer = {"bucket": pipeline.bucket, "queue_url": pipeline.queue_url, "before_send_seconds": 60}
    variables = OutboxSettings.to_environment(
        name="shop",
        table=create_table(pipeline.clients),
        destinations={"orders": {"producer": producer | {"compression": "gzip"}}},
    )
    outbox = outbox_wiring.outbox(
        OutboxSettings.from_environment(variables), clients=pipeline.clients, runtime=Runtime()
    )
    with outbox.transaction() as tx:
        outbox.stage(Event("Placed", tenant_id="acme", payload=CONTENT), tx)
    assert [size < len(CONTENT) / 5 for size in pipeline.stored()] == [True, True]
    assert pipeline.read_next() == [CONTENT]


@pytest.mark.integration
def test_webhook_link_returns_the_original_content_to_an_http_client(pipeline):
    claim = pipeline.publish()
    queue = ProducerSettings.from_environment(pipeline.variables)
    webhooks = webhooks_wiring.webhooks(
        WebhookSettings(table="unused", secret="unused"), queue, clients=pipeline.clients
    )
    with urllib3.PoolManager() as http:
        response = http.request("GET", webhooks.link_to(claim))
    assert response.headers["Content-Encoding"] == "gzip"
    assert hashlib.sha256(response.data).hexdigest() == claim.sha256


@pytest.mark.integration
def test_a_dead_lettered_message_is_shown_exported_redriven_and_rerun(pipeline, tmp_path):
    _, message_id = dead_letter(pipeline)
    assert '"compression": "gzip"' in pipeline.command("dlq", "show", message_id, "--json")
    pipeline.command("dlq", "export", message_id, str(tmp_path / "case"))
    assert (tmp_path / "case" / "payload").read_bytes() == CONTENT
    seen = []
    run_exported(lambda message, _: seen.append(message.read()), tmp_path / "case")
    assert seen == [CONTENT]
    pipeline.command("dlq", "redrive", "--go", *WITHOUT_WAITING)
    assert pipeline.read_next() == [CONTENT]
    # The command waits for the outcome.
    with command_environment(pipeline.aws, **pipeline.variables), ThreadPoolExecutor(1) as consumer:
        consumer.submit(pipeline.deliver, lambda message, _: seen.append((message.payload.compression, message.read())))
        pipeline.command("inbox", "rerun", "--before", datetime.now(UTC).isoformat(), "--go")
    assert seen[1:] == [("gzip", CONTENT)]


@pytest.mark.integration
def test_redrive_detects_an_overwritten_compressed_object(pipeline):
    claim, _ = dead_letter(pipeline)
    place = {"Bucket": claim.bucket, "Key": claim.key}
    metadata = pipeline.aws.s3.head_object(**place)["Metadata"]
    pipeline.aws.s3.put_object(
        **place, Body=gzip.compress(CONTENT.upper()), Metadata=metadata, ChecksumAlgorithm="SHA256"
    )
    assert "ChecksumMismatch" in run_command(pipeline.aws, "dlq", "redrive", "--json", **pipeline.variables).stdout


@pytest.mark.integration
def test_reconcile_and_erase_find_a_compressed_object(pipeline):
    pipeline.publish()
    assert pipeline.read_next() == [CONTENT]
    settings = ReconcilerSettings(
        name="payloads",
        bucket=pipeline.bucket,
        inboxes={"orders": pipeline.inbox_table},
        table=create_table(pipeline.clients),
        grace_seconds=0,
    )
    report = reconciliation_wiring.payload_reconciliation(settings, clients=pipeline.clients, runtime=Runtime()).run(
        remaining_seconds=600
    )
    assert (report.counts["completed"], [report.counts["completed_bytes"]]) == (1, pipeline.stored())
    assert json.loads(pipeline.command("erase", "--tenant", "acme", "--id", "doc-1", "--go", "--json"))["deleted"]
    assert pipeline.stored() == []


# --- Compiled packages ------------------------------------------------------------------------------------------------
# A new project's function can use the library's compiled dependencies on the emulator, with no lock of its own.


HANDLER = """
import hashlib, os

import anycrc.crc, isal.isal_zlib
from claim_check import Table


def handle(message, tx):
    sha256 = hashlib.sha256(message.read()).hexdigest()
    files = [module.__file__ for module in (anycrc.crc, isal.isal_zlib)]
    row = {"pk": sha256, "files": files, "handler": __file__}
    tx.put(Table(os.environ["INVOICES_TABLE"], partition_key="pk"), row)
"""


def test_a_function_imports_the_compiled_packages_from_its_asset(own_aws, tmp_path, monkeypatch):
    aws = own_aws
    project = tmp_path / "project"
    run_command(aws, "init", str(project)).check_returncode()
    (project / "invoices" / "handler.py").write_text(HANDLER)
    deploy(aws, synthesize_project(project, tmp_path / "assembly", SHARED_BUILDS))

    for name, value in aws.environment().items():
        monkeypatch.setenv(name, value)
    published = Producer.from_stack("Invoices").publish(Event("File", tenant_id="acme", payload=CONTENT))
    assert published.payload.compression == "gzip"
    (table,) = (name for name in aws.dynamodb.list_tables()["TableNames"] if "Inbox" not in name)
    (row,) = wait_until(lambda: aws.dynamodb.scan(TableName=table)["Items"], what="the file's row")

    assert row["pk"]["S"] == hashlib.sha256(CONTENT).hexdigest()
    asset = Path(row["handler"]["S"]).parents[1]
    assert [Path(file["S"]).is_relative_to(asset) for file in row["files"]["L"]] == [True] * 2
