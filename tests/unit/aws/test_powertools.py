"""Telemetry logs only allowed fields, emits one EMF value per metric, and imports only what it needs."""

import io
import json
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from aws_lambda_powertools import Logger

from claim_check import telemetry as rules
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.errors import ErrorCode
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.metrics import METRIC_NAMESPACE, Metric


def make() -> tuple[PowertoolsTelemetry, io.StringIO]:
    stream = io.StringIO()
    return PowertoolsTelemetry(
        service="documents", logger=Logger(service=f"documents-{id(stream)}", stream=stream)
    ), stream


def test_only_allowlisted_fields_are_logged() -> None:
    telemetry, stream = make()
    telemetry.log("error", "dead_lettered", messageId="m-1", payloadKey="payloads/secret", body="secret", tenantId=None)
    line = json.loads(stream.getvalue())
    assert (line["level"], line["message"], line["messageId"]) == ("ERROR", "dead_lettered", "m-1")
    assert "secret" not in stream.getvalue()
    assert "tenantId" not in line


def test_long_field_values_are_truncated() -> None:
    telemetry, stream = make()
    telemetry.log("info", "x", reason="r" * 100_000)
    assert len(json.loads(stream.getvalue())["reason"]) == rules.MAX_FIELD_LENGTH


def emitted(out: str) -> list[dict[str, object]]:
    return [json.loads(line) for line in out.splitlines() if line.strip()]


# Regression test for aws-powertools/powertools-lambda-typescript#1529.
def test_many_values_of_a_metric_are_emitted_as_one_sum(capsys: pytest.CaptureFixture[str]) -> None:
    telemetry, _ = make()
    for _ in range(150):
        telemetry.count(Metric.PROCESSED)
    telemetry.count(Metric.PAYLOAD_BYTES, 10)
    telemetry.count(Metric.PAYLOAD_BYTES, 5)
    telemetry.count(ErrorCode.MISSING_PAYLOAD)
    telemetry.flush()
    (document,) = emitted(capsys.readouterr().out)
    aws = document["_aws"]
    assert isinstance(aws, dict)
    (metrics,) = aws["CloudWatchMetrics"]
    assert metrics["Namespace"] == METRIC_NAMESPACE
    assert metrics["Dimensions"] == [["service"]]
    assert document["service"] == "documents"
    assert {one["Name"]: one["Unit"] for one in metrics["Metrics"]} == {
        "Processed": "Count",
        "PayloadBytes": "Bytes",
        "MissingPayload": "Count",
    }
    assert [document[name] for name in ("Processed", "PayloadBytes", "MissingPayload")] == [[150.0], [15.0], [1.0]]


def test_the_message_age_metric_reports_only_the_largest_recorded_age(capsys: pytest.CaptureFixture[str]) -> None:
    telemetry, _ = make()
    for age in (3.0, 400.0, 20.0):
        telemetry.count(Metric.MESSAGE_AGE, age)
    telemetry.flush()
    (document,) = emitted(capsys.readouterr().out)
    assert document["MessageAgeSeconds"] == [400.0]


def test_the_payload_retention_metric_emits_only_the_lowest_recorded_value(capsys: pytest.CaptureFixture[str]) -> None:
    telemetry, _ = make()
    for days in (30.0, 2.5, 12.0):
        telemetry.count(Metric.PAYLOAD_RETENTION_LEFT, days)
    telemetry.flush()
    (document,) = emitted(capsys.readouterr().out)
    assert document["PayloadRetentionLeftDays"] == [2.5]


def test_flush_resets_the_metrics_and_emits_nothing_when_there_are_none(capsys: pytest.CaptureFixture[str]) -> None:
    telemetry, _ = make()
    telemetry.flush()
    telemetry.count(Metric.PROCESSED)
    telemetry.flush()
    telemetry.flush()
    telemetry.count(Metric.PROCESSED, 2)
    telemetry.flush()
    assert [document["Processed"] for document in emitted(capsys.readouterr().out)] == [[1.0], [2.0]]


