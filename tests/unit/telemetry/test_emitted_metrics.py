"""Every metric, and the error codes that users graph most, are emitted as CloudWatch would find them."""

import io
import json
from collections.abc import Callable
from typing import Any

import pytest
from aws_lambda_powertools import Logger

from claim_check import errors
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ErrorCode
from claim_check.handler.message import Message
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from tests.support.harness import BUCKET, CONSUMER, EVENT_TYPE, TTL_SECONDS, Fakes
from tests.support.metric_scenarios import flushed_metrics


def _missing(world: Fakes) -> None:
    payload: Any = world.send().envelope.payload
    world.objects.delete(BUCKET, payload.key)
    world.deliver()


def _denied(world: Fakes) -> None:
    world.send()
    world.faults.fail("open", errors.AccessDenied("S3 refused"))
    world.deliver()


def _tampered(world: Fakes) -> None:
    payload: Any = world.send().envelope.payload
    world.objects.tamper(BUCKET, payload.key, b"x" * payload.content_length)
    world.deliver()


def _other_bucket(world: Fakes) -> None:
    world.send(world.envelope(bucket="somebody-elses"))
    world.deliver()


def _conflict(world: Fakes) -> None:
    for content in (b"one", b"two"):
        world.send(world.envelope(content, identity="same"))
        world.deliver()


def _no_envelope(world: Fakes) -> None:
    world.send_body("{")
    world.deliver()


def _new_version(world: Fakes) -> None:
    world.send(world.envelope(event_version=2))
    world.deliver(world.consumer(event_types={EVENT_TYPE: {1}}))


def _stale(world: Fakes) -> None:
    world.send()
    world.clock.advance(TTL_SECONDS + 1)
    world.deliver()


def _crashed(world: Fakes) -> None:
    sent = world.send()
    world.seed_row(sent, "IN_PROGRESS", attempts=5, lease_until=world.clock.now() - 1)
    world.deliver()


def _unavailable(world: Fakes) -> None:
    world.send()
    world.send(world.envelope(b"{}", inline=True))
    world.faults.fail("open", errors.Unavailable("S3 did not answer"))
    world.deliver()


def _raising(error: Exception) -> Callable[[Fakes], None]:
    def handler(message: Message, tx: Transaction) -> None:  # noqa: ARG001 - a handler
        raise error

    def act(world: Fakes) -> None:
        world.send()
        world.deliver(world.consumer(handler))

    return act


SCENARIOS: dict[str, Callable[[Fakes], None]] = {
    ErrorCode.MISSING_PAYLOAD: _missing,
    ErrorCode.ACCESS_DENIED: _denied,
    ErrorCode.CHECKSUM_MISMATCH: _tampered,
    ErrorCode.CLAIM_MISMATCH: _raising(errors.ClaimMismatch("payload: another one than the domain's record")),
    ErrorCode.UNTRUSTED_REFERENCE: _other_bucket,
    ErrorCode.CONFLICT: _conflict,
    ErrorCode.INVALID_ENVELOPE: _no_envelope,
    ErrorCode.UNSUPPORTED_VERSION: _new_version,
    ErrorCode.STALE: _stale,
    ErrorCode.HANDLER_CRASHED: _crashed,
    ErrorCode.COMMIT_FAILED: _raising(errors.CommitFailed("a condition was not met")),
    ErrorCode.UNAVAILABLE: _unavailable,
}


def emf(text: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in text.splitlines() if '"_aws"' in line]


def test_every_declared_metric_is_actually_emitted() -> None:
    declared = {value for name, value in vars(Metric).items() if name.isupper()}
    assert sorted(declared - flushed_metrics()) == []


@pytest.mark.parametrize("code", SCENARIOS)
def test_an_error_code_is_emitted_as_a_metric_under_the_consumer_name(
    code: str, capsys: pytest.CaptureFixture[str]
) -> None:
    world = Fakes()
    world.telemetry = PowertoolsTelemetry(service=CONSUMER)  # type: ignore[assignment]  # the real one
    SCENARIOS[code](world)
    found = [one for one in emf(capsys.readouterr().out) if code in one]
    assert found
    for document in found:
        (directive,) = document["_aws"]["CloudWatchMetrics"]
        assert (directive["Namespace"], directive["Dimensions"]) == (METRIC_NAMESPACE, [[METRIC_DIMENSION]])
        assert document[METRIC_DIMENSION] == CONSUMER
        assert {"Name": code, "Unit": "Count"} in directive["Metrics"]


# See aws-powertools/powertools-lambda-typescript#1529
def test_a_large_batch_emits_one_summed_value_per_metric(capsys: pytest.CaptureFixture[str]) -> None:
    """EMF drops the values of a metric past its hundredth, without a word."""
    world = Fakes()
    world.telemetry = PowertoolsTelemetry(service=CONSUMER)  # type: ignore[assignment]  # the real one
    for _ in range(150):
        world.send_body("{")
    world.deliver(count=150)
    (document,) = emf(capsys.readouterr().out)
    assert document[ErrorCode.INVALID_ENVELOPE] == [150.0]
    assert document[Metric.NEW] == [150.0]
    assert document[Metric.DEAD_LETTERED] == [150.0]


def test_characters_that_control_a_terminal_are_escaped_in_logs() -> None:
    output = io.StringIO()
    telemetry = PowertoolsTelemetry(service="escapes", logger=Logger(service="escapes", stream=output))
    telemetry.log("error", "é\x9b2J", correlationId="a\u202eb", traceback="\x9b")
    line = json.loads(output.getvalue())
    assert (line["message"], line["correlationId"], line["traceback"]) == (r"é\u009b2J", r"a\u202eb", r"\u009b")