def test_incrementing_a_metric_is_thread_safe(capsys: pytest.CaptureFixture[str]) -> None:
    telemetry, _ = make()

    def count() -> None:
        for _ in range(2000):
            telemetry.count(Metric.PROCESSED)

    threads = [threading.Thread(target=count) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    telemetry.flush()
    assert [document["Processed"] for document in emitted(capsys.readouterr().out)] == [[16_000.0]]


def test_every_metric_has_a_unit_cloudwatch_knows() -> None:
    names = {value for name, value in vars(Metric).items() if name.isupper()}
    units = {name: rules.unit_of(name) for name in names}
    assert units["MessageAgeSeconds"] == "Seconds"
    assert units["FetchMilliseconds"] == "Milliseconds"
    assert units["PublishedBytes"] == "Bytes"
    assert units["UnknownSharePercent"] == "Percent"
    assert set(units.values()) == {"Count", "Bytes", "Seconds", "Milliseconds", "Percent"}


def test_envelope_log_fields_omit_the_object_key_and_the_payload() -> None:
    base = {"message_id": "m", "event_type": "E", "tenant_id": "t", "idempotency_key": "k"}
    claim = Claim(bucket="b", key="payloads/key", content_type="a/b", content_length=7, sha256="0" * 64)
    fields = Envelope(**base, payload=claim, domain_ref={"documentId": "d"}).log_fields  # type: ignore[arg-type]
    assert fields["payloadBucket"] == "b"
    assert fields["payloadSizeBytes"] == 7
    assert fields["domainRef"] == '{"documentId":"d"}'
    assert "payloads/key" not in str(fields)
    inline = Inline(content_type="application/json", body='"secret"')
    fields = Envelope(**base, payload=inline, domain_ref={}).log_fields  # type: ignore[arg-type]
    assert "secret" not in str(fields)
    assert fields.keys() <= rules.ALLOWED_FIELDS


def printed_by(script: str) -> set[str]:
    command = [sys.executable, "-c", script]
    found = subprocess.run(command, capture_output=True, text=True, check=True)
    return set(found.stdout.split())


def imported_by(statement: str) -> set[str]:
    return printed_by(f"import sys\n{statement}\nprint(*sorted(sys.modules))")


# Regression test for awslabs/amazon-sqs-python-extended-client-lib#27: importing must have no side effects.
def test_importing_the_library_imports_neither_boto3_nor_powertools() -> None:
    modules = imported_by("from claim_check import *")
    assert "claim_check.consume.consumer" in modules
    assert not modules & {"boto3", "botocore", "aws_lambda_powertools", "urllib3", "aws_cdk"}


@pytest.mark.slow
def test_the_adapters_import_no_pydantic_or_requests() -> None:
    modules = imported_by(
        "import claim_check.aws.powertools as p, claim_check.aws.session, claim_check.aws.s3\n"
        "p.PowertoolsTelemetry(service='x')"
    )
    assert not modules & {"pydantic", "requests", "msgspec"}


@pytest.mark.slow
def test_tracing_is_not_imported_unless_opentelemetry_is_in_use() -> None:
    modules = imported_by(
        "import claim_check.aws.sqs, claim_check.publish.producer\n"
        "from claim_check.testing import run\n"
        "run(lambda message, tx: None, b'content')"
    )
    assert "claim_check.consume.consumer" in modules
    assert not modules & {"opentelemetry", "claim_check.telemetry.tracing"}


@pytest.mark.slow
def test_threads_share_one_session_and_one_client_per_service() -> None:
    script = """
import botocore.session, os, threading
os.environ.update(AWS_ACCESS_KEY_ID="x", AWS_SECRET_ACCESS_KEY="x", AWS_DEFAULT_REGION="eu-west-1")
made = []
class Session(botocore.session.Session):
    def __init__(self, *a, **k): made.append(1); super().__init__(*a, **k)
botocore.session.Session = Session
from claim_check.aws.session import shared
assert made == []
threads = [threading.Thread(target=lambda: (shared().s3, shared().sqs, shared().dynamodb)) for _ in range(5)]
[t.start() for t in threads]; [t.join() for t in threads]
assert shared().s3 is shared().s3
assert shared().session.region_name == 'eu-west-1'
print(len(made))
"""
    assert printed_by(script) == {"1"}


def test_output_from_concurrent_threads_is_not_interleaved(monkeypatch: pytest.MonkeyPatch) -> None:
    """A metric on the line of a log entry would be lost."""
    writing, together = threading.Event(), []

    class Output(io.StringIO):
        """An output stream that lets other threads run between writes."""

        def write(self, text: str, /) -> int:
            """Note whether somebody else is writing."""
            together.append(writing.is_set())
            writing.set()
            time.sleep(0)
            writing.clear()
            return super().write(text)

    output = Output()
    monkeypatch.setattr(sys, "stdout", output)
    telemetry = PowertoolsTelemetry(service="s")

    def work(_: int) -> None:
        telemetry.log("info", "published")
        telemetry.count("Published")
        telemetry.flush()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(40)))
    assert not any(together)
    assert [json.loads(line) for line in output.getvalue().splitlines()]


def test_a_line_of_metrics_stays_whole_when_other_code_writes_to_the_same_output(monkeypatch):
    """Other processes and the application's own threads don't take the library's lock."""
    other_line = "GET /health 200\n"

    class SharedOutput(io.StringIO):
        def write(self, text, /):
            return super().write(text + other_line)

    output = SharedOutput()
    monkeypatch.setattr(sys, "stdout", output)
    telemetry, _ = make()
    telemetry.count(Metric.PUBLISH_FAILED)
    telemetry.flush()

    (line,) = (line for line in output.getvalue().splitlines(keepends=True) if line != other_line)
    assert json.loads(line)[Metric.PUBLISH_FAILED] == [1.0]


@pytest.mark.parametrize(
    "variables, lines",
    [
        ({"POWERTOOLS_METRICS_DISABLED": "true"}, 0),
        ({"POWERTOOLS_DEV": "true"}, 0),
        ({"POWERTOOLS_DEV": "true", "POWERTOOLS_METRICS_DISABLED": "false"}, 1),
    ],
)
def test_powertools_variables_decide_whether_metrics_are_emitted(monkeypatch, capsys, variables, lines):
    telemetry, _ = make()
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    telemetry.count(Metric.PROCESSED)
    telemetry.flush()
    assert len(emitted(capsys.readouterr().out)) == lines
